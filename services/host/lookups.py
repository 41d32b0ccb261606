"""Blocking queries to a name service (DNS, LDAP), which can hang and cannot be interrupted.

Each user has its own threads, never the event loop's default executor, so an outage delays no other work.
Callers that ask the same question share one query, so retries use no more threads and build no backlog.
"""

from __future__ import annotations

import asyncio
import errno
import socket
import threading
from collections.abc import Callable, Hashable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

__all__ = ["Lookups"]

T = TypeVar("T")

_PENDING_MAX = 4096


class Lookups:
    """May be shared by event loops. Callers set their own time limits."""

    def __init__(self, name: str, threads: int) -> None:
        self._threads = ThreadPoolExecutor(threads, thread_name_prefix=name)
        self._lock = threading.Lock()
        self._waiting: dict[Hashable, set[asyncio.Future[Any]]] = {}

    async def run(self, query: Callable[..., T], *arguments: Hashable) -> T:
        """Raises what ``query`` raises, or OSError if too many different queries are pending."""
        answer: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        with self._lock:
            waiting = self._waiting.get((query, arguments))
            if waiting is None:
                if len(self._waiting) >= _PENDING_MAX:
                    raise OSError(errno.EAGAIN, "too many name lookups are pending")
                self._threads.submit(self._query, query, arguments)
                waiting = self._waiting[query, arguments] = set()
            waiting.add(answer)
        try:
            return await answer
        finally:
            with self._lock:
                waiting.discard(answer)

    async def addresses(self, host: str, port: int) -> list[tuple[socket.AddressFamily, Any]]:
        """Families and socket addresses for TCP. Raises OSError or UnicodeError."""
        found = await self.run(_resolve, host)
        return [(family, (address[0], port, *address[2:])) for family, *_, address in found]

    def _query(self, query: Callable[..., object], arguments: tuple[Hashable, ...]) -> None:
        with self._lock:
            if not self._waiting[query, arguments]:  # all callers gave up while it was queued
                del self._waiting[query, arguments]
                return
        result, failure = None, None
        try:
            result = query(*arguments)
        except Exception as error:
            failure = error
        with self._lock:
            for answer in self._waiting.pop((query, arguments)):
                answer.get_loop().call_soon_threadsafe(_settle, answer, result, failure)


def _settle(answer: asyncio.Future[Any], result: object, failure: Exception | None) -> None:
    if answer.done():
        return
    if failure is None:
        answer.set_result(result)
    else:
        answer.set_exception(failure)


def _resolve(host: str) -> list[Any]:
    return socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
