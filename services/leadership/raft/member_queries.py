"""Queries between members, outside the log: the current state of a member.

A query goes out on the connection that this member opened, its reply comes on the one that it accepted. Both
are authenticated, so only members that are connected both ways take part. Nothing is stored or repeated: a
late reply is dropped.
"""

from __future__ import annotations

import asyncio
import itertools
import secrets
from collections.abc import Awaitable, Callable, Iterable

import msgpack
import structlog

from services.host import round_trips
from services.host.tasks import TaskSet, cancel_and_wait
from services.host.timeouts import wait_for
from services.leadership.raft.errors import PeerError

__all__ = ["QUERY", "REPLY", "MemberQueries", "QueryHandler", "refuse_queries"]

QUERY, REPLY = b"\2", b"\3"
"""Kinds of frames, beside those in ``peers``."""

_BYTES_MAX = 16 * 1024
_ANSWERING_MAX = 16
_ANSWER_SECONDS = 2.0 + round_trips.LOGIN * round_trips.SECONDS_MAX  # an answer may need a distant login
_log = structlog.get_logger(__name__)

QueryHandler = Callable[[bytes], Awaitable[bytes]]
"""Returns this member's reply to a query. If it raises an exception, no reply is sent."""


async def refuse_queries(query: bytes) -> bytes:
    raise PeerError("this member answers no queries")


class MemberQueries:
    """``send`` sends a frame to a member and returns whether it is connected."""

    def __init__(self, send: Callable[[str, bytes], bool], answer: QueryHandler) -> None:
        self._send, self._answer = send, answer
        self._numbers = itertools.count(secrets.randbits(48))  # replies to an earlier run do not match
        self._pending: dict[int, asyncio.Queue[tuple[str, bytes]]] = {}
        self._answering = TaskSet()

    async def send(
        self, members: Iterable[str], query: bytes, *, seconds: float, on_reply: Callable[[str, bytes], bool]
    ) -> None:
        """Pass each reply to ``on_reply``, until this returns True, all members have replied, or the time is
        up."""
        number, replies = next(self._numbers), asyncio.Queue[tuple[str, bytes]]()
        self._pending[number] = replies
        frame = QUERY + bytes(msgpack.packb([number, query]))
        try:
            awaited = {member for member in members if self._send(member, frame)}
            deadline = asyncio.get_running_loop().time() + seconds + round_trips.allowance(2)
            while awaited:
                left = deadline - asyncio.get_running_loop().time()
                try:
                    member, reply = await wait_for(replies.get(), max(0.0, left))
                except asyncio.TimeoutError:
                    return
                if member in awaited:
                    awaited.discard(member)
                    if on_reply(member, reply):
                        return
        finally:
            del self._pending[number]

    def received(self, sender: str, kind: bytes, data: bytes) -> None:
        """Handle a frame of either kind. Raises PeerError if it is malformed."""
        try:
            number, content = msgpack.unpackb(data)
            is_valid = type(number) is int and type(content) is bytes and len(content) <= _BYTES_MAX
        except (ValueError, TypeError, msgpack.UnpackException) as error:
            raise PeerError("a malformed query or reply") from error
        if not is_valid:
            raise PeerError("a malformed query or reply")
        if kind == QUERY:
            self._handle(sender, number, content)
        elif number in self._pending:
            self._pending[number].put_nowait((sender, content))

    def _handle(self, sender: str, number: int, query: bytes) -> None:
        if len(self._answering) >= _ANSWERING_MAX:
            return  # to the sender this is a member that does not reply
        self._answering.start(self._reply(sender, number, query))

    async def _reply(self, sender: str, number: int, query: bytes) -> None:
        try:
            reply = await wait_for(self._answer(query), _ANSWER_SECONDS)
        except Exception as error:  # no reply is better than a guess
            _log.warning("raft: a query is not answered", member=sender, reason=repr(error))
            return
        self._send(sender, REPLY + bytes(msgpack.packb([number, reply])))

    async def stop(self) -> None:
        await cancel_and_wait(self._answering)
