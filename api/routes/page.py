"""Routes for the web UI. Each returns the data for one view, built from this node's topology snapshot."""

from __future__ import annotations

from starlette.responses import Response

from api.auth import why_read_only
from api.replies import json_reply
from api.routes.call import BadRequestError, ToCall
from api.routes.descriptions import Bare
from api.routes.routing import read_router, route
from api.wire.page import clusters, trees
from api.wire.page.nodes import Session
from api.wire.page.states import Registered, cluster_state_to_wire, server_states_to_wire, standing_to_wire
from services.host.times import utc_now
from services.version import VERSION
from services.views.nodes import node_display_names

reads = read_router()


@route(reads, "v2/session", reply=Bare(Session))
async def session(call: ToCall) -> Response:
    """Return the caller's identity and permissions, and the display settings of the web UI."""
    why_not = call.why_not_change().removeprefix("Unauthorized: ")
    if why_not == "Unauthorized":
        why_not = why_read_only(call.settings, call.caller)
    details: Session = {
        "User": call.caller.user,
        "MayChange": not why_not,
        "WhyNot": why_not,
        "Node": node_display_names(call.node.status(), call.node.acting())[0],
        "Version": VERSION,
        "URLPrefix": call.api.url_prefix,
        "Time": utc_now(),
        "ReasonableLagSeconds": call.settings.ReasonableReplicationLagSeconds,
        "IsAuditKept": call.settings.AuditToBackendDB,
        "Message": call.settings.WebMessage,
    }
    return json_reply(details)


@route(reads, "v2/overview", reply=Bare(clusters.Overview))
async def overview(call: ToCall) -> Response:
    """List all clusters, each with its state and the predicted outcome if its master died now."""
    current = await call.api.overviews.of(call.node)
    states = list(map(cluster_state_to_wire, current.lines))
    return json_reply({"Standing": standing_to_wire(call.node, current), "Clusters": states})


@route(reads, "v2/clusters/:hint/tree", reply=Bare(trees.Tree))
async def tree(call: ToCall, hint: str) -> Response:
    """List the servers of a cluster, each with its state, source and settings."""
    cluster = call.cluster(hint)
    current = await call.api.overviews.of(call.node)
    line = current.line_of(cluster)
    if line is None:
        raise BadRequestError(f"Cluster {cluster.name} has just changed: try again")
    servers = server_states_to_wire(line, call.node, await Registered.read(call.node.store))
    return json_reply({"Cluster": cluster_state_to_wire(line), "Servers": servers})
