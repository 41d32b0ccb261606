"""Queries that ask other members for their current state, bypassing the log.

A query is sent on the outgoing connection, and the reply arrives on the incoming one. Both are authenticated,
and only members connected in both directions can reply. Queries are neither stored nor retried, and late
replies are dropped.
"""

from __future__ import annotations

import asyncio
import itertools
import secrets
from collections.abc import Awaitable, Callable, Iterable

import structlog

from services.host import round_trips
from services.host.tasks import TaskSet, cancel_and_wait
from services.host.timeouts import wait_for
from services.leadership.raft.errors import PeerError
from services.leadership.raft.wire import decode_as, encode

QUERY, REPLY = b"\2", b"\3"
"""The frame types for queries and replies. See ``peers`` for the other types."""

_BYTES_MAX = 16 * 1024
_CONCURRENT_QUERIES_MAX = 16
_ANSWER_SECONDS = 2.0 + round_trips.LOGIN * round_trips.SECONDS_MAX  # allows for a login to a distant server
_log = structlog.get_logger(__name__)

QueryHandler = Callable[[bytes], Awaitable[bytes]]
"""Returns this member's reply to a query. If it raises an exception, no reply is sent."""


async def refuse_queries(query: bytes) -> bytes:
    raise PeerError("this member does not accept queries")


class MemberQueries:
    """Sends and answers queries. ``send`` queues a frame for a member and returns whether it is connected."""

    def __init__(self, send: Callable[[str, bytes], bool], answer: QueryHandler) -> None:
        self._send, self._answer = send, answer
        self._numbers = itertools.count(secrets.randbits(48))  # must not match replies from before a restart
        self._pending: dict[int, asyncio.Queue[tuple[str, bytes]]] = {}
        self._answering = TaskSet()

    async def send(
        self, members: Iterable[str], query: bytes, *, seconds: float, on_reply: Callable[[str, bytes], bool]
    ) -> None:
        """Send a query to ``members``, and pass each reply to ``on_reply``. Stop when the callback returns
        True, all members have replied, or the timeout expires."""
        number, replies = next(self._numbers), asyncio.Queue[tuple[str, bytes]]()
        self._pending[number] = replies
        frame = QUERY + encode((number, query))
        try:
            awaited = {member for member in members if self._send(member, frame)}
            deadline = asyncio.get_running_loop().time() + seconds + round_trips.allowance(2)
            while awaited:
                left = deadline - asyncio.get_running_loop().time()
                try:
                    member, reply = await wait_for(replies.get(), max(0.0, left))
                except TimeoutError:
                    return
                if member in awaited:
                    awaited.discard(member)
                    if on_reply(member, reply):
                        return
        finally:
            del self._pending[number]

    def received(self, sender: str, kind: bytes, data: bytes) -> None:
        """Handle a query or reply frame. Raises PeerError if it is malformed."""
        number, content = decode_as(tuple[int, bytes], data, "query or reply")
        if len(content) > _BYTES_MAX:
            raise PeerError("received a malformed query or reply")
        if kind == QUERY:
            self._handle(sender, number, content)
        elif number in self._pending:
            self._pending[number].put_nowait((sender, content))

    def _handle(self, sender: str, number: int, query: bytes) -> None:
        if len(self._answering) >= _CONCURRENT_QUERIES_MAX:
            return  # the sender will time out
        self._answering.start(self._reply(sender, number, query))

    async def _reply(self, sender: str, number: int, query: bytes) -> None:
        try:
            reply = await wait_for(self._answer(query), _ANSWER_SECONDS)
        except Exception as error:  # send no reply rather than a guess
            _log.warning("raft: failed to answer a query", member=sender, reason=repr(error))
            return
        self._send(sender, REPLY + encode((number, reply)))

    async def stop(self) -> None:
        await cancel_and_wait(self._answering)
