"""etcd, by the JSON form of its API (version 3): the pairs of a cluster in one transaction."""

from __future__ import annotations

import base64
from collections.abc import Mapping, Sequence
from typing import Any

from services.publish.key_values import KeyValueError, call_json

__all__ = ["Etcd"]


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _decoded(text: str) -> str:
    return base64.b64decode(text).decode(errors="replace")


class Etcd:
    """``urls`` are of members; the first that answers is used. Belongs to one event loop."""

    name = "etcd"

    def __init__(self, urls: Sequence[str], user: str = "", password: str = "") -> None:
        self._urls = [url.rstrip("/") for url in urls]
        self._login = {"name": user, "password": password} if user else None
        self._session: Any = None

    async def _call(self, path: str, body: Mapping[str, Any]) -> Any:
        import aiohttp

        from services.host.http_connector import http_connector

        if self._session is None:
            self._session = aiohttp.ClientSession(connector=http_connector("etcd"))
        failures = []
        for url in self._urls:
            try:
                headers = {}
                if self._login is not None:
                    granted = await call_json(
                        self._session, "POST", f"{url}/v3/auth/authenticate", json=self._login
                    )
                    headers["Authorization"] = str(granted["token"])
                return await call_json(self._session, "POST", f"{url}/v3/{path}", json=body, headers=headers)
            except KeyValueError as error:
                failures.append(f"{url} {error}")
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
