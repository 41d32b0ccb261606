"""A key-value store, as the publisher sees it, and what its failures are called."""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from services.host.tls_files import current_context

if TYPE_CHECKING:
    import aiohttp

__all__ = ["CALL_SECONDS", "NO_TLS_FILES", "KeyValueError", "KeyValueStore", "StoreTls", "call_json"]

CALL_SECONDS = 5.0
_BYTES_MAX = 16 * 1024 * 1024


class KeyValueError(Exception):
    """``str(error)`` says what failed, without any secret."""


@dataclass(frozen=True, slots=True)
class StoreTls:
    """Paths; empty for the host's own CAs, and for no client certificate. ``keys`` is for errors."""

    keys: str = ""
    ca: str = ""
    certificate: str = ""
    private_key: str = ""

    def context(self) -> ssl.SSLContext | bool:
        """For aiohttp. Raises KeyValueError."""
        if not self.ca and not self.certificate:
            return True
        try:
            return current_context(self, (self.ca, self.certificate, self.private_key), self._new_context)
        except OSError as error:
            raise KeyValueError(
                f"cannot use its TLS files: {error.strerror or error} ({self.keys})"
            ) from None

    def _new_context(self) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.ca or None)
        if self.certificate:
            context.load_cert_chain(self.certificate, self.private_key or None, password="")
        return context


NO_TLS_FILES = StoreTls()


class KeyValueStore(Protocol):
    """Calls are bounded in time and raise KeyValueError."""

    name: str

    async def read(self, prefix: str) -> Mapping[str, str]:
        """All keys that begin with it."""
        ...

    async def write(self, pairs: Mapping[str, str]) -> None:
        """All of them, or none."""
        ...

    async def close(self) -> None: ...


async def call_json(
    session: aiohttp.ClientSession,
    method: str,
    url: str,
    *,
    missing: Any = None,
    seconds: float = CALL_SECONDS,
    **more: Any,
) -> Any:
    """The parsed reply; ``missing`` for 404. Raises KeyValueError."""
    import aiohttp

    limit = aiohttp.ClientTimeout(total=seconds)
    try:
        async with session.request(method, url, timeout=limit, allow_redirects=False, **more) as response:
            if response.status == 404 and missing is not None:
                return missing
            body = bytearray()
            async for part in response.content.iter_any():
                body += part
                if len(body) > _BYTES_MAX:
                    raise KeyValueError("has more than 16 MiB below KVClusterMasterPrefix: use another one")
            if response.status != 200:
                said = " ".join(body[:200].decode(errors="replace").split())
                raise KeyValueError(f"answered {response.status}: {said}")
            return json.loads(body)
    except asyncio.TimeoutError:
        raise KeyValueError(f"did not respond within {seconds:g} s") from None
    except aiohttp.ClientConnectorCertificateError as error:
        text = f"its certificate is not accepted ({error.certificate_error}): name its CA (…SSLCAFile)"
        raise KeyValueError(text) from None
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise KeyValueError(f"is not reached: {str(error) or type(error).__name__}") from None
