"""A fake Consul that implements the part of the documented HTTP API that orchestray uses."""

from __future__ import annotations

import base64
import ssl
from pathlib import Path
from types import TracebackType
from typing import Any

from aiohttp import web


class FakeConsul:
    """A fake Consul server for ``async with``. ``data`` holds the keys and values of each data center."""

    def __init__(
        self, *data_centers: str, token: str = "", certificate: tuple[Path, Path] | None = None
    ) -> None:
        self.data: dict[str, dict[str, str]] = {name: {} for name in data_centers or ("fra",)}
        self.own = next(iter(self.data))
        self.transactions: list[tuple[str, list[str]]] = []
        self.unreachable: set[str] = set()
        self._token = token
        self._tls: ssl.SSLContext | None = None
        if certificate is not None:
            self._tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
            self._tls.load_cert_chain(*certificate)
        self.address = ""

    async def __aenter__(self) -> FakeConsul:
        @web.middleware
        async def guarded(request: web.Request, handler: Any) -> web.StreamResponse:
            return await self._guarded(request, handler)

        app = web.Application(middlewares=[guarded])
        app.add_routes(
            [
                web.get("/v1/kv/{prefix:.*}", self._read),
                web.put("/v1/txn", self._write),
                web.get("/v1/catalog/datacenters", self._data_centers),
                web.get("/v1/agent/self", self._self),
            ]
        )
        self._runner = web.AppRunner(app)
        await self._runner.setup()
        site = web.TCPSite(self._runner, "127.0.0.1", 0, ssl_context=self._tls)
        await site.start()
        (host, port), *_ = self._runner.addresses
        self.address = f"{host}:{port}"
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._runner.cleanup()

    async def _guarded(self, request: web.Request, handler: Any) -> web.StreamResponse:
        if request.headers.get("X-Consul-Token", "") != self._token:
            return web.Response(status=403, text="Permission denied")
        if request.query.get("dc", self.own) in self.unreachable:
            return web.Response(status=500, text="No path to datacenter")
        return await handler(request)

    async def _read(self, request: web.Request) -> web.Response:
        assert request.query["recurse"] == "true"
        data = self.data[request.query.get("dc", self.own)]
        found = [
            {"Key": key, "Value": base64.b64encode(value.encode()).decode() if value else None}
            for key, value in data.items()
            if key.startswith(request.match_info["prefix"])
        ]
        return web.json_response(found) if found else web.Response(status=404)

    async def _write(self, request: web.Request) -> web.Response:
        operations = [op["KV"] for op in await request.json()]
        assert len(operations) <= 64
        assert {op["Verb"] for op in operations} == {"set"}
        where = request.query.get("dc", self.own)
        self.transactions.append((where, [op["Key"] for op in operations]))
        self.data[where].update({op["Key"]: base64.b64decode(op["Value"]).decode() for op in operations})
        return web.json_response({"Results": [], "Errors": None})

    async def _data_centers(self, request: web.Request) -> web.Response:
        return web.json_response(list(self.data))

    async def _self(self, request: web.Request) -> web.Response:
        return web.json_response({"Config": {"Datacenter": self.own}})
