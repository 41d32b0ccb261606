"""A client for etcd's v3 JSON API. The keys of each cluster are written in one transaction."""

from __future__ import annotations

import base64
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from services.integrations.publish.key_values import (
    CALL_SECONDS,
    NO_TLS_FILES,
    JsonClient,
    KeyValueError,
    StoreTls,
)

_MEMBER_SECONDS = 1.5
"""The timeout for a member when there are still other members to try."""
_COMMON_NAME = (
    "rejects the client certificate, because its JSON API allows no common name while authentication is on; "
    "set EtcdSSLCertFile to a certificate without a common name (CN), and log in with EtcdUser"
)
_last_responsive_url: dict[tuple[str, ...], str] = {}


def _encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _decode(text: str) -> str:
    return base64.b64decode(text).decode(errors="replace")


class Etcd:
    """An etcd client for one event loop. It first tries the member in ``urls`` that responded last."""

    name = "etcd"

    def __init__(
        self, urls: Sequence[str], user: str = "", password: str = "", tls: StoreTls = NO_TLS_FILES
    ) -> None:
        self._urls, self._tls = tuple(url.rstrip("/") for url in urls), tls
        self._login = {"name": user, "password": password} if user else None
        self._http = JsonClient("etcd")

    async def _call(self, path: str, body: Mapping[str, Any]) -> Any:
        failures: list[str] = []
        for url in sorted(self._urls, key=lambda url: url != _last_responsive_url.get(self._urls)):
            is_last = len(failures) == len(self._urls) - 1
            seconds = CALL_SECONDS if is_last else _MEMBER_SECONDS
            post = partial(self._http.call, "POST", ssl=self._tls.context(), seconds=seconds)
            try:
                headers = {}
                if self._login is not None:
                    headers["Authorization"] = str(
                        (await post(f"{url}/v3/auth/authenticate", json=self._login))["token"]
                    )
                reply = await post(f"{url}/v3/{path}", json=body, headers=headers)
            except KeyValueError as error:
                failures.append(f"{url} {_COMMON_NAME if 'CommonName' in str(error) else error}")
            else:
                _last_responsive_url[self._urls] = url
                return reply
        raise KeyValueError("; ".join(failures))

    async def read(self, prefix: str) -> Mapping[str, str]:
        # The range from NUL to NUL selects all keys.
        first, end = (prefix, prefix[:-1] + chr(ord(prefix[-1]) + 1)) if prefix else ("\0", "\0")
        reply = await self._call("kv/range", {"key": _encode(first), "range_end": _encode(end)})
        return {_decode(pair["key"]): _decode(pair.get("value", "")) for pair in reply.get("kvs", ())}

    async def write(self, pairs: Mapping[str, str]) -> None:
        puts = [
            {"requestPut": {"key": _encode(key), "value": _encode(value)}} for key, value in pairs.items()
        ]
        await self._call("kv/txn", {"success": puts})

    async def close(self) -> None:
        await self._http.close()
