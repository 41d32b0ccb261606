"""The interface, error type and HTTP helper that the key-value store clients share."""

from __future__ import annotations

import json
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from services.host.tls_files import client_context, current_context

if TYPE_CHECKING:
    import aiohttp


CALL_SECONDS = 5.0
_BYTES_MAX = 16 * 1024 * 1024


class KeyValueError(Exception):
    """A call to a key-value store failed. The message contains no secrets."""


@dataclass(frozen=True, slots=True)
class StoreTls:
    """The paths of a store's TLS files. Empty paths select the system CAs and no client certificate."""

    keys: str = ""
    """The configuration keys to mention in error messages."""
    ca: str = ""
    certificate: str = ""
    private_key: str = ""

    def context(self) -> ssl.SSLContext | bool:
        """Return the ``ssl`` argument for aiohttp. Raise KeyValueError if a file cannot be loaded."""
        if not self.ca and not self.certificate:
            return True
        try:
            return current_context(self, (self.ca, self.certificate, self.private_key), self._new_context)
        except OSError as error:
            raise KeyValueError(
                f"TLS files cannot be loaded: {error.strerror or error} ({self.keys})"
            ) from None

    def _new_context(self) -> ssl.SSLContext:
        context = client_context(self.ca)
        if self.certificate:
            context.load_cert_chain(self.certificate, self.private_key or None, password="")
        return context


NO_TLS_FILES = StoreTls()


class KeyValueStore(Protocol):
    """A client for a key-value store. Every call has a timeout and raises KeyValueError on failure."""

    name: str

    async def read(self, prefix: str) -> Mapping[str, str]: ...

    async def write(self, pairs: Mapping[str, str]) -> None:
        """Write all pairs atomically."""
        ...

    async def close(self) -> None: ...


class JsonClient:
    """An HTTP client for one store. Its session is opened by the first call, in the caller's event loop."""

    def __init__(self, name: str, headers: Mapping[str, str] | None = None) -> None:
        self._name, self._headers = name, headers
        self._session: aiohttp.ClientSession | None = None

    async def call(
        self, method: str, url: str, *, missing: Any = None, seconds: float = CALL_SECONDS, **more: Any
    ) -> Any:
        """Send a request and return the parsed JSON, or ``missing`` for a 404. Raise KeyValueError."""
        import aiohttp

        from services.host.http_connector import http_connector

        if self._session is None:
            self._session = aiohttp.ClientSession(connector=http_connector(self._name), headers=self._headers)
        limit = aiohttp.ClientTimeout(total=seconds)
        try:
            request = self._session.request(method, url, timeout=limit, allow_redirects=False, **more)
            async with request as response:
                if response.status == 404 and missing is not None:
                    return missing
                body = bytearray()
                async for part in response.content.iter_any():
                    body += part
                    if len(body) > _BYTES_MAX:
                        raise KeyValueError(
                            "has more than 16 MiB under KVClusterMasterPrefix: change the prefix"
                        )
                if response.status != 200:
                    excerpt = " ".join(body[:200].decode(errors="replace").split())
                    raise KeyValueError(f"returned HTTP {response.status}: {excerpt}")
                return json.loads(body)
        except TimeoutError:
            raise KeyValueError(f"did not respond within {seconds:g} s") from None
        except aiohttp.ClientConnectorCertificateError as error:
            text = (
                f"failed certificate verification ({error.certificate_error}): configure its CA (…SSLCAFile)"
            )
            raise KeyValueError(text) from None
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise KeyValueError(f"is unreachable: {str(error) or type(error).__name__}") from None

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()
