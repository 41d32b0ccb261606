"""Routes for replication analysis, manual recoveries, and enabling or disabling automatic recoveries."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from starlette.responses import Response

from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Enveloped, Parameter, list_of
from api.routes.routing import change_router, read_router, route
from api.wire.analyses import ANALYSIS_TYPE, analysis_to_wire
from api.wire.codecs import key_to_wire
from api.wire.instances import INSTANCE_TYPE
from api.wire.json_types import Filters, Key
from services.analysis import ReplicationAnalysis
from services.analysis.families import Family, families_of
from services.changes.journal.reply_warning import read_warning
from services.host.times import add_seconds, utc_now
from services.model.advice import Command, commands_of
from services.model.keys import InstanceKey
from services.model.records.recoveries import Recovery
from services.model.request_errors import RefusedError, UnknownInstanceError
from services.model.topology.tree import Cluster
from services.node.verdicts import remedy_checker
from services.registrations.durations import parse_duration_seconds
from services.registrations.recovery_switches import SwitchRecoveriesOff, SwitchRecoveriesOn
from services.store.errors import StoreError
from services.store.recoveries import RecoveryFilter

reads = read_router()
changes = change_router()

_SKIP = {"skipProcesses": Parameter("true: do not run hooks")}
_COMMENT = {"comment": Parameter("reason for the acknowledgement; must not be blank")}

_DISABLE_PARAMS = {
    "owner": Parameter("person or program responsible; defaults to the caller"),
    "reason": Parameter("reason for disabling recoveries"),
    "duration": Parameter("duration, such as 30m, 2h or 1d; by default, until recoveries are enabled again"),
}

_RETRY_WINDOW_SECONDS = 60.0
"""A recovery request that is repeated within this time returns the result of the first request."""


@route(reads, "replication-analysis", reply=Enveloped(list_of(ANALYSIS_TYPE)))
async def replication_analysis(call: ToCall) -> Response:
    """Return the replication analysis of all servers, with their problems and replication state."""
    return call.cached_ok(
        "replication-analysis",
        "Analysis",
        lambda: _serialize_analysis(call, call.node.analysis),
    )


@route(reads, "replication-analysis/:cluster_name", reply=Enveloped(list_of(ANALYSIS_TYPE)))
async def replication_analysis_of_cluster(call: ToCall, cluster_name: str) -> Response:
    """Return the replication analysis of the servers in one cluster."""
    names = {cluster_name}
    names.update(cluster.name for cluster in call.topology.clusters if cluster.alias == cluster_name)
    return _analysis_reply(
        call, f" for {cluster_name}", lambda row: row.cluster_details.cluster_name in names
    )


@route(reads, "replication-analysis/instance/:host/:port", reply=Enveloped(list_of(ANALYSIS_TYPE)))
async def replication_analysis_of_instance(call: ToCall, host: str, port: str) -> Response:
    """Return the replication analysis of one instance."""
    key = call.key(host, port)
    return _analysis_reply(call, f" for {key}", lambda entry: entry.analyzed_instance_key == key)


def _serialize_analysis(call: Call, entries: Sequence[ReplicationAnalysis]) -> list[dict[str, Any]]:
    known = families_of(call.topology) if entries else ()
    families = {key: family for family in known for tree in family.trees for key in tree.instance_keys}
    return [_serialize_entry(call, entry, families.get(entry.analyzed_instance_key)) for entry in entries]


def _serialize_entry(call: Call, entry: ReplicationAnalysis, family: Family | None) -> dict[str, Any]:
    # A failed server's commands are not checked: in a mass failure, that would plan hundreds of failovers.
    if family is not None and entry.last_check_valid and any(map(commands_of, entry.reasons)):
        check = remedy_checker(family, call.topology, call.settings).check
        entry = replace(entry, reasons=tuple(map(check, entry.reasons)), description=check(entry.description))
    return analysis_to_wire(entry, time.time(), call.topology.instances.get(entry.analyzed_instance_key))


def _analysis_reply(call: Call, suffix: str, matches: Callable[[ReplicationAnalysis], bool]) -> Response:
    entries = _serialize_analysis(call, list(filter(matches, call.node.analysis)))
    return call.ok(f"Analysis{suffix}", entries)


@route(changes, "recover/:host/:port", reply=Enveloped(Key), query=_SKIP)
async def recover(call: ToCall) -> Response:
    """Recover from the failure of an instance, and return the promoted server."""
    return await _recover(call, skip_hooks=call.flag("skipProcesses"))


@route(changes, "recover/:host/:port/:candidate_host/:candidate_port", reply=Enveloped(Key), query=_SKIP)
async def recover_to(call: ToCall) -> Response:
    """Recover from the failure of an instance by promoting the given replica."""
    return await _recover(call, skip_hooks=call.flag("skipProcesses"))


@route(changes, "recover-lite/:host/:port", reply=Enveloped(Key))
async def recover_lite(call: ToCall) -> Response:
    """Recover from the failure of an instance without running hooks."""
    return await _recover(call, skip_hooks=True)


@route(changes, "recover-lite/:host/:port/:candidate_host/:candidate_port", reply=Enveloped(Key))
async def recover_lite_to(call: ToCall) -> Response:
    """Recover from the failure of an instance by promoting the given replica, without running hooks."""
    return await _recover(call, skip_hooks=True)


@route(changes, "make-master/:host/:port", reply=Enveloped(INSTANCE_TYPE))
async def make_master(call: ToCall, host: str, port: str) -> Response:
    """Promote the given replica to replace its failed master."""
    key = call.key(host, port)
    replica = call.topology.instances.get(key)
    if replica is None or not replica.is_replica:
        raise BadRequestError(f"instance is not a replica: {key}")
    await call.node.recover(replica.master_key, candidate=key, skip_hooks=False, caller=call.owner)
    promoted = call.node.topology.instances.get(key, replica)
    return call.ok(
        f"Instance {key} now made master{await _warning_suffix(call, replica.master_key)}",
        call.wire(promoted),
    )


async def _recover(call: Call, *, skip_hooks: bool) -> Response:
    candidate = call.optional_key("candidate")
    key = call.key(call.param("host"), call.param("port"))
    try:
        promoted = await call.node.recover(key, candidate=candidate, skip_hooks=skip_hooks, caller=call.owner)
    except UnknownInstanceError as error:
        return call.error(f"Recovery not attempted: {error}", key_to_wire(key))
    except RefusedError:
        # orchestrator-client sends every recovery request twice, and a caller may have missed the first
        # response. The second request finds nothing to recover, which counts as success.
        done = await _find_recent_recovery(call, key)
        if done is None or candidate not in (None, done.successor_key):
            raise
        message = f"Recovery executed on {key} already, at {done.recovery_end_timestamp}"
        return call.ok(message + await _warning_suffix(call, key), key_to_wire(done.successor_key))
    return call.ok(f"Recovery executed on {key}{await _warning_suffix(call, key)}", key_to_wire(promoted))


async def _warning_suffix(call: Call, failed: InstanceKey) -> str:
    """Return the warning of the server's latest recovery, in the form that the client prints."""
    with suppress(StoreError):  # the recovery itself has succeeded
        recoveries = await call.node.store.recoveries.page(RecoveryFilter(instance=failed), now=utc_now())
        done = next((entry for entry in recoveries if entry.successor_key.is_server_address), None)
        if done is not None and (warning := await read_warning(call.node.store, done.uid)):
            return f"; warning: {warning}"
    return ""


