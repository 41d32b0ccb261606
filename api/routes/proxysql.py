"""What the configured ProxySQL have in force, read from them now."""

from __future__ import annotations

import asyncio
from contextlib import closing

from starlette.responses import Response
from typing_extensions import TypedDict

from api.replies import bare
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare, Enveloped
from api.routes.routing import reading_router, route
from services.integrations.proxies.proxysql_admin import ProxySQLAdmin, ProxySQLError
from services.integrations.proxies.proxysql_settings import all_proxies
from services.model.keys import InstanceKey

__all__ = ["reads"]

reads = reading_router()


class ProxySQLServer(TypedDict):
    Proxy: str
    HostgroupID: int
    Hostname: str
    Port: int
    Status: str
    Weight: int
    Comment: str
    hostgroup_id: int
    """This and the following fields are named as in ProxySQL's fork of orchestrator."""
    hostname: str
    port: int
    status: str
    weight: int
    max_connections: int


class ForkError(TypedDict):
    code: str
    message: str


class ForkReply(TypedDict, total=False):
    """The envelope of the fork's ``v2`` routes."""

    status: str
    data: list[ProxySQLServer]
    error: ForkError
    message: str


@route(reads, "proxysql/servers", "proxysql/servers/:hostgroup", reply=Enveloped(list[ProxySQLServer]))
async def servers(call: ToCall) -> Response:
    """The servers of each ProxySQL; proxies that do not answer are named in the message."""
    wanted = call.number(call.param("hostgroup"), "a hostgroup") if call.param("hostgroup") else None
    read, failures = await _read_all(call)
    if not read:
        return call.error(failures)
    found = [row for rows in read.values() for row in rows if wanted in (None, row["HostgroupID"])]
    return call.ok(f"Found {len(found)} servers" + (f"; warning: {failures}" if failures else ""), found)


@route(reads, "v2/proxysql/servers", reply=Bare(ForkReply, {500: ForkReply, 503: ForkReply}))
async def servers_as_fork(call: ToCall) -> Response:
    """The servers of each ProxySQL, in the envelope of ProxySQL's fork of orchestrator."""
    try:
        read, failures = await _read_all(call)
    except BadRequestError as error:
        return _fork_error("PROXYSQL_NOT_CONFIGURED", str(error), 503)
    if not read:
        return _fork_error("PROXYSQL_ERROR", failures, 500)
    reply = ForkReply(status="ok", data=[row for rows in read.values() for row in rows])
    return bare({**reply, "message": failures} if failures else reply)


def _fork_error(code: str, message: str, status: int) -> Response:
    return bare(ForkReply(status="error", error=ForkError(code=code, message=message)), status)


@route(reads, "proxysql/test", reply=Enveloped(list[str]))
async def test(call: ToCall) -> Response:
    """Whether this node can log in to each ProxySQL."""
    read, failures = await _read_all(call)
    if failures:
        return call.error(failures)
    return call.ok("ProxySQL is reached", [f"{address}: OK" for address in read])


async def _read_all(call: Call) -> tuple[dict[InstanceKey, list[ProxySQLServer]], str]:
    """The servers by proxy, and what failed."""
    proxies = all_proxies(call.settings)
    if not proxies:
        raise BadRequestError("ProxySQL is not configured: set ProxySQLAdminAddress")
    found = await asyncio.gather(*(_read(call, address) for address in proxies))
    read = {address: one for address, one in zip(proxies, found, strict=True) if not isinstance(one, str)}
    return read, "; ".join(one for one in found if isinstance(one, str))


async def _read(call: Call, address: InstanceKey) -> list[ProxySQLServer] | str:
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
