"""Plans a rebuild: a server leaves its cluster, gets a copy of a donor's data, and joins as a replica."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from services.model.commit_wait import lacks_acknowledgement
from services.model.durability_policy import is_left_alone
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.durability_record import NO_RECORD
from services.model.rejoin_state import why_not_comparable
from services.model.tags import INCOMPLETE_COPY
from services.model.topology.aliases import LOST_IN_RECOVERY, REBUILDING
from services.model.topology.merging import has_lossless_settings
from services.model.versions import Version
from services.planning.compatibility import GtidGap, uses_gtid, why_not_follow
from services.planning.eligibility import rule_order
from services.planning.lost_data import left_ahead
from services.planning.operations.control_subject import step
from services.planning.operations.move_checks import MoveRefusedError, Servers
from services.planning.plan import Plan, Refusal, Step, in_sequence
from services.planning.rejoin.rejoin import RejoinRules, extra_transactions, joining_steps
from services.planning.semi_sync.blocking_check import first_shortage, is_acknowledging
from services.planning.step_kinds import StepKind
from services.planning.step_options import CopyOptions, DelayOptions, ReadOnlyOptions, Threads

__all__ = [
    "ACCEPTS_LOSS",
    "REBUILD",
    "RebuildRequest",
    "is_master_again",
    "plan_rebuild",
    "steps_after_copy",
]

REBUILD = "rebuild"
ACCEPTS_LOSS = "accept-loss"
"""Argument of CHECK_REBUILD and of the request: the operator accepts an incomplete copy."""

_FIRST_WITH_CLONE = (8, 0, 17)
_ANY_PATCH_RELEASE = (8, 0, 37)
_HARMLESS_TIMEOUT_MS = 30_000
"""Semi-sync gives up after its timeout, so a short one only delays a copy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RebuildRequest:
    target: InstanceKey
    master: InstanceKey
    donor: InstanceKey = NO_KEY
    has_hook: bool = False
    is_automatic: bool = False
    accepts_loss: bool = False


def plan_rebuild(request: RebuildRequest, servers: Servers, rules: RejoinRules) -> Plan | Refusal:
    """The plan's successor is the donor."""
    try:
        target, master = servers.server(request.target), servers.server(request.master)
        is_new = _check_target(target, master, servers)
        donor = _donor(request, target, master, servers)
        after = steps_after_copy(target, master, servers, rules, target.sql_delay_seconds)
    except MoveRefusedError as error:
        return Refusal.because(str(error))
    method = CopyOptions(by_hook=request.has_hook)
    before = [
        step(
            target,
            StepKind.CHECK_REBUILD,
            "check that the copy can be made",
            source=donor.key,
            options=replace(method, must_be_empty=is_new, accepts_loss=request.accepts_loss),
        ),
        step(target, StepKind.CLOSE, "set it read-only", options=ReadOnlyOptions(all_accounts=True)),
    ]
    if target.semi_sync_master_enabled:
        before.append(step(target, StepKind.SEMI_SYNC_SOURCE_OFF, "disable source-side semi-sync"))
    if request.is_automatic:
        what = "check that it has no extra transactions beyond those that were saved"
        before.append(step(target, StepKind.CHECK_NO_EXTRA, what, source=master.key))
    before.append(
        step(target, StepKind.FORGET_SOURCE, "remove its replication channel, so that no failover uses it")
    )
    if shortage := first_shortage(in_sequence(before), list(servers)):
        return Refusal.because(str(shortage))
    what = f"replace all its data with that of {donor.key}, by {'RebuildProcesses' if method.by_hook else 'CLONE'}"
    copy = (
        step(target, StepKind.COPY_DATA, what, source=donor.key, options=method),
        step(
            target,
            StepKind.AWAIT_RESTART,
            "wait until mysqld is up again; start it if no supervisor does",
            gtid_set=donor.executed,
        ),
    )
    extra = extra_transactions(target, master)
    return Plan(
        name=REBUILD,
        subject=target.key,
        successor=donor.key,
        steps=in_sequence((*before, *copy, *after)),
        checks=("it is no master, has no replicas, and belongs to no other cluster",),
        notes=(
            f"all data, accounts and binary logs on {target.key} will be deleted",
            *([f"these transactions are on {target.key} but not on the master: {extra}"] if extra else []),
        ),
    )


def steps_after_copy(
    target: Instance, master: Instance, servers: Servers, rules: RejoinRules, delay_seconds: int
) -> Sequence[Step]:
    """Planned again after the copy, because the cluster may have another master. Raises MoveRefusedError."""
    _check_is_leaf(target, master, servers)
    *prepare, join = joining_steps(target, master, servers, rules, may_acknowledge=not delay_seconds)
    forget = step(target, StepKind.FORGET_SOURCE, "remove the replication channel copied from the donor")
    delay = step(
        target,
        StepKind.SET_DELAY,
        "restore its delay",
        options=DelayOptions(delay_seconds),
        threads=Threads.BOTH,
    )
    events = step(
        target,
        StepKind.DISABLE_EVENTS,
        "disable the scheduled events that came with the copy",
        required=False,
    )
    return [*prepare, events, forget, join, *([delay] if delay_seconds else [])]


def is_master_again(master: Instance, members: Sequence[Instance]) -> bool:
    """Return whether a DBA has made a server whose rebuild failed the working master of its cluster.

    Its data is the cluster's data then, unless a member has older transactions that it lacks.
    """
    if master.downtime_reason != REBUILDING or not master.is_last_check_valid or master.read_only:
        return False
    others = [one for one in members if one.key != master.key]
    is_followed = any(
        one.master_key == master.key and one.is_last_check_valid and one.replication_running for one in others
    )
    is_comparable = not any(why_not_comparable(one, master) for one in others)
    has_all = is_comparable and not any(extra_transactions(one, master) for one in others)
    return is_followed and has_all and not left_ahead(master.membership)[0]