async def _find_recent_recovery(call: Call, key: InstanceKey) -> Recovery | None:
    now = utc_now()
    recoveries = await call.node.store.recoveries.page(RecoveryFilter(instance=key), now=now)
    newest = recoveries[0] if recoveries else None
    if newest is None or not newest.is_successful:
        return None
    return newest if newest.recovery_end_timestamp >= add_seconds(now, -_RETRY_WINDOW_SECONDS) else None


# acknowledgements


@route(changes, "ack-recovery/cluster/:hint", reply=Enveloped(str), query=_COMMENT)
async def acknowledge_cluster(call: ToCall, hint: str) -> Response:
    """Acknowledge the recoveries of a cluster, which unblocks further recoveries."""
    return await _acknowledge_cluster(call, call.cluster(hint))


@route(changes, "ack-recovery/cluster/alias/:alias", reply=Enveloped(str), query=_COMMENT)
async def acknowledge_cluster_by_alias(call: ToCall, alias: str) -> Response:
    """Acknowledge the recoveries of the cluster with this alias."""
    return await _acknowledge_cluster(call, call.cluster_by_alias(alias))


@route(changes, "ack-recovery/instance/:host/:port", reply=Enveloped(Key), query=_COMMENT)
async def acknowledge_instance(call: ToCall, host: str, port: str) -> Response:
    """Acknowledge the recoveries of an instance."""
    key = call.key(host, port)
    count = await _acknowledge(call, RecoveryFilter(instance=key))
    return call.ok(f"Acknowledged {count} recoveries on {key}", key_to_wire(key))


