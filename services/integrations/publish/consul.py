"""A client for Consul's key-value HTTP API. The keys of each cluster are written in one transaction."""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Mapping
from functools import partial
from typing import Any
from urllib.parse import quote

from services.integrations.publish.key_values import NO_TLS_FILES, JsonClient, KeyValueError, StoreTls


class Consul:
    """A Consul client for a single event loop.

    ``url`` has the form ``scheme://host:port``. Without ``data_center``, the agent's own data center is used.
    """

    def __init__(self, url: str, token: str, data_center: str = "", tls: StoreTls = NO_TLS_FILES) -> None:
        self._tls = tls
        self.name = f"Consul ({data_center})" if data_center else "Consul"
        self._url = url.rstrip("/")
        self._where = {"dc": data_center} if data_center else {}
        self._http = JsonClient("consul", {"X-Consul-Token": token} if token else {})

    async def _call(self, method: str, path: str, **more: Any) -> Any:
        params = {**self._where, **more.pop("params", {})}
        url = f"{self._url}/v1/{path}"
        return await self._http.call(method, url, params=params, ssl=self._tls.context(), **more)

    async def read(self, prefix: str) -> Mapping[str, str]:
        entries = await self._call("GET", f"kv/{quote(prefix)}", missing=[], params={"recurse": "true"})
        with contextlib.suppress(TypeError, KeyError, ValueError):
            return {
                entry["Key"]: base64.b64decode(entry["Value"] or "").decode(errors="replace")
                for entry in entries
            }
        raise KeyValueError("did not return a list of keys: is this Consul?")

    async def write(self, pairs: Mapping[str, str]) -> None:
        sets = [
            {"KV": {"Verb": "set", "Key": key, "Value": base64.b64encode(value.encode()).decode()}}
            for key, value in pairs.items()
        ]
        await self._call("PUT", "txn", json=sets)

    async def data_centers(self) -> tuple[str, ...]:
        """List all data centers. The local one is included, as identifying it requires agent privileges."""
        return tuple(map(str, await self._call("GET", "catalog/datacenters")))

    async def close(self) -> None:
        await self._http.close()


class MultiDataCenterConsul:
    """Writes to the key-value stores of all data centers that Consul knows, if there is more than one."""

    name = "Consul in other data centers"

    def __init__(self, url: str, token: str, tls: StoreTls = NO_TLS_FILES) -> None:
        self._client_for = partial(Consul, url, token, tls=tls)
        self._own = self._client_for()
        self._others: dict[str, Consul] = {}
        self._written: dict[str, str] = {}

    async def read(self, prefix: str) -> Mapping[str, str]:
        """Return the pairs that all data centers share. An unreadable one counts as empty, forcing writes."""
        await self._refresh_data_centers()
        if not self._others:  # nothing to distribute
            return dict(self._written)
        contents: list[Mapping[str, str]] = []
        for other in self._others.values():
            try:
                contents.append(await other.read(prefix))
            except KeyValueError:
                contents.append({})
        first, *more = contents
        return {key: value for key, value in first.items() if all(pairs.get(key) == value for pairs in more)}

    async def write(self, pairs: Mapping[str, str]) -> None:
        if not self._others:
            await self._refresh_data_centers()
        self._written.update(pairs)
        failures = []
        for name, other in self._others.items():
            try:
                await other.write(pairs)
            except KeyValueError as error:
                failures.append(f"{name} {error}")
        if failures:
            raise KeyValueError("; ".join(failures))

    async def _refresh_data_centers(self) -> None:
        names = await self._own.data_centers()
        names = names if len(names) > 1 else ()
        self._others = {name: self._others.get(name) or self._client_for(name) for name in names}

    async def close(self) -> None:
        for client in (self._own, *self._others.values()):
            await client.close()
