"""What the web page reads: one reply for each view, made from the snapshot of this node."""

from __future__ import annotations

from starlette.responses import Response

from api.auth import why_read_only
from api.replies import bare
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare
from api.routes.routing import reading_router, route
from api.wire.page import clusters, sessions, trees
from api.wire.page.states import (
    Registered,
    cluster_state_to_wire,
    server_states_to_wire,
    standing_to_wire,
)
from services.host.times import utc_now
from services.version import VERSION
from services.views.nodes import shown_names

__all__ = ["reads"]

reads = reading_router()


@route(reads, "v2/session", reply=Bare(sessions.Session))
async def session(call: ToCall) -> Response:
    """Who the caller is, what they may do, and how the page shows things."""
    why_not = call.why_not_change().removeprefix("Unauthorized: ")
    if why_not == "Unauthorized":
        why_not = why_read_only(call.settings, call.caller)
    found: sessions.Session = {
        "User": call.caller.user,
        "MayChange": not why_not,
        "WhyNot": why_not,
        "Node": shown_names(call.node.status(), call.node.acting())[0],
        "Version": VERSION,
        "URLPrefix": call.api.url_prefix,
        "Time": utc_now(),
        "ReasonableLagSeconds": call.settings.ReasonableReplicationLagSeconds,
        "IsAuditKept": call.settings.AuditToBackendDB,
        "Message": call.settings.WebMessage,
    }
    return bare(found)


@route(reads, "v2/overview", reply=Bare(clusters.Overview))
async def overview(call: ToCall) -> Response:
    """All clusters, each with its state and with what would happen if its master died now."""
    found = await call.api.overviews.of(call.node)
    states = list(map(cluster_state_to_wire, found.lines))
    return bare({"Standing": standing_to_wire(call.node, found), "Clusters": states})


@route(reads, "v2/clusters/:hint/tree", reply=Bare(trees.Tree))
async def tree(call: ToCall, hint: str) -> Response:
    """The servers of a cluster, each with its state, source and settings."""
    cluster = call.cluster(hint)
    found = await call.api.overviews.of(call.node)
    line = found.line_of(cluster)
    if line is None:
        raise BadRequestError(f"{cluster.name} has changed at this moment: try again")
    servers = server_states_to_wire(line, call.node, await registered(call))
    return bare({"Cluster": cluster_state_to_wire(line), "Servers": servers})


async def registered(call: Call) -> Registered:
    store = call.node.store
    return Registered.of(await store.tags.tags(), await store.pools.members(utc_now()))
