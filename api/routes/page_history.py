"""What the web page reads about the past, about moves, and about the nodes."""

from __future__ import annotations

from starlette.responses import Response

from api.replies import bare
from api.routes.call import BadRequestError, ToCall
from api.routes.descriptions import Bare, Parameter
from api.routes.routing import reading_router, route
from api.wire.page import history, nodes, timelines, trees
from api.wire.page.named import named
from services.host.times import checked, shifted, utc_now
from services.store.history import HistoryFilter
from services.store.recoveries import RecoveryFilter
from services.store.rows import PAGE_SIZE
from services.views.history import KINDS, filter_of, history_of
from services.views.nodes import nodes_of, terms_of
from services.views.targets import targets_of

__all__ = ["reads"]

reads = reading_router()

_WEEK_SECONDS = 7 * 86_400.0
_TIME = {"type": "string", "format": "date-time"}


@route(
    reads,
    "v2/targets/:host/:port",
    reply=Bare(trees.Targets),
    query={"replicas": Parameter("true: where its replicas can be moved to")},
)
async def targets(call: ToCall, host: str, port: str) -> Response:
    """Where a server can be moved to within its cluster, or the reasons why not."""
    key = call.key(host, port)
    found = await call.api.overviews.of(call.node)
    cluster, server = call.topology.cluster_of(key), call.topology.instances.get(key)
    line = found.line_of(cluster) if cluster is not None else None
    if server is None or line is None:
        raise BadRequestError(f"Cannot read instance: {key}")
    replicas = call.query("replicas") == "true"
    possible = await targets_of(server, line, call.settings, found.names, replicas=replicas)
    return bare({"InstanceKey": named(key), "Targets": named(possible)})


@route(
    reads,
    "v2/recoveries",
    reply=Bare(timelines.Recoveries),
    query={
        "page": Parameter("number of the page, from 0", {"type": "integer", "minimum": 0}),
        "cluster": Parameter("a cluster: its name, alias or id"),
    },
)
async def recoveries(call: ToCall) -> Response:
    """Recoveries and planned takeovers, each in a sentence, with the time without writes and the loss."""
    hint = call.query("cluster")
    which = RecoveryFilter(cluster_id=call.cluster(hint).id) if hint else RecoveryFilter()
    store, names = call.node.store, (await call.api.overviews.of(call.node)).names
    found = await store.recoveries.page(which, page=call.page(call.query("page")), now=utc_now())
    lines = [await call.api.recovery_lines.of(store, one, call.topology, names) for one in found]
    return bare({"Recoveries": named(lines), "IsLast": len(found) < PAGE_SIZE})


@route(
    reads,
    "v2/audit",
    reply=Bare(history.History),
    query={
        "text": Parameter("only entries that have this text, or a server or cluster with it in its name"),
        "kind": Parameter("only this kind", {"type": "string", "enum": list(KINDS)}),
        "cluster": Parameter("a cluster: its name, alias or id"),
        "from": Parameter("the earliest time, 2026-11-22T20:46:24Z", _TIME),
        "until": Parameter("the latest time", _TIME),
        "before": Parameter("`Before` of the page that this one follows"),
    },
)
async def audit(call: ToCall) -> Response:
    """What happened, the newest first: changes, findings, recoveries, elections."""
    kind, hint = call.query("kind"), call.query("cluster")
    if kind and kind not in KINDS:
        raise BadRequestError(f"kind must be one of {', '.join(KINDS)}, not {kind}")
    cluster = call.cluster(hint) if hint else None
    which = HistoryFilter(
        text=call.query("text"),
        since=_time(call.query("from"), "from"),
        until=_time(call.query("until"), "until"),
        servers=cluster.instance_keys if cluster is not None else None,
        cluster_id=cluster.id if cluster is not None else "",
    )
    before = call.query("before")
    _time(before.partition("+")[0], "before")
    which = filter_of(which, kind, before)
    rows = await call.node.store.audit.history(which)
    names = (await call.api.overviews.of(call.node)).names
    return bare(named(history_of(rows, call.topology, names, which)))


def _time(text: str, what: str) -> str:
    try:
        return checked(text.replace(" ", "T").removesuffix("Z") + "Z") if text else ""
    except ValueError as error:
        raise BadRequestError(f"{what}: {error}") from None


@route(reads, "v2/nodes", reply=Bare(nodes.Nodes))
async def all_nodes(call: ToCall) -> Response:
    """The nodes of the setup, how well this one polls the servers, and who acted in the last 7 days."""
    which = filter_of(HistoryFilter(since=shifted(utc_now(), -_WEEK_SECONDS)), "node", "")
    terms = terms_of(await call.node.store.audit.history(which))
    return bare(named(nodes_of(call.node, terms)))
