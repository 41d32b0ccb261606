"""Connectors for aiohttp, whose own resolver would block the default executor during a DNS outage.

Import it where it is used: aiohttp is slow to load.
"""

from __future__ import annotations

import socket
from functools import cache
from typing import Any

from aiohttp import TCPConnector
from aiohttp.abc import AbstractResolver, ResolveResult

from services.host.lookups import Lookups

__all__ = ["http_connector"]

_THREADS = 8


def http_connector(system: str, **options: Any) -> TCPConnector:
    """Resolves names in threads that only connectors of the same external ``system`` share."""
    return TCPConnector(resolver=_resolver_of(system), **options)


@cache
def _resolver_of(system: str) -> _Resolver:
    return _Resolver(Lookups(f"resolve-{system}", _THREADS))


class _Resolver(AbstractResolver):
    def __init__(self, lookups: Lookups) -> None:
        self._lookups = lookups

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        numeric = socket.AI_NUMERICHOST | socket.AI_NUMERICSERV
        return [
            ResolveResult(hostname=host, host=address[0], port=port, family=found, proto=0, flags=numeric)
            for found, address in await self._lookups.addresses(host, port)
            if family in (socket.AF_UNSPEC, found)
        ]

    async def close(self) -> None:
        """The threads outlive each connector."""
