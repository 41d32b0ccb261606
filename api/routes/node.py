"""Routes for this node's health, leadership and configuration."""

from __future__ import annotations

import asyncio
import re
from typing import Literal

from starlette.responses import Response

from api.forwarding import ask_leader_to_resign, is_leader_reachable
from api.replies import json_reply
from api.routes.call import BadRequestError, ToCall
from api.routes.descriptions import Bare, Enveloped, Parameter
from api.routes.routing import change_router, read_router, route
from api.wire.json_types import HealthStatus
from api.wire.node_status import status_to_wire
from services.model.plurals import pluralize
from services.registrations.callers import RevokeTokens

reads = read_router()
changes = change_router()
here = change_router(here=True)

_STATUS_CODE = re.compile("[2-5][0-9]{2}")
_BODILESS = frozenset({204, 205, 304})
"""HTTP status codes that do not allow a response body."""
_CHECK = Bare(Literal["OK"], other={404: Literal["Not leader"]})
_SECRET_HEADERS = frozenset({"authorization", "proxy-authorization", "cookie"})


async def status(call: ToCall) -> Response:
    """Report this node's health and list the other nodes."""
    node_status = call.node.status()
    details = status_to_wire(node_status, call.node.configuration_warnings)
    if call.caller.denial and (warnings := details["Warnings"]):  # they name servers and weak settings
        details["Warnings"] = [f"{pluralize(len(warnings), 'warning')}, which only admitted callers may read"]
    if not node_status.healthy:
        return call.error(f"Application node is unhealthy: {node_status.error}", details)
    return call.ok("Application node is healthy", details)


STATUS = Enveloped(HealthStatus)
route(reads, "health", reply=STATUS)(status)


@route(reads, "lb-check", "_ping", reply=Bare(Literal["OK"]))
async def lb_check(call: ToCall) -> Response:
    """Return OK, to show that this node is reachable."""
    return json_reply("OK")


@route(reads, "routed-leader-check", reply=_CHECK)
async def routed_leader_check(call: ToCall) -> Response:
    """Report whether this node is the leader or can reach the leader."""
    if call.node.status().is_leader or await is_leader_reachable(call.node, call.api.url_prefix):
        return json_reply("OK")
    return json_reply("Not leader", 404)


@route(reads, "leader-check", "leader-check/:status_code", reply=_CHECK)
async def leader_check(call: ToCall) -> Response:
    """Report whether this node is the leader."""
    if call.node.status().is_leader:
        return json_reply("OK")
    wanted = call.param("status_code")
    status_code = int(wanted) if _STATUS_CODE.fullmatch(wanted) else 404
    if status_code in _BODILESS:
        return Response(status_code=status_code)
    return json_reply("Not leader", status_code)


@route(reads, "headers", reply=Bare(dict[str, list[str]]))
async def headers(call: ToCall) -> Response:
    """Echo the request headers, with the caller's credentials masked."""
    echoed: dict[str, list[str]] = {}
    for name, value in call.request.headers.items():
        if name != "host":
            shown = "***" if name in _SECRET_HEADERS else value
            capitalized = "-".join(word.capitalize() for word in name.split("-"))  # as in orchestrator
            echoed.setdefault(capitalized, []).append(shown)
    return json_reply(echoed)


@route(
    here,
    "reload-configuration",
    reply=Enveloped(str),
    query={"config": Parameter("an additional configuration file, read after the others")},
)
async def reload_configuration(call: ToCall) -> Response:
    """Reload the configuration files."""
    extra_path = call.query("config")
    pending = await call.node.reload_configuration(extra_path)
    after_restart = f"; restart required for: {', '.join(pending)}" if pending else ""
    return call.ok(f"Config reloaded{after_restart}", extra_path)


@route(
    changes,
    "revoke-access-tokens",
    reply=Enveloped(str),
    query={"owner": Parameter("the name for which the tokens were created")},
)
async def revoke_access_tokens(call: ToCall) -> Response:
    """Revoke an owner's access tokens and login cookies, on all nodes."""
    owner = call.query("owner")
    if call.settings.AuthenticationMethod != "token":
        raise BadRequestError('Nothing was revoked: AuthenticationMethod is not "token"')
    await call.node.register(RevokeTokens(owner=owner, by=call.by))
    await asyncio.sleep(1)  # tokens are dated in whole seconds, and the next one must be valid
    return call.ok(f"Revoked the access tokens of {owner}", owner)


@route(changes, "reelect", reply=Enveloped(None))
async def reelect(call: ToCall) -> Response:
    """Make the leader resign, which starts a new election."""
    await call.node.reelect()
    return call.ok("Set re-elections")


@route(here, "grab-election", reply=Enveloped(None))
async def grab_election(call: ToCall) -> Response:
    """Make this node the leader. The current leader resigns first, so there are never two leaders."""
    status = call.node.status()
    if status.raft is not None:
        raise BadRequestError("grab-election: not supported with raft; use raft-yield or reelect")
    if not status.is_leader:
        await ask_leader_to_resign(call.request, call.node, call.api.url_prefix)
        if not await call.node.stand():
            raise BadRequestError("This node was not elected: another node won, or the store is unavailable")
    return call.ok("Node grabbed as leader")
