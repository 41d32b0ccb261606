"""Read-only routes for replication checks: compatibility, errant transactions and restart statements."""

from __future__ import annotations

from starlette.responses import Response

from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Enveloped, Parameter
from api.routes.routing import change_router, read_router, route
from api.wire.codecs import key_to_wire
from api.wire.json_types import Key
from services.model.instance import Instance, ThreadState
from services.mysql.dialect import dialect_for
from services.planning.compatibility import (
    ReplicationPolicy,
    why_cannot_auto_position,
    why_settings_incompatible,
)

reads = read_router()
here = change_router(here=True, audits=False)


@route(reads, "can-replicate-from/:host/:port/:below_host/:below_port", reply=Enveloped(Key))
async def can_replicate_from(call: ToCall) -> Response:
    """Check whether an instance can replicate from another. Returns ``true``, or an error with the reason."""
    _, source = _check_pair(call)
    return call.ok("true", key_to_wire(source.key))


@route(reads, "can-replicate-from-gtid/:host/:port/:below_host/:below_port", reply=Enveloped(Key))
async def can_replicate_from_by_gtid(call: ToCall) -> Response:
    """Check whether an instance can replicate from another using GTID. The message is ``true`` or ``false``.

    Returns an error if the instance is a master or the two servers are incompatible.
    """
    replica, source = _check_pair(call)
    if not replica.is_replica:  # as in orchestrator: a master does not use GTID to replicate
        raise BadRequestError(f"Instances {replica.key}, {source.key} not GTID compatible or not using GTID")
    return call.ok("false" if why_cannot_auto_position(replica, source) else "true", key_to_wire(source.key))


def _check_pair(call: Call) -> tuple[Instance, Instance]:
    """Return the replica and source. Raises BadRequestError if either is unknown or they are incompatible."""
    replica = call.server(call.param("host"), call.param("port"))
    source = call.server(call.param("below_host"), call.param("below_port"))
    settings = call.settings
    policy = ReplicationPolicy(
        verify_filters=settings.VerifyReplicationFilters,
        lower_version_allowed=settings.LowerReplicaVersionAllowed,
        reasonable_maintenance_lag_seconds=settings.ReasonableMaintenanceReplicationLagSeconds,
    )
    reason = why_settings_incompatible(replica, source, policy)
    if reason:
        raise BadRequestError(reason)
    return replica, source


@route(reads, "locate-gtid-errant/:host/:port", reply=Enveloped(list[str]))
async def locate_errant(call: ToCall, host: str, port: str) -> Response:
    """Query an instance for the names of the binary logs that contain its errant transactions."""
    key = call.server(host, port).key
    return call.ok("located errant GTID", list(await call.node.locate_errant(key)))


@route(
    here,
    "restart-replica-statements/:host/:port",
    "restart-slave-statements/:host/:port",
    reply=Enveloped(list[str]),
    query={"q": Parameter("statement to run while replication is stopped")},
)
async def restart_statements(call: ToCall, host: str, port: str) -> Response:
    """Return the statements that stop the running replication threads, run ``q``, and restart the threads.

    The statements are not executed.
    """
    instance = call.server(host, port)
    if not instance.is_replica:
        raise BadRequestError(f"instance is not a replica: {instance.key}")
    dialect, stop, start = dialect_for(instance.version), [], []
    if instance.needs_channel_name:
        try:
            dialect = dialect.with_channel_name(instance.channel_name)
        except ValueError as error:
            raise BadRequestError(f"{instance.key}: {error}") from None
    if instance.receiver_state is ThreadState.RUNNING:
        stop.append(dialect.stop_receiver)
        start.append(dialect.start_receiver)
    if instance.applier_state is ThreadState.RUNNING:
        stop.append(dialect.stop_applier)
        start.insert(0, dialect.start_applier)
    statement = call.query("q").strip().rstrip(";").rstrip()
    statements = [*stop, *([statement] if statement else []), *start]
    return call.ok(f"statements for: {instance.key}", [f"{sql};" for sql in statements])
