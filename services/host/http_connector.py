"""Creates aiohttp connectors. aiohttp's own resolver would block the default executor during a DNS outage.

Import this module lazily, because aiohttp is slow to load.
"""

from __future__ import annotations

import socket
import ssl
from functools import cache
from typing import Any

from aiohttp import TCPConnector
from aiohttp.abc import AbstractResolver, ResolveResult

from services.host.lookups import Lookups
from services.host.tls_files import client_context

_THREADS = 8
_SYSTEM_TLS = client_context()


def http_connector(system: str, tls: ssl.SSLContext | None = None, **options: Any) -> TCPConnector:
    """Create a connector that resolves names in a thread pool dedicated to the external ``system``."""
    return TCPConnector(resolver=_resolver_for(system), ssl=tls or _SYSTEM_TLS, **options)


@cache
def _resolver_for(system: str) -> _Resolver:
    return _Resolver(Lookups(f"resolve-{system}", _THREADS))


class _Resolver(AbstractResolver):
    def __init__(self, lookups: Lookups) -> None:
        self._lookups = lookups

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        numeric = socket.AI_NUMERICHOST | socket.AI_NUMERICSERV
        return [
            ResolveResult(hostname=host, host=address[0], port=port, family=af, proto=0, flags=numeric)
            for af, address in await self._lookups.addresses(host, port)
            if family in (socket.AF_UNSPEC, af)
        ]

    async def close(self) -> None:
        """Do nothing, because the thread pool is shared and outlives each connector."""