def _check_is_leaf(target: Instance, master: Instance, servers: Servers) -> None:
    key = target.key
    if key == master.key or target.is_co_master:
        raise MoveRefusedError(
            f"{key} is a master, so it is not rebuilt; for a new, empty server, name a donor with -d"
        )
    known = [
        one.key for one in servers if key in (one.master_key, *(each.master_key for each in one.channels))
    ]
    if known:
        raise MoveRefusedError(
            f"{key} has replicas ({', '.join(map(str, known))}): forget those that are gone for good, and "
            "rebuild the others first, or move them with "
            f"`orchestray -c relocate-replicas -i {key} -d {master.key}`"
        )
    # The dump thread of a replica that has just been moved can stay for a while.
    members = {one.server_id for one in servers}
    if any(one.server_id not in members for one in target.registered_replicas) and not _is_former(target):
        raise MoveRefusedError(
            f"{key} has replicas outside this cluster: see SHOW REPLICAS there, and relocate them"
        )


def _is_former(target: Instance) -> bool:
    return target.is_downtimed and target.downtime_reason in (LOST_IN_RECOVERY, REBUILDING)


def _check_target(target: Instance, master: Instance, servers: Servers) -> bool:
    """Returns whether it is new to the cluster."""
    _check_is_leaf(target, master, servers)
    key, is_member = target.key, target.cluster_id == master.cluster_id
    if target.is_group_member or target.has_several_sources or (target.is_replica and not is_member):
        raise MoveRefusedError(
            f"{key} belongs to another cluster than {master.key}, and is never rebuilt from this one"
        )
    if reason := why_not_comparable(target, master):
        raise MoveRefusedError(f"a rebuild needs the same kind of GTIDs on both servers: {reason}")
    if reason := why_not_follow(target, master, servers.policy, GtidGap()):
        raise MoveRefusedError(reason)
    return not is_member


def _donor(request: RebuildRequest, target: Instance, master: Instance, servers: Servers) -> Instance:
    if not request.has_hook and (
        target.is_mariadb or Version.parse(target.version).numbers < _FIRST_WITH_CLONE
    ):
        raise MoveRefusedError(
            f"{target.key} runs {target.version}, which has no CLONE: set RebuildProcesses (see "
            "docs/rebuild.md)"
        )
    members = [one for one in servers if one.cluster_name == master.cluster_name and one.key != target.key]
    options = [one for one in members if request.donor in (NO_KEY, one.key)]
    reasons = {
        one.key: _why_not_donor(one, target, master, request) or _why_blocked(one, members) for one in options
    }
    able = [one for one in options if not reasons[one.key]]
    if not able:
        listed = "; ".join(f"{key} {why}" for key, why in reasons.items())
        raise MoveRefusedError(
            f"no donor for {target.key}: {listed or f'{request.donor} is not another member of its cluster'}"
        )
    # Spare the master, the link between data centres, and the best candidate for a failover.
    return min(
        able,
        key=lambda one: (
            one.key == master.key,
            is_left_alone(one),
            one.data_center != target.data_center,
            -rule_order(one),
            one.key,
        ),
    )


def _why_not_donor(donor: Instance, target: Instance, master: Instance, request: RebuildRequest) -> str:
    is_replica = donor.key != master.key
    ours, theirs = (Version.parse(one.version).numbers for one in (target, donor))
    is_compatible = ours == theirs or (ours[:2] == theirs[:2] and min(ours, theirs) >= _ANY_PATCH_RELEASE)
    untag = f"`orchestray -c untag -i {donor.key} --tag {INCOMPLETE_COPY}`"
    checks = (
        (not donor.is_last_check_valid, "is unreachable"),
        (
            not request.has_hook and not is_compatible,
            f"runs {donor.version}, and CLONE needs {target.version}",
        ),
        (donor.downtime_reason == REBUILDING, "is being rebuilt"),
        (donor.has_incomplete_copy, f"has an incomplete copy of the data (once it is complete, run {untag})"),
        (is_replica and not (donor.replication_running and uses_gtid(donor)), "does not replicate by GTID"),
        (is_replica and donor.master_key != master.key and request.donor == NO_KEY, "is an indirect replica"),
        (is_replica and donor.has_replication_filters, "has replication filters"),
        (donor.sql_delay_seconds > 0, "is delayed"),
        (donor.has_several_sources, "has several sources"),
        (is_replica and _has_errant(donor, master), "has errant transactions"),
    )
    return next((reason for applies, reason in checks if applies), "")


def _has_errant(replica: Instance, master: Instance) -> bool:
    if replica.is_mariadb and master.is_mariadb:  # its polls have no errant set
        return bool(extra_transactions(replica, master))
    return bool(replica.gtid_errant)


def _why_blocked(donor: Instance, members: Sequence[Instance]) -> str:
    """A commit that waits for a replica blocks the copy. Under a policy, the rebuild sees to that."""
    acknowledging = sum(is_acknowledging(one) for one in members if one.master_key == donor.key)
    is_short = has_lossless_settings(donor) and acknowledging < max(1, donor.semi_sync_master_wait_count)
    times_out = 0 < donor.semi_sync_master_timeout_ms <= _HARMLESS_TIMEOUT_MS
    is_waiting = lacks_acknowledgement(donor.commit_wait) and not times_out
    will_wait = (is_short and not donor.read_only) or is_waiting
    if not will_wait or donor.durability != NO_RECORD:
        return ""
    return (
        "has too few semi-sync replicas, so its commits would block the copy: run "
        f"`orchestray -c disable-semi-sync-master -i {donor.key}` first"
    )
