"""Routes that read the history of failure detections and recoveries, and the audit log."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import Call, ToCall
from api.routes.descriptions import Bare, Parameter
from api.routes.routing import read_router, route
from api.wire.json_types import (
    Audit,
    BlockedTopologyRecovery,
    Changelog,
    TopologyRecovery,
    TopologyRecoveryStep,
)
from api.wire.recoveries import (
    audit_to_wire,
    blocked_recovery_to_wire,
    changelog_to_wire,
    detection_to_wire,
    recovery_to_wire,
    step_to_wire,
)
from services.host.times import add_seconds, utc_now
from services.model.keys import InstanceKey
from services.model.records.recoveries import Recovery
from services.store.recoveries import RecoveryFilter
from services.store.rows import PAGE_SIZE
from services.views.active_recoveries import active_recoveries, post_processing

reads = read_router()

_RECOVERIES = Bare(list[TopologyRecovery])
_FILTERS = {
    "unacknowledged": Parameter("true: list only unacknowledged recoveries"),
    "activeOnly": Parameter("true: list only recoveries that are running, or whose post hooks are"),
}

_RECENT_SECONDS = 300.0
_RECENT_PAGES = 10
"""The number of pages searched for recent recoveries. It is enough unless entire sites fail."""


@route(reads, "audit-recovery", "audit-recovery/:page", reply=_RECOVERIES, query=_FILTERS)
async def recoveries(call: ToCall) -> Response:
    """List recoveries, newest first."""
    return await _recovery_page(call, RecoveryFilter(unacknowledged=call.flag("unacknowledged")))


@route(reads, "audit-recovery/id/:number", reply=_RECOVERIES)
async def recovery_by_id(call: ToCall, number: str) -> Response:
    """Return the recovery with this id in a list, which is empty if there is no match."""
    criteria = RecoveryFilter(id=call.number(number, "an id"))
    return await _reply(call, await call.node.store.recoveries.page(criteria, now=utc_now()))


@route(reads, "audit-recovery/uid/:uid", reply=_RECOVERIES)
async def recovery_by_uid(call: ToCall, uid: str) -> Response:
    """Return the recovery with this UID in a list, which is empty if there is no match."""
    return await _reply(call, await call.node.store.recoveries.page(RecoveryFilter(uid=uid), now=utc_now()))


@route(
    reads,
    "audit-recovery/cluster/:cluster_name",
    "audit-recovery/cluster/:cluster_name/:page",
    reply=_RECOVERIES,
    query=_FILTERS,
)
async def recoveries_of_cluster(call: ToCall, cluster_name: str) -> Response:
    """List the recoveries of a cluster, newest first."""
    criteria = RecoveryFilter(cluster_name=cluster_name, unacknowledged=call.flag("unacknowledged"))
    return await _recovery_page(call, criteria)


@route(
    reads,
    "audit-recovery/alias/:alias",
    "audit-recovery/alias/:alias/:page",
    reply=_RECOVERIES,
    query=_FILTERS,
)
async def recoveries_of_alias(call: ToCall, alias: str) -> Response:
    """List the recoveries of the cluster with this alias, newest first."""
    unacknowledged = call.flag("unacknowledged")
    return await _recovery_page(call, RecoveryFilter(cluster_alias=alias, unacknowledged=unacknowledged))


@route(reads, "audit-recovery-steps/:uid", reply=Bare(list[TopologyRecoveryStep]))
async def recovery_steps(call: ToCall, uid: str) -> Response:
    """List the steps of a recovery, oldest first."""
    return json_reply([step_to_wire(step) for step in await call.node.store.journal.steps(uid)])


@route(reads, "audit-failure-detection", "audit-failure-detection/:page", reply=_RECOVERIES)
async def detections(call: ToCall) -> Response:
    """List detected failures, newest first."""
    return await _detections_page(call)


@route(reads, "audit-failure-detection/id/:number", reply=_RECOVERIES)
async def detection_by_id(call: ToCall, number: str) -> Response:
    """Return the failure detection with this id in a list, which is empty if there is no match."""
    return await _detections_page(call, detection_id=call.number(number, "an id"))


@route(
    reads,
    "audit-failure-detection/alias/:alias",
    "audit-failure-detection/alias/:alias/:page",
    reply=_RECOVERIES,
)
async def detections_of_alias(call: ToCall, alias: str) -> Response:
    """List the detected failures of the cluster with this alias, newest first."""
    return await _detections_page(call, cluster_alias=alias)


@route(reads, "all-active-recoveries", reply=_RECOVERIES)
async def all_active_recoveries(call: ToCall) -> Response:
    """List the recoveries that are running, or whose post hooks are."""
    return await _reply(call, await active_recoveries(call.node.store, call.settings, RecoveryFilter()))


@route(reads, "active-cluster-recovery/:cluster_name", reply=_RECOVERIES)
async def active_recoveries_of_cluster(call: ToCall, cluster_name: str) -> Response:
    """List the active recoveries of a cluster, by its name before or after the failover."""
    active = await active_recoveries(call.node.store, call.settings, RecoveryFilter())
    return await _reply(
        call,
        [one for one in active if cluster_name in (one.analysis_entry.cluster_name, str(one.successor_key))],
    )


@route(reads, "recently-active-cluster-recovery/:cluster_name", reply=_RECOVERIES)
async def recent_recoveries_of_cluster(call: ToCall, cluster_name: str) -> Response:
    """List the recoveries of a cluster that ended in the last five minutes."""
    return await _recently_ended(call, RecoveryFilter(cluster_name=cluster_name), lambda recovery: True)


@route(reads, "recently-active-instance-recovery/:host/:port", reply=_RECOVERIES)
async def recent_recoveries_of_successor(call: ToCall, host: str, port: str) -> Response:
    """List the recoveries that promoted this instance and ended in the last five minutes."""
    key = call.key(host, port)
    return await _recently_ended(call, RecoveryFilter(), lambda recovery: recovery.successor_key == key)


@route(reads, "blocked-recoveries", reply=Bare(list[BlockedTopologyRecovery]))
async def blocked(call: ToCall) -> Response:
    """List the recoveries that were blocked by another recovery, newest first."""
    attempts = await call.node.store.recoveries.blocked(utc_now())
    return json_reply([blocked_recovery_to_wire(attempt) for attempt in attempts])


@route(reads, "blocked-recoveries/cluster/:cluster_name", reply=Bare(list[BlockedTopologyRecovery]))
async def blocked_of_cluster(call: ToCall, cluster_name: str) -> Response:
    """List the blocked recoveries of a cluster, newest first."""
    attempts = await call.node.store.recoveries.blocked(utc_now(), cluster_name)
    return json_reply([blocked_recovery_to_wire(attempt) for attempt in attempts])


@route(reads, "audit", "audit/:page", reply=Bare(list[Audit]))
async def audit(call: ToCall) -> Response:
    """List audit log entries, newest first. The list is empty if ``AuditToBackendDB`` is false."""
    return await _audit_page(call, None)


@route(reads, "audit/instance/:host/:port", "audit/instance/:host/:port/:page", reply=Bare(list[Audit]))
async def audit_of_instance(call: ToCall, host: str, port: str) -> Response:
    """List the audit log entries of one instance, newest first."""
    return await _audit_page(call, call.key(host, port))


async def _audit_page(call: Call, key: InstanceKey | None) -> Response:
    if not call.settings.AuditToBackendDB:
        return json_reply([])
    records = await call.node.store.audit.page(page=call.page(call.param("page")), instance=key)
    return json_reply([audit_to_wire(entry) for entry in records])


@route(reads, "replication-analysis-changelog", reply=Bare(list[Changelog]))
async def changelog(call: ToCall) -> Response:
    """List the changes in each server's analysis since this node started."""
    return json_reply([changelog_to_wire(key, lines) for key, lines in call.node.changelog.lines()])


