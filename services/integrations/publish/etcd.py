"""etcd, by the JSON form of its API (version 3): the pairs of a cluster in one transaction."""

from __future__ import annotations

import base64
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from services.integrations.publish.key_values import (
    CALL_SECONDS,
    NO_TLS_FILES,
    KeyValueError,
    StoreTls,
    call_json,
)

__all__ = ["Etcd"]

_MEMBER_SECONDS = 1.5
"""The time limit while another member is left to try."""
_answered_last: dict[tuple[str, ...], str] = {}


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _decoded(text: str) -> str:
    return base64.b64decode(text).decode(errors="replace")


class Etcd:
    """``urls`` are of members; the one that answered last is tried first. Belongs to one event loop."""

    name = "etcd"

    def __init__(
        self, urls: Sequence[str], user: str = "", password: str = "", tls: StoreTls = NO_TLS_FILES
    ) -> None:
        self._urls, self._tls = tuple(url.rstrip("/") for url in urls), tls
        self._login = {"name": user, "password": password} if user else None
        self._session: Any = None

    async def _call(self, path: str, body: Mapping[str, Any]) -> Any:
        import aiohttp

        from services.host.http_connector import http_connector

        if self._session is None:
            self._session = aiohttp.ClientSession(connector=http_connector("etcd"))
        failures: list[str] = []
        for url in sorted(self._urls, key=lambda url: url != _answered_last.get(self._urls)):
            is_last = len(failures) == len(self._urls) - 1
            post = partial(
                call_json,
                self._session,
                "POST",
                ssl=self._tls.context(),
                seconds=CALL_SECONDS if is_last else _MEMBER_SECONDS,
            )
            try:
                headers = {}
                if self._login is not None:
                    headers["Authorization"] = str(
                        (await post(f"{url}/v3/auth/authenticate", json=self._login))["token"]
                    )
                reply = await post(f"{url}/v3/{path}", json=body, headers=headers)
            except KeyValueError as error:
                failures.append(f"{url} {error}")
            else:
                _answered_last[self._urls] = url
                return reply
        raise KeyValueError("; ".join(failures))

    async def read(self, prefix: str) -> Mapping[str, str]:
        # From NUL to NUL means all keys.
        first, end = (prefix, prefix[:-1] + chr(ord(prefix[-1]) + 1)) if prefix else ("\0", "\0")
        reply = await self._call("kv/range", {"key": _encoded(first), "range_end": _encoded(end)})
        return {_decoded(one["key"]): _decoded(one.get("value", "")) for one in reply.get("kvs", ())}

    async def write(self, pairs: Mapping[str, str]) -> None:
        puts = [
            {"requestPut": {"key": _encoded(key), "value": _encoded(value)}} for key, value in pairs.items()
        ]
        await self._call("kv/txn", {"success": puts})

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()
