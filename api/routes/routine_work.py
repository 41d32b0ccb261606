"""The routes that a rolling restart needs. They change nothing: the client runs the job."""

from __future__ import annotations

import asyncio
from functools import partial

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import BadRequestError, ToCall
from api.routes.descriptions import Bare, Enveloped, Parameter
from api.routes.routing import read_router, route
from api.wire.restart_plans import RollingRestart, restart_plan_to_wire
from services.analysis.families import family_of
from services.changes.patience import patiently
from services.config import settings_for
from services.host.times import utc_now, validate_timestamp
from services.planning.operations.routine_checks import SECOND_POLL_SECONDS, needs_second_poll
from services.routine import draining
from services.routine.restart_plans import master_at, restart_plan

reads = read_router()


@route(
    reads,
    "v2/clusters/:hint/rolling-restart",
    reply=Bare(RollingRestart),
    query={
        "since": Parameter("a time in UTC: the servers that have started since then are done"),
        "start": Parameter("true: also check how the master would start"),
    },
)
async def rolling_restart(call: ToCall, hint: str) -> Response:
    """Poll a cluster, and return the order and the obstacles of a rolling restart, with each state."""
    node = call.node
    try:
        since = call.query("since") and validate_timestamp(call.query("since"))
    except ValueError as error:
        raise BadRequestError(f"since: {error}") from None
    family = family_of(call.topology, call.cluster(hint).master_key)
    master = family.cluster.master_key
    poll = partial(node.poll, master, tuple(server.key for server in family.servers(call.topology)))
    await patiently(poll)
    now = utc_now()
    former_master = await master_at(node, family, since) if since else master
    setup = await node.read_setup(master) if call.flag("start") else None
    plan, cluster, topology = await restart_plan(node, master, since, setup)
    if needs_second_poll(topology.instances[cluster.master_key], (turn.server for turn in plan.turns)):
        await asyncio.sleep(SECOND_POLL_SECONDS)
        await patiently(poll)
        plan, cluster, topology = await restart_plan(node, master, since, setup)
    settings = settings_for(call.settings, cluster.name, cluster.alias)
    reply = restart_plan_to_wire(
        plan,
        cluster,
        topology,
        node.readers,
        now=now,
        former_master=former_master,
        max_lag_seconds=settings.ReasonableReplicationLagSeconds,
    )
    return json_reply(reply)


@route(reads, "await-readers/:host/:port", reply=Enveloped(int))
async def await_readers(call: ToCall, host: str, port: str) -> Response:
    """Wait up to 20 s for the clients of a downtimed server to leave, and return how many still use it."""
    key = call.server(host, port).key
    count = await draining.await_readers(call.node, key)
    return call.ok(f"Active clients on {key}: {count}", count)
