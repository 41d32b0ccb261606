"""Caches the IP addresses of hosts, so that slow DNS cannot delay a failover or an election."""

from __future__ import annotations

import asyncio
import time

from services.host.lookups import Lookups
from services.model.addresses import is_address

_LOOKUP_SECONDS = 1.0


class HostAddresses:
    """A DNS cache for a single event loop. If a lookup is pending or fails, the previous addresses apply."""

    def __init__(self, fresh_seconds: float = 30.0) -> None:
        self._fresh_seconds, self._threads = fresh_seconds, Lookups("addresses", threads=4)
        self._known: dict[str, tuple[str, ...]] = {}
        self._lookups: dict[str, tuple[float, asyncio.Future[None]]] = {}
        self.errors: dict[str, str] = {}
        """Why the last lookup of a host has not succeeded."""

    def known(self, host: str) -> tuple[str, ...]:
        return (host,) if is_address(host) else self._known.get(host, ())

    async def look_up(self, *hosts: str, awaits_known: bool = True) -> None:
        """Refresh the cached addresses. If ``awaits_known`` is false, wait only for hosts not yet cached."""
        now, awaited = time.monotonic(), set()
        for host in hosts:
            if is_address(host):
                continue
            began, lookup = self._lookups.get(host, (now, None))
            if lookup is None or (lookup.done() and now - began >= self._fresh_seconds):
                began, lookup = self._lookups[host] = now, asyncio.ensure_future(self._resolve(host))
            if now - began < _LOOKUP_SECONDS and (awaits_known or host not in self._known):
                awaited.add(lookup)
        if awaited:
            await asyncio.wait(awaited, timeout=_LOOKUP_SECONDS)

    async def _resolve(self, host: str) -> None:
        self.errors[host] = f"the name {host!r} was not resolved in time: check the DNS"
        try:
            found = await self._threads.addresses(host, 0)
        except OSError as error:
            self.errors[host] = f"the name {host!r} does not resolve: {error.strerror or error}"
        except UnicodeError:
            self.errors[host] = f"{host!r} is not a valid host name"
        else:
            self._known[host] = tuple(dict.fromkeys(str(address[0]) for _, address in found))
            del self.errors[host]
        self._known.setdefault(host, ())
