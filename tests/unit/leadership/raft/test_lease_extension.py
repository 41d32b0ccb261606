"""Lease extensions survive a restart and keep the wire format compatible with earlier releases."""

from __future__ import annotations

from pathlib import Path

import msgpack

from services.leadership.consensus.messages import AppendEntries, AppendReply
from services.leadership.consensus.state import HardState, Persist
from services.leadership.raft.member_queries import REPLY
from services.leadership.raft.storage import Storage
from services.leadership.raft.wire import encode, extension_frame, parse_extension


def test_an_extension_adds_no_field_to_encoded_messages() -> None:
    assert msgpack.unpackb(encode(AppendEntries(1, 2, 3, 4, (), 5, extension=0.8))) == [3, 1, 2, 3, 4, [], 5]
    assert msgpack.unpackb(encode(AppendReply(1, 2, True, 3, True, extension=0.8))) == [
        4,
        1,
        2,
        True,
        3,
        True,
    ]


def test_an_extension_is_encoded_as_an_unsolicited_reply() -> None:
    frame = extension_frame(0.8)
    number, content = msgpack.unpackb(frame[1:])
    assert (frame[:1], number, type(content)) == (REPLY, -1, bytes)
    assert parse_extension(frame) == 0.8
    assert parse_extension(REPLY + msgpack.packb([1, content])) == 0
    assert parse_extension(extension_frame(float("nan"))) == 0


async def test_a_member_remembers_that_it_extends_leases(tmp_path: Path) -> None:
    storage = Storage(tmp_path / "raft.db", "a", frozenset("abc"))
    try:
        await storage.open()
        await storage.write(Persist(hard=HardState(1, None, 0)))
        assert not (await storage.open()).extends_leases
        await storage.write(Persist(extends_leases=True))
        assert (await storage.open()).extends_leases
    finally:
        await storage.close()
        storage.end()