@route(changes, "ack-recovery/:recovery_id", reply=Enveloped(str), query=_COMMENT)
async def acknowledge_id(call: ToCall, recovery_id: str) -> Response:
    """Acknowledge a recovery by id. An unknown id is not an error."""
    count = await _acknowledge(call, RecoveryFilter(id=call.number(recovery_id, "a recovery id")))
    return call.ok(f"Acknowledged {count} recoveries", recovery_id)


@route(changes, "ack-recovery/uid/:uid", reply=Enveloped(str), query=_COMMENT)
async def acknowledge_uid(call: ToCall, uid: str) -> Response:
    """Acknowledge a recovery by UID. An unknown UID is not an error."""
    count = await _acknowledge(call, RecoveryFilter(uid=uid))
    return call.ok(f"Acknowledged {count} recoveries", uid)


@route(changes, "ack-all-recoveries", reply=Enveloped(str), query=_COMMENT)
async def acknowledge_all(call: ToCall) -> Response:
    """Acknowledge all recoveries."""
    count = await _acknowledge(call, RecoveryFilter())
    return call.ok(f"Acknowledged {count} recoveries", _required_comment(call))


async def _acknowledge_cluster(call: Call, cluster: Cluster) -> Response:
    """Acknowledge a cluster's recoveries by its id if it has one, because each failover changes its name."""
    scope = RecoveryFilter(cluster_id=cluster.id) if cluster.id else RecoveryFilter(cluster_name=cluster.name)
    count = await _acknowledge(call, scope)
    return call.ok(f"Acknowledged {count} recoveries of cluster {cluster.name}", cluster.name)


async def _acknowledge(call: Call, criteria: RecoveryFilter) -> int:
    return await call.node.acknowledge(criteria, comment=_required_comment(call), owner=call.owner)


def _required_comment(call: Call) -> str:
    comment = call.query("comment").strip()
    if not comment:
        raise BadRequestError("No acknowledge comment given")
    return comment


# former masters


@route(changes, "end-deposal/:host/:port", reply=Enveloped(Key))
async def end_deposal(call: ToCall, host: str, port: str) -> Response:
    """Stop keeping a former master read-only. orchestrator has no such route."""
    key = call.key(host, port)
    await call.node.end_deposal(key, owner=call.owner)
    return call.ok(f"{key} is no longer deposed", key_to_wire(key))


@route(changes, "test-replication-login/:host/:port", reply=Enveloped(Key))
async def test_replication_login(call: ToCall, host: str, port: str) -> Response:
    """Test now whether the cluster's next master would accept its replicas, even after a refusal."""
    result = await call.node.test_replication_login(call.server(host, port).key)
    if result.failure:
        return call.error(f"{result.failure}: {result.fix}")
    message = "; ".join(result.untested) or f"the replicas of {result.master} could log in to its successor"
    return call.ok(message, key_to_wire(result.master))


@route(changes, "follow-promotion/:host/:port/:new_host/:new_port", reply=Enveloped(Key))
async def follow_promotion(call: ToCall, host: str, port: str, new_host: str, new_port: str) -> Response:
    """Record a manual promotion and depose the old master. orchestrator has no such route."""
    old, new = call.key(host, port), call.key(new_host, new_port)
    await call.node.follow_promotion(old, new)
    message, master = f"{new} has replaced {old} as the master", call.node.topology.instances.get(new)
    if master is not None and master.read_only:
        message += f"; warning: {new} is read-only; to enable writes, run {Command('set-writeable', new)}"
    return call.ok(message, key_to_wire(new))


