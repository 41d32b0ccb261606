"""Caches the IP addresses of hosts, so that slow DNS cannot delay a failover."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from services.model.addresses import is_address

_LOOKUP_SECONDS = 1.0
_FRESH_SECONDS = 30.0
_THREADS = ThreadPoolExecutor(max_workers=4, thread_name_prefix="addresses")


class HostAddresses:
    """A DNS cache for a single event loop. If a lookup is pending or fails, the previous addresses apply."""

    def __init__(self) -> None:
        self._known: dict[str, tuple[str, ...]] = {}
        self._lookups: dict[str, tuple[float, asyncio.Future[None]]] = {}

    def known(self, host: str) -> tuple[str, ...]:
        return (host,) if is_address(host) else self._known.get(host, ())

    async def look_up(self, *hosts: str, awaits_known: bool = True) -> None:
        """Refresh the cached addresses. If ``awaits_known`` is false, wait only for hosts not yet cached."""
        now, awaited = time.monotonic(), set()
        for host in hosts:
            if is_address(host):
                continue
            began, lookup = self._lookups.get(host, (now, None))
            if lookup is None or (lookup.done() and now - began > _FRESH_SECONDS):
                began, lookup = now, asyncio.get_running_loop().run_in_executor(_THREADS, self._resolve, host)
                self._lookups[host] = began, lookup
            if now - began < _LOOKUP_SECONDS and (awaits_known or host not in self._known):
                awaited.add(lookup)
        if awaited:
            await asyncio.wait(awaited, timeout=_LOOKUP_SECONDS)

    def _resolve(self, host: str) -> None:
        with contextlib.suppress(OSError, UnicodeError):
            records = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
            self._known[host] = tuple(str(record[4][0]) for record in records)
        self._known.setdefault(host, ())
