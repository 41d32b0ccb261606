"""Encoding and decoding of raft messages."""

from __future__ import annotations

import pytest
from msgspec import msgpack

from services.leadership.consensus.messages import (
    AppendEntries,
    AppendReply,
    Entry,
    Inquiry,
    InquiryReply,
    InstallSnapshot,
    Message,
    RequestVote,
    RequestVoteReply,
    Snapshot,
    TimeoutNow,
)
from services.leadership.raft.errors import PeerError
from services.leadership.raft.wire import decode, encode


@pytest.mark.parametrize(
    "message",
    [
        RequestVote(3, 7, 2, pre=True),
        RequestVoteReply(3, 4, granted=True),
        AppendEntries(3, 9, 6, 2, (Entry(7, 3, None), Entry(8, 3, b"\x00\xff")), 5),
        AppendEntries(3, 9, 6, 2, (), 5, extension=0.8),
        AppendReply(3, 9, accepted=True, index=4, is_voter=True, extension=0.8),
        AppendReply(3, 9, accepted=False, index=4, is_voter=True),
        InstallSnapshot(3, 9, Snapshot(5, 2, b"state")),
        TimeoutNow(3),
        Inquiry(2**63 - 1),
        InquiryReply(5, 3, -1, leads=True, last_index=8),
    ],
    ids=lambda message: type(message).__name__,
)
def test_a_message_survives_a_round_trip(message: Message) -> None:
    assert decode(encode(message)) == message


@pytest.mark.parametrize(
    "value",
    [
        b"",
        b"\xc1",
        [],
        [99, 1],
        [6],
        [6, 1, 2],
        [6, "1"],
        [6, True],
        [6, None],
        [1, 3, 7, 2, 1, 0],
        [3, 3, 9, 6, 2, [[7, 3]], 5, 0.0],
        [3, 3, 9, 6, 2, [[7, 3, "text"]], 5, 0.0],
        *([3, 3, 9, 6, 2, [], 5, extension] for extension in (-1.0, float("inf"), float("nan"))),
        [5, 3, 9, [5, 2]],
        {"6": 1},
    ],
    ids=repr,
)
def test_a_malformed_message_is_refused(value: object) -> None:
    with pytest.raises(PeerError, match="malformed"):
        decode(value if isinstance(value, bytes) else msgpack.encode(value))
