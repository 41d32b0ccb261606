"""Runs blocking name service lookups (DNS, LDAP), which can hang and cannot be interrupted.

Each subsystem has its own threads and never uses the event loop's default executor, so an outage delays no
other work. Identical concurrent lookups share one query, so retries need no extra threads and do not pile up.
"""

from __future__ import annotations

import asyncio
import errno
import socket
import threading
from collections.abc import Callable, Hashable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from ipaddress import ip_address
from typing import Any

_PENDING_MAX = 4096
_ANY_PORT = 9


class Lookups:
    """A thread pool for lookups that several event loops can share. Callers apply their own timeouts."""

    def __init__(self, name: str, threads: int) -> None:
        self._threads = ThreadPoolExecutor(threads, thread_name_prefix=name)
        self._lock = threading.Lock()
        self._waiting: dict[Hashable, set[asyncio.Future[Any]]] = {}

    async def run[T](self, query: Callable[..., T], *arguments: Hashable) -> T:
        """Run a lookup in a thread. Raises its error, or OSError if too many distinct lookups are pending."""
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        with self._lock:
            waiting = self._waiting.get((query, arguments))
            if waiting is None:
                if len(self._waiting) >= _PENDING_MAX:
                    raise OSError(errno.EAGAIN, "too many name lookups are pending")
                self._threads.submit(self._run_query, query, arguments)
                waiting = self._waiting[query, arguments] = set()
            waiting.add(future)
        try:
            return await future
        finally:
            with self._lock:
                waiting.discard(future)

    async def addresses(self, host: str, port: int) -> list[tuple[socket.AddressFamily, Any]]:
        """Resolve a host to its TCP address families and socket addresses. Raises OSError or UnicodeError."""
        records = await self.run(_resolve, host)
        return [(family, (address[0], port, *address[2:])) for family, *_, address in records]

    def _run_query(self, query: Callable[..., object], arguments: tuple[Hashable, ...]) -> None:
        with self._lock:
            if not self._waiting[query, arguments]:  # all callers gave up while the query was queued
                del self._waiting[query, arguments]
                return
        result, failure = None, None
        try:
            result = query(*arguments)
        except Exception as error:
            failure = error
        with self._lock:
            for future in self._waiting.pop((query, arguments)):
                future.get_loop().call_soon_threadsafe(_complete_future, future, result, failure)


def _complete_future(future: asyncio.Future[Any], result: object, failure: Exception | None) -> None:
    if future.done():
        return
    if failure is None:
        future.set_result(result)
    else:
        future.set_exception(failure)


def addresses_of(host: str) -> list[str]:
    """Resolve a host in this thread. Return no addresses if that fails."""
    try:
        return list(dict.fromkeys(str(address[0]) for *_, address in _resolve(host)))
    except OSError, UnicodeError:
        return []


def is_own_host(host: str) -> bool:
    """Return whether a name or an address is this host's. The route to such an address begins there."""
    return any(ip_address(one).is_loopback or own_address_towards(one) == one for one in addresses_of(host))


def own_address_towards(address: str) -> str:
    """Return this host's address on the route to another, or "". A datagram socket sends nothing for that."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with suppress(OSError, ValueError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((str(ip_address(address)), _ANY_PORT))
        return str(probe.getsockname()[0])
    return ""


def _resolve(host: str) -> list[Any]:
    return socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
