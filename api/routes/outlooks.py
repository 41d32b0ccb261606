"""Routes that explain recoveries, before and after: what would happen now, and what was decided and done.

Nothing is changed, and no server is queried.
"""

from __future__ import annotations

import asyncio

from starlette.responses import Response

from api.replies import bare
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare, Parameter
from api.routes.routing import reading_router, route
from api.wire.explanations import RecoveryExplanation, explanation_to_wire
from api.wire.rehearsals import ClusterOutlook, Rehearsal, cluster_outlook_to_wire, rehearsal_to_wire
from services.changes.journal.explanation import record_from
from services.host.times import utc_now
from services.model.keys import InstanceKey, host_and_port
from services.recovery.failover.outlook import hindrances, suppose_death
from services.recovery.failover.outlooks import MANY_SERVERS
from services.store.recoveries import RecoveryFilter
from services.views.outcomes import sequel_of
from services.views.overview import holding_of
from services.views.rehearsal import without
from services.views.timeline import timeline_of

__all__ = ["reads"]

reads = reading_router()


@route(reads, "v2/clusters", reply=Bare(list[ClusterOutlook]))
async def clusters(call: ToCall) -> Response:
    """All clusters, each with what would happen if its master died now."""
    holding = await holding_of(call.node)
    supposed = await call.api.outlooks.all_of(call.topology, call.settings)
    found = [cluster_outlook_to_wire(hindrances(one, call.settings, holding)) for one in supposed]
    return bare(found)


@route(
    reads,
    "v2/clusters/:hint/rehearsal",
    reply=Bare(Rehearsal),
    query={"dead": Parameter("host:port of others that are supposed dead too, with commas between them")},
)
async def rehearsal(call: ToCall, hint: str) -> Response:
    """What would happen if the master of a cluster died now: analysis, candidates, steps, loss."""
    cluster = call.cluster(hint)
    topology = without(call.topology, _keys(call, call.query("dead")))
    if len(cluster.instance_keys) <= MANY_SERVERS:
        supposed = suppose_death(cluster, topology, call.settings)
    else:
        supposed = await asyncio.to_thread(suppose_death, cluster, topology, call.settings)
    known = await call.api.overviews.of(call.node)
    outlook = hindrances(supposed, call.settings, known.holding)
    return bare(rehearsal_to_wire(outlook, topology, known.names))


def _keys(call: Call, texts: str) -> list[InstanceKey]:
    found = []
    for text in filter(None, texts.split(",")):
        host, port = host_and_port(text)
        key = call.key(host, port or str(call.settings.DefaultInstancePort))
        if key not in call.topology.instances:
            raise BadRequestError(f"dead: {text} is not known")
        found.append(key)
    return found


@route(reads, "v2/recoveries/:uid", reply=Bare(RecoveryExplanation))
async def recovery(call: ToCall, uid: str) -> Response:
    """What a recovery decided, on what, and how each step went."""
    store = call.node.store
    found = await store.recoveries.page(RecoveryFilter(uid=uid), now=utc_now())
    if not found:
        raise BadRequestError(f"No recovery has the UID {uid}: see audit-recovery")
    try:
        journal = await store.journal.entries(uid)
        explained = record_from(journal)
    except (ValueError, KeyError, TypeError) as error:
        raise BadRequestError(f"The record of {uid} is of another version: {error!r}") from None
    messages = await store.journal.steps(uid)
    names = (await call.api.overviews.of(call.node)).names
    timeline = timeline_of(
        found[0], explained, journal, messages, names, sequel=sequel_of(found[0], call.topology, names)
    )
    return bare(explanation_to_wire(found[0], explained, messages, timeline))
