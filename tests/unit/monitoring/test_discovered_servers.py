"""What raft members tell each other of servers that are not agreed on."""

from __future__ import annotations

import pytest

from services.model.keys import InstanceKey
from services.monitoring.discovered_servers import decode_discovered, encode_discovered


def test_an_answer_is_read_as_it_was_given() -> None:
    keys = (InstanceKey("::1", 3307), InstanceKey("db1", 3306))
    assert decode_discovered(encode_discovered(reversed(keys))) == keys
    assert decode_discovered(encode_discovered(())) == ()


def test_an_answer_has_a_limit() -> None:
    keys = [InstanceKey("h" * 200, port) for port in range(1, 1000)]
    answer = encode_discovered(keys)
    assert len(answer) < 16 * 1024
    assert set(decode_discovered(answer)) < set(keys)


@pytest.mark.parametrize(
    "answer", [b"", b"{}", b"[1]", b'[["", 1]]', b'[["a", 0]]', b'[["a", "1"]]', b'[["a", 99999]]', b"\xff"]
)
def test_what_is_no_answer_is_refused(answer: bytes) -> None:
    with pytest.raises(ValueError):
        decode_discovered(answer)
