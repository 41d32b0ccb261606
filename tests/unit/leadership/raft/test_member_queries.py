"""Queries between members: which replies are used, for how long, and which frames are malformed."""

from __future__ import annotations

import asyncio
import time

import pytest
from msgspec import msgpack

from services.leadership.raft.errors import PeerError
from services.leadership.raft.member_queries import QUERY, REPLY, MemberQueries


class Members:
    """Three members in one event loop: a sends queries, and b and c reply as the test specifies."""

    def __init__(self, **answers: float | asyncio.Event | Exception | None) -> None:
        self.connected = {"a", *answers}
        self.queries = {
            name: MemberQueries(self._sender(name), self._answer(name, answers)) for name in "abc"
        }
        self.heard: list[tuple[str, bytes]] = []

    def _sender(self, name: str):  # type: ignore[no-untyped-def]
        def send(to: str, frame: bytes) -> bool:
            if to not in self.connected:
                return False
            loop = asyncio.get_running_loop()
            loop.call_soon(self.queries[to].received, name, frame[:1], frame[1:])
            return True

        return send

    def _answer(self, name: str, answers: dict[str, float | asyncio.Event | Exception | None]):  # type: ignore[no-untyped-def]
        async def answer(question: bytes) -> bytes:
            delay_or_error = answers.get(name)
            if isinstance(delay_or_error, Exception):
                raise delay_or_error
            if isinstance(delay_or_error, asyncio.Event):
                await delay_or_error.wait()
            else:
                await asyncio.sleep(delay_or_error or 0.0)
            return name.encode() + b" to " + question

        return answer

    async def timed_query(self, seconds: float = 60.0, enough: int = 99) -> float:
        def on_reply(member: str, answer: bytes) -> bool:
            self.heard.append((member, answer))
            return len(self.heard) >= enough

        began = time.monotonic()
        await self.queries["a"].send("bc", b"what?", seconds=seconds, on_reply=on_reply)
        return time.monotonic() - began


async def test_replies_are_collected_from_all_connected_members() -> None:
    members = Members(b=0.0, c=0.0)
    assert await members.timed_query() < 30
    assert sorted(members.heard) == [("b", b"b to what?"), ("c", b"c to what?")]


async def test_a_disconnected_member_is_not_waited_for() -> None:
    members = Members(b=0.0)
    assert await members.timed_query() < 30
    assert [member for member, _ in members.heard] == ["b"]


async def test_a_query_returns_as_soon_as_it_has_enough_replies() -> None:
    members = Members(b=0.0, c=600.0)
    assert await members.timed_query(enough=1) < 30
    for member_queries in members.queries.values():
        await member_queries.stop()


async def test_a_reply_after_the_timeout_is_dropped() -> None:
    may_reply = asyncio.Event()
    members = Members(b=may_reply, c=0.0)
    assert await asyncio.wait_for(members.timed_query(seconds=0.1), 30) >= 0.1
    may_reply.set()
    await asyncio.sleep(0.1)
    assert "b" not in dict(members.heard)


async def test_a_member_whose_handler_fails_sends_no_reply() -> None:
    members = Members(b=ValueError("not that"), c=0.0)
    await members.timed_query(seconds=0.1)
    assert [member for member, _ in members.heard] == ["c"]


async def test_unsolicited_and_duplicate_replies_are_ignored() -> None:
    members = Members(b=0.05, c=0.05)
    query = asyncio.ensure_future(members.timed_query())
    await asyncio.sleep(0)
    (number,) = members.queries["a"]._pending
    for at in (number + 1, number, number):
        members.queries["a"].received("b", REPLY, msgpack.encode([at, b"forged"]))
    await query
    assert sorted(members.heard) == [("b", b"forged"), ("c", b"c to what?")]


async def test_queries_beyond_the_concurrency_limit_are_dropped() -> None:
    members = Members(b=0.2)
    for number in range(40):
        members.queries["b"].received("a", QUERY, msgpack.encode([number, b"?"]))
    assert len(members.queries["b"]._answering) == 16
    await members.queries["b"].stop()


@pytest.mark.parametrize(
    "data",
    [b"", b"\xc1", msgpack.encode(1), msgpack.encode(["x", b""]), msgpack.encode([1, "text"]),
     msgpack.encode([1, b"x" * 20_000])],
)  # fmt: skip
async def test_a_malformed_frame_is_refused(data: bytes) -> None:
    members = Members()
    for kind in (QUERY, REPLY):
        with pytest.raises(PeerError, match="malformed"):
            members.queries["a"].received("b", kind, data)
