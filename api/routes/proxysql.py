"""Routes that read the current runtime server lists from the configured ProxySQL instances."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import TypedDict

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare, Enveloped
from api.routes.routing import read_router, route
from services.integrations.proxies.proxysql_admin import ProxySQLAdmin, ProxySQLError
from services.integrations.proxies.proxysql_settings import all_proxies
from services.model.keys import InstanceKey

reads = read_router()


class ProxySQLServer(TypedDict):
    Proxy: str
    HostgroupID: int
    Hostname: str
    Port: int
    Status: str
    Weight: int
    Comment: str
    hostgroup_id: int
    """This field and the following ones use the names from ProxySQL's fork of orchestrator."""
    hostname: str
    port: int
    status: str
    weight: int
    max_connections: int


class ForkError(TypedDict):
    code: str
    message: str


class ForkReply(TypedDict, total=False):
    """The response envelope of the ``v2`` routes in ProxySQL's fork of orchestrator."""

    status: str
    data: list[ProxySQLServer]
    error: ForkError
    message: str


@route(reads, "proxysql/servers", "proxysql/servers/:hostgroup", reply=Enveloped(list[ProxySQLServer]))
async def servers(call: ToCall) -> Response:
    """List the servers of each ProxySQL instance. The message names any unreachable proxies."""
    wanted = call.number(call.param("hostgroup"), "a hostgroup") if call.param("hostgroup") else None
    by_proxy, failures = await _read_all_proxies(call)
    if not by_proxy:
        return call.error(failures)
    matches = [row for rows in by_proxy.values() for row in rows if wanted in (None, row["HostgroupID"])]
    return call.ok(f"Found {len(matches)} servers" + (f"; warning: {failures}" if failures else ""), matches)


@route(reads, "v2/proxysql/servers", reply=Bare(ForkReply, {500: ForkReply, 503: ForkReply}))
async def servers_as_fork(call: ToCall) -> Response:
    """List the servers of each ProxySQL instance, in the format of ProxySQL's fork of orchestrator."""
    try:
        by_proxy, failures = await _read_all_proxies(call)
    except BadRequestError as error:
        return _fork_error("PROXYSQL_NOT_CONFIGURED", str(error), 503)
    if not by_proxy:
        return _fork_error("PROXYSQL_ERROR", failures, 500)
    reply = ForkReply(status="ok", data=[row for rows in by_proxy.values() for row in rows])
    return json_reply({**reply, "message": failures} if failures else reply)


def _fork_error(code: str, message: str, status: int) -> Response:
    return json_reply(ForkReply(status="error", error=ForkError(code=code, message=message)), status)


@route(reads, "proxysql/test", reply=Enveloped(list[str]))
async def test(call: ToCall) -> Response:
    """Test whether this node can log in to each ProxySQL instance."""
    by_proxy, failures = await _read_all_proxies(call)
    if failures:
        return call.error(failures)
    return call.ok("ProxySQL is reachable", [f"{address}: OK" for address in by_proxy])


async def _read_all_proxies(call: Call) -> tuple[dict[InstanceKey, list[ProxySQLServer]], str]:
    """Query all proxies, and return the servers of each proxy and the combined error messages."""
    proxies = all_proxies(call.settings)
    if not proxies:
        raise BadRequestError("ProxySQL is not configured: set ProxySQLAdminAddress")
    results = await asyncio.gather(*(_read_proxy(call, address) for address in proxies))
    by_proxy = {key: rows for key, rows in zip(proxies, results, strict=True) if not isinstance(rows, str)}
    return by_proxy, "; ".join(result for result in results if isinstance(result, str))


async def _read_proxy(call: Call, address: InstanceKey) -> list[ProxySQLServer] | str:
    with closing(ProxySQLAdmin(address, lambda: call.settings)) as admin:
        try:
            rows = await admin.servers()
        except ProxySQLError as error:
            return f"{admin.name} {error}"
    return [
        ProxySQLServer(
            Proxy=str(address),
            HostgroupID=row.hostgroup,
            Hostname=row.key.hostname,
            Port=row.key.port,
            Status=row.status,
            Weight=row.weight,
            Comment=row.comment,
            hostgroup_id=row.hostgroup,
            hostname=row.key.hostname,
            port=row.key.port,
            status=row.status,
            weight=row.weight,
            max_connections=int(row.others.get("max_connections", 0)),
        )
        for row in sorted(rows, key=lambda row: (row.hostgroup, row.key))
    ]