async def _recovery_page(call: Call, criteria: RecoveryFilter) -> Response:
    store, page = call.node.store, call.page(call.param("page"))
    if call.flag("activeOnly"):
        active = await active_recoveries(store, call.settings, criteria)
        return await _reply(call, active[max(page, 0) * PAGE_SIZE :][:PAGE_SIZE])
    return await _reply(call, await store.recoveries.page(criteria, page=page, now=utc_now()))


async def _reply(call: Call, found: Sequence[Recovery]) -> Response:
    pending = await post_processing(call.node.store, found)
    return json_reply([recovery_to_wire(one, is_pending=one.uid in pending) for one in found])


async def _detections_page(
    call: Call, *, detection_id: int | None = None, cluster_alias: str | None = None
) -> Response:
    records = await call.node.store.detections.page(
        page=call.page(call.param("page")),
        now=utc_now(),
        detection_id=detection_id,
        cluster_alias=cluster_alias,
    )
    return json_reply([detection_to_wire(detection) for detection in records])


async def _recently_ended(call: Call, criteria: RecoveryFilter, keep: Callable[[Recovery], bool]) -> Response:
    """Return the recoveries that ended in the last five minutes, regardless of when they started."""
    now = utc_now()
    since, recent = add_seconds(now, -_RECENT_SECONDS), []
    for page in range(_RECENT_PAGES):
        recoveries = await call.node.store.recoveries.page(criteria, page=page, now=now)
        recent += [
            recovery for recovery in recoveries if keep(recovery) and recovery.recovery_end_timestamp >= since
        ]
        if not recoveries:
            break
    return await _reply(call, recent)
