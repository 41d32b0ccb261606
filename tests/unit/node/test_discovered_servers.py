"""The message in which a raft member lists discovered servers that are not yet in the raft log."""

from __future__ import annotations

import pytest

from services.model.keys import InstanceKey
from services.node.discovered_servers import decode_discovered, encode_discovered


def test_a_server_list_survives_a_round_trip() -> None:
    keys = (InstanceKey("::1", 3307), InstanceKey("db1", 3306))
    assert decode_discovered(encode_discovered(reversed(keys))) == keys
    assert decode_discovered(encode_discovered(())) == ()


def test_a_long_server_list_is_truncated() -> None:
    keys = [InstanceKey("h" * 200, port) for port in range(1, 1000)]
    answer = encode_discovered(keys)
    assert len(answer) < 16 * 1024
    assert set(decode_discovered(answer)) < set(keys)


@pytest.mark.parametrize(
    "answer", [b"", b"{}", b"[1]", b'[["", 1]]', b'[["a", 0]]', b'[["a", "1"]]', b'[["a", 99999]]', b"\xff"]
)
def test_a_malformed_server_list_is_refused(answer: bytes) -> None:
    with pytest.raises(ValueError):
        decode_discovered(answer)