# enabling and disabling automatic recoveries


@route(reads, "automated-recovery-filters", reply=Enveloped(Filters))
async def automated_recovery_filters(call: ToCall) -> Response:
    """Return the filters that select which clusters are recovered automatically."""
    names = (
        "RecoverMasterClusterFilters",
        "RecoverIntermediateMasterClusterFilters",
        "RecoveryIgnoreHostnameFilters",
    )
    details = {name: list(getattr(call.settings, name)) for name in names}
    return call.ok("Automated recovery configuration details", details)


@route(reads, "check-global-recoveries", reply=Enveloped(str))
async def check_global_recoveries(call: ToCall) -> Response:
    """Report whether automatic recoveries are enabled globally."""
    state = "enabled" if call.node.global_recoveries_enabled else "disabled"
    return call.ok(f"Global recoveries are {state}", state)


@route(changes, "enable-global-recoveries", reply=Enveloped(str))
async def enable_global_recoveries(call: ToCall) -> Response:
    """Enable automatic recoveries globally."""
    await call.node.register(SwitchRecoveriesOn(by=call.by))
    return call.ok("Enabled global recoveries", "enabled")


@route(changes, "disable-global-recoveries", reply=Enveloped(str), query=_DISABLE_PARAMS)
async def disable_global_recoveries(call: ToCall) -> Response:
    """Disable automatic recoveries globally."""
    await call.node.register(_disable_request(call))
    return call.ok("Disabled global recoveries", "disabled")


@route(changes, "enable-recoveries/:hint", reply=Enveloped(str))
async def enable_recoveries(call: ToCall, hint: str) -> Response:
    """Re-enable automatic recoveries for a cluster. orchestrator has no such route."""
    cluster = _registered_cluster(call, hint)
    request = SwitchRecoveriesOn(cluster_id=cluster.id, cluster=cluster.name, by=call.by)
    was_off = await call.node.register(request)
    if not was_off and (former := await _paused_former_cluster(call, cluster.master_key)):
        raise RefusedError(
            f"{cluster.master_key} has left cluster {former.name}, whose recoveries are still disabled: "
            f"enable them with {Command('enable-recoveries', former.master_key)}"
        )
    text = "Enabled recoveries" if was_off else "Recoveries were already enabled"
    return call.ok(f"{text} for cluster {cluster.name}", cluster.name)


@route(changes, "disable-recoveries/:hint", reply=Enveloped(str), query=_DISABLE_PARAMS)
async def disable_recoveries(call: ToCall, hint: str) -> Response:
    """Disable automatic recoveries for a cluster, even across master changes. Not in orchestrator."""
    cluster = _registered_cluster(call, hint)
    await call.node.register(replace(_disable_request(call), cluster_id=cluster.id, cluster=cluster.name))
    return call.ok(f"Disabled recoveries for cluster {cluster.name}", cluster.name)


async def _paused_former_cluster(call: Call, key: InstanceKey) -> Cluster | None:
    """Return the cluster that the server was a member of until recently, if its recoveries are disabled."""
    paused = {switch.cluster_id for switch in await call.node.store.registrations.recoveries_off(utc_now())}
    for cluster in call.topology.clusters:
        master = call.topology.instances.get(cluster.master_key) if cluster.id in paused - {""} else None
        member = master.cluster_record.member(key) if master is not None else None
        if member is not None and not member.has_left and key not in cluster.instance_keys:
            return cluster
    return None


def _registered_cluster(call: Call, hint: str) -> Cluster:
    cluster = call.cluster(hint)
    if not cluster.id:
        raise BadRequestError(f"Cluster {cluster.name} is not registered yet: try again in a few seconds")
    return cluster


def _disable_request(call: Call) -> SwitchRecoveriesOff:
    """Build a request to disable recoveries from the owner, reason and duration query parameters."""
    duration = call.query("duration")
    seconds = parse_duration_seconds(duration) if duration else 0
    owner = call.query("owner") or call.owner
    return SwitchRecoveriesOff(owner=owner, reason=call.query("reason"), seconds=seconds)
