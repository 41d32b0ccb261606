"""Routes that give the web UI its history, the possible targets of a move, and the list of nodes."""

from __future__ import annotations

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import BadRequestError, ToCall
from api.routes.descriptions import Bare, Parameter
from api.routes.routing import read_router, route
from api.wire.page import history, nodes, timelines, trees
from api.wire.page.named import dataclass_to_wire
from services.host.times import add_seconds, utc_now, validate_timestamp
from services.store.history import HistoryFilter
from services.store.recoveries import RecoveryFilter
from services.store.rows import PAGE_SIZE
from services.views.active_recoveries import active_recoveries
from services.views.history import KINDS, build_history_filter, build_history_page
from services.views.nodes import describe_nodes, terms_from_audit
from services.views.targets import list_move_targets

reads = read_router()

_WEEK_SECONDS = 7 * 86_400.0
_TIME = {"type": "string", "format": "date-time"}


@route(
    reads,
    "v2/targets/:host/:port",
    reply=Bare(trees.Targets),
    query={"replicas": Parameter("true: list the targets for the server's replicas instead")},
)
async def targets(call: ToCall, host: str, port: str) -> Response:
    """List the targets in its cluster that a server can be moved to, and why the others are ruled out."""
    key = call.key(host, port)
    overview = await call.api.overviews.of(call.node)
    cluster, server = call.topology.cluster_of(key), call.topology.instances.get(key)
    line = overview.line_of(cluster) if cluster is not None else None
    if server is None or line is None:
        raise BadRequestError(f"Cannot read instance: {key}")
    replicas = call.flag("replicas")
    possible = await list_move_targets(server, line, call.settings, overview.names, replicas=replicas)
    return json_reply({"InstanceKey": dataclass_to_wire(key), "Targets": dataclass_to_wire(possible)})


@route(
    reads,
    "v2/recoveries",
    reply=Bare(timelines.Recoveries),
    query={
        "page": Parameter("page number, starting at 0", {"type": "integer", "minimum": 0}),
        "cluster": Parameter("cluster name, alias or id"),
        "activeOnly": Parameter("true: list all recoveries that are running, or whose post hooks are"),
    },
)
async def recoveries(call: ToCall) -> Response:
    """List recoveries and planned takeovers, each with a summary, its write outage and any data loss."""
    hint = call.query("cluster")
    criteria = RecoveryFilter(cluster_id=call.cluster(hint).id) if hint else RecoveryFilter()
    store, names = call.node.store, (await call.api.overviews.of(call.node)).names
    records = await (
        active_recoveries(store, call.settings, criteria)
        if (is_active_only := call.flag("activeOnly"))
        else store.recoveries.page(criteria, page=call.page(call.query("page")), now=utc_now())
    )
    lines = [await call.api.recovery_lines.of(store, record, call.topology, names) for record in records]
    return json_reply(
        {"Recoveries": dataclass_to_wire(lines), "IsLast": is_active_only or len(records) < PAGE_SIZE}
    )


@route(
    reads,
    "v2/audit",
    reply=Bare(history.History),
    query={
        "text": Parameter("only entries whose text, server name or cluster name contains this string"),
        "kind": Parameter("only entries of this kind", {"type": "string", "enum": list(KINDS)}),
        "cluster": Parameter("cluster name, alias or id"),
        "from": Parameter("start of the time range, such as 2026-11-22T20:46:24Z", _TIME),
        "until": Parameter("end of the time range", _TIME),
        "before": Parameter("the `Before` value of the previous page"),
    },
)
async def audit(call: ToCall) -> Response:
    """List changes, detected problems, recoveries and elections, newest first."""
    kind, hint = call.query("kind"), call.query("cluster")
    if kind and kind not in KINDS:
        raise BadRequestError(f"kind must be one of {', '.join(KINDS)}, not {kind}")
    cluster = call.cluster(hint) if hint else None
    criteria = HistoryFilter(
        text=call.query("text"),
        since=_parse_time(call.query("from"), "from"),
        until=_parse_time(call.query("until"), "until"),
        servers=cluster.instance_keys if cluster is not None else None,
        cluster_id=cluster.id if cluster is not None else "",
    )
    before = call.query("before")
    _parse_time(before.partition("+")[0], "before")
    criteria = build_history_filter(criteria, kind, before)
    rows = await call.node.store.audit.history(criteria)
    names = (await call.api.overviews.of(call.node)).names
    return json_reply(dataclass_to_wire(build_history_page(rows, call.topology, names, criteria)))


def _parse_time(text: str, parameter: str) -> str:
    try:
        return validate_timestamp(text.replace(" ", "T").removesuffix("Z") + "Z") if text else ""
    except ValueError as error:
        raise BadRequestError(f"{parameter}: {error}") from None


@route(reads, "v2/nodes", reply=Bare(nodes.Nodes))
async def all_nodes(call: ToCall) -> Response:
    """List the orchestray nodes, this node's polling health, and the leaders of the last 7 days."""
    criteria = build_history_filter(HistoryFilter(since=add_seconds(utc_now(), -_WEEK_SECONDS)), "node", "")
    terms = terms_from_audit(await call.node.store.audit.history(criteria))
    return json_reply(dataclass_to_wire(describe_nodes(call.node, terms)))
