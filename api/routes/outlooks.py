"""Routes that predict the outcome of a failover, show the cluster record and explain past recoveries.

They change nothing and do not query any MySQL server.
"""

from __future__ import annotations

import asyncio

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare, Parameter
from api.routes.routing import read_router, route
from api.wire.cluster_records import RecordedCluster, record_to_wire
from api.wire.explanations import RecoveryExplanation, explanation_to_wire
from api.wire.rehearsals import ClusterOutlook, Rehearsal, cluster_outlook_to_wire, rehearsal_to_wire
from services.analysis.families import families_of
from services.changes.journal.explanation import read_explanation
from services.host.times import utc_now
from services.model.keys import InstanceKey, host_and_port
from services.recovery.failover.outlook import build_outlook, simulate_master_failure
from services.recovery.failover.outlooks import MANY_SERVERS
from services.store.recoveries import RecoveryFilter
from services.views.cluster_records import view_record
from services.views.overview import read_recovery_blockers
from services.views.recoveries import load_aftermath
from services.views.rehearsal import with_failed_servers
from services.views.timeline import build_timeline

reads = read_router()

_LAST = "last"


@route(reads, "v2/clusters", reply=Bare(list[ClusterOutlook]))
async def clusters(call: ToCall) -> Response:
    """List all clusters, each with the predicted outcome if its master died now."""
    holding = await read_recovery_blockers(call.node)
    cases = await call.api.outlooks.predict_all(call.topology, call.settings)
    names = {family.cluster.name for family in families_of(call.topology)}
    outlooks = (build_outlook(case, call.settings, holding) for case in cases if case.cluster.name in names)
    return json_reply(list(map(cluster_outlook_to_wire, outlooks)))


@route(
    reads,
    "v2/clusters/:hint/rehearsal",
    reply=Bare(Rehearsal),
    query={"dead": Parameter("comma-separated host:port of other servers to treat as dead")},
)
async def rehearsal(call: ToCall, hint: str) -> Response:
    """Simulate the failure of a cluster's master, and return the analysis, candidates, steps and loss."""
    cluster = call.cluster(hint)
    topology = with_failed_servers(call.topology, _parse_dead_keys(call, call.query("dead")))
    if len(cluster.instance_keys) <= MANY_SERVERS:
        scenario = simulate_master_failure(cluster, topology, call.settings)
    else:
        scenario = await asyncio.to_thread(simulate_master_failure, cluster, topology, call.settings)
    overview = await call.api.overviews.of(call.node)
    outlook = build_outlook(scenario, call.settings, overview.holding)
    return json_reply(rehearsal_to_wire(outlook, topology, overview.names))


def _parse_dead_keys(call: Call, texts: str) -> list[InstanceKey]:
    keys = []
    for text in filter(None, texts.split(",")):
        host, port = host_and_port(text)
        key = call.key(host, port or str(call.settings.DefaultInstancePort))
        if key not in call.topology.instances:
            raise BadRequestError(f"dead: {text} is not a known instance")
        keys.append(key)
    return keys


@route(reads, "v2/clusters/:hint/record", reply=Bare(RecordedCluster))
async def record(call: ToCall, hint: str) -> Response:
    """Show a cluster's record: its master, the state of each member, and what differs from it now."""
    names = (await call.api.overviews.of(call.node)).names
    return json_reply(record_to_wire(view_record(call.cluster(hint), call.topology), names))


@route(reads, "v2/recoveries/:uid", reply=Bare(RecoveryExplanation))
async def recovery(call: ToCall, uid: str) -> Response:
    """Explain a recovery, or the `last` one: its decisions, their evidence, and the result of each step."""
    store = call.node.store
    which = RecoveryFilter() if uid == _LAST else RecoveryFilter(uid=await call.whole_uid(uid))
    matches = await store.recoveries.page(which, now=utc_now())
    if not matches:
        unknown = f"No recovery has the UID {uid}: see audit-recovery"
        raise BadRequestError("No recovery is on record" if uid == _LAST else unknown)
    uid = matches[0].uid
    try:
        journal = await store.journal.entries(uid)
        explained = read_explanation(journal)
    except (ValueError, KeyError, TypeError) as error:
        raise BadRequestError(f"The record of {uid} was written by another version: {error!r}") from None
    messages = await store.journal.steps(uid)
    names = (await call.api.overviews.of(call.node)).names
    timeline = build_timeline(
        matches[0],
        explained,
        journal,
        messages,
        names,
        sequel=await load_aftermath(store, matches[0], call.topology, names),
    )
    return json_reply(explanation_to_wire(matches[0], explained, messages, timeline))
