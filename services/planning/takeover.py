"""Plans for a planned takeover: the master lives, and another server takes its place.

All that can be checked or prepared is done while the master takes writes, ``CHECK_TAKEOVER`` last. What is
left for the moment in which no server does is one step, ``SWITCH``: close the old master, wait until the new
one has executed the same, open it. Everything before can be put back; everything after can be repeated.

A forced takeover leaves replicas behind that could not follow, and ends sessions that hold up the closing.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from itertools import count

from services.planning.compatibility import (
    ReplicationPolicy,
    why_not_replicate,
    why_not_replicate_by_gtid,
)
from services.planning.operation import OperationPlan, OperationRefusal
from services.planning.plan import SemiSync, Step, StepKind
from services.topology.instance import Instance, ThreadState
from services.topology.keys import NO_KEY, InstanceKey
from services.topology.semi_sync_names import NEW_NAMES
from services.topology.versions import Version

__all__ = ["ACCEPT_LOSS", "END_TRANSACTIONS", "TakeoverPolicy", "plan_takeover"]

END_TRANSACTIONS = "end-transactions"
"""As the argument of a request and of CHECK_TAKEOVER: end sessions that hold up the closing."""
ACCEPT_LOSS = "accept-loss"
"""A parameter of forced takeovers: what a dead master's recovery would be refused for may be lost."""

_RULES = ("must", "prefer", "neutral", "prefer_not", "must_not")


def _nobody(_key: InstanceKey) -> bool:
    return False


@dataclass(frozen=True, slots=True, kw_only=True)
class TakeoverPolicy:
    """The settings that a takeover depends on."""

    replication: ReplicationPolicy = field(default_factory=ReplicationPolicy)
    ignores: Callable[[InstanceKey], bool] = _nobody
    """Whether ``PromotionIgnoreHostnameFilters`` has a server."""
    queries_account: bool = True
    """There is a ``ReplicationCredentialsQuery``."""
    may_choose: bool = False
    """Without a designated server, choose one of several."""
    forced: bool = False


def plan_takeover(
    master: Instance,
    instances: Sequence[Instance],
    policy: TakeoverPolicy,
    designated: InstanceKey = NO_KEY,
    *,
    name: str = "graceful-master-takeover",
    argument: str = "",
) -> OperationPlan | OperationRefusal:
    """Have a direct replica of ``master`` take its place, or say why that cannot be done.

    ``instances`` are all servers of the cluster, polled just now. ``argument`` is "" or END_TRANSACTIONS.
    """
    replicas = [one for one in instances if one.master_key == master.key and one.key != master.key]
    chosen = _chosen(master, replicas, policy, designated)
    if isinstance(chosen, OperationRefusal):
        return chosen
    siblings = [one for one in replicas if one.key != chosen.key and not one.is_downtimed]
    left = {one.key: why for one in siblings if (why := _why_not_sibling(chosen, one, policy))}
    followers = [one for one in siblings if one.key not in left]
    reason = _why_not_master(master, chosen, policy)
    if left and not policy.forced:
        reason = reason or next(iter(left.values()))
    reason = reason or _why_writes_would_hang(master, chosen, followers)
    if reason:
        return OperationRefusal(reason)
    made = _plan(name, master, chosen, followers, END_TRANSACTIONS if policy.forced else argument)
    return replace(made, notes=tuple(left.values()))


def _chosen(
    master: Instance, replicas: Sequence[Instance], policy: TakeoverPolicy, designated: InstanceKey
) -> Instance | OperationRefusal:
    if not replicas:
        return OperationRefusal(f"{master.key} has no replica that could take its place")
    if designated != NO_KEY:
        found = next((one for one in replicas if one.key == designated), None)
        if found is None:
            return OperationRefusal(f"{designated} is not a direct replica of {master.key}")
        reason = _why_not(master, found, policy)
        return OperationRefusal(f"{designated} {reason}") if reason else found
    if len(replicas) > 1 and not policy.may_choose:
        names = ", ".join(str(one.key) for one in replicas)
        reason = f"{master.key} has {len(replicas)} replicas: name the one to promote ({names})"
        return OperationRefusal(reason)
    reasons = {one.key: _why_not(master, one, policy) for one in replicas}
    fit = [one for one in replicas if not reasons[one.key]]
    if not fit:
        said = "; ".join(f"{key} {reason}" for key, reason in reasons.items())
        return OperationRefusal(f"no replica can take the place of {master.key}: {said}")
    return min(fit, key=lambda one: _preference(master, one, replicas, policy))


def _preference(
    master: Instance, replica: Instance, replicas: Sequence[Instance], policy: TakeoverPolicy
) -> tuple[object, ...]:
    stranded = sum(
        bool(why_not_replicate(other, replica, policy.replication))
        for other in replicas
        if other is not replica and not other.is_downtimed
    )
    return (
        stranded,
        _RULES.index(replica.promotion_rule) if replica.promotion_rule in _RULES else 2,
        replica.data_center != master.data_center,
        replica.physical_environment != master.physical_environment,
        Version.parse(replica.version).numbers,
        replica.replication_lag_seconds or 0,
        replica.key,
    )


def _why_not(master: Instance, replica: Instance, policy: TakeoverPolicy) -> str:
    """Why this replica cannot take the master's place; "" if it can."""
    checks = (
        (replica.promotion_rule == "must_not", "has the promotion rule must_not"),
        (policy.ignores(replica.key), "matches PromotionIgnoreHostnameFilters"),
        (replica.is_downtimed, "is downtimed"),
        (not replica.is_last_check_valid, f"does not answer: {replica.last_check_error or 'not polled yet'}"),
        (replica.has_several_sources, "replicates from several sources: those would go on writing to it"),
        (replica.has_replication_filters, "has replication filters"),
        (replica.sql_delay_seconds > 0, f"is delayed by {replica.sql_delay_seconds} s"),
        (not replica.log_bin_enabled, "has no binary log"),
        (not replica.log_replica_updates_enabled, "does not log what it replicates (log_replica_updates)"),
        (not replica.read_only, "is writable: make it read-only first"),
        (replica.receiver_state is not ThreadState.RUNNING, _stopped(replica)),
        (replica.applier_state is not ThreadState.RUNNING, _stopped(replica)),
    )
    reason = next((text for holds, text in checks if holds), "")
    return reason or _why_lags(replica, policy) or _why_errant(master, replica)


def _stopped(replica: Instance) -> str:
    why = replica.last_io_error or replica.last_sql_error
    return f"does not replicate: {why}" if why else "does not replicate: start its replication first"


def _why_lags(replica: Instance, policy: TakeoverPolicy) -> str:
    lag, most = replica.replication_lag_seconds, policy.replication.reasonable_maintenance_lag_seconds
    if lag is None:
        return "does not tell its replication lag"
    return (
        f"lags by {lag} s, more than ReasonableMaintenanceReplicationLagSeconds ({most} s)"
        if lag > most
        else ""
    )


def _why_errant(master: Instance, replica: Instance) -> str:
    if replica.gtid_errant:
        return (
            f"has transactions of its own, which all others would get: {replica.gtid_errant} "
            "(gtid-errant-inject-empty, or rebuild it)"
        )
    if _by_gtid(replica) and not master.is_mariadb and master.is_replica:
        return why_not_replicate_by_gtid(master, replica)
    return ""


def _by_gtid(replica: Instance) -> bool:
    return replica.using_mariadb_gtid or (replica.using_oracle_gtid and replica.gtid_mode == "ON")


def _why_not_master(master: Instance, chosen: Instance, policy: TakeoverPolicy) -> str:
    if not master.is_last_check_valid:
        return f"{master.key} does not answer: a dead master is replaced by recover"
    if master.read_only:
        return f"{master.key} is read-only: it is not taking writes that could be handed over"
    if master.is_replica and master.master_key != chosen.key:
        return (
            f"{master.key} replicates from {master.master_key}: of co-masters, only the other one can take "
            "over"
        )
    if master.is_mariadb and not policy.queries_account:
        return (
            f"{master.key} could not replicate from its successor, because MariaDB keeps the account for "
            "that in no table: set ReplicationCredentialsQuery"
        )
    return ""


def _why_not_sibling(chosen: Instance, sibling: Instance, policy: TakeoverPolicy) -> str:
    reason = why_not_replicate(sibling, chosen, policy.replication)
    if not reason and not sibling.is_last_check_valid:
        reason = f"it does not answer: {sibling.last_check_error}"
    if not reason:
        return ""
    return (
        f"{sibling.key} could not follow {chosen.key}: {reason}; downtime it to leave it behind "
        f"(`orchestray -c begin-downtime -i {sibling.key} -R REASON`)"
    )


def _needed(master: Instance, chosen: Instance, siblings: Sequence[Instance]) -> list[Instance]:
    """Those whose acknowledgements the master awaits until the switch, beside those of the new one."""
    if not master.semi_sync_master_enabled:
        return []
    able = [one for one in siblings if one.semi_sync_replica_enabled and _by_gtid(one) and _by_gtid(chosen)]
    return able[: max(0, master.semi_sync_master_wait_count - 1)]


def _why_writes_would_hang(master: Instance, chosen: Instance, siblings: Sequence[Instance]) -> str:
    """Without GTID replicas can be moved only before the switch, while the master still waits for them."""
    wanted = master.semi_sync_master_wait_count - 1
    acknowledging = sum(one.semi_sync_replica_enabled for one in siblings)
    if not master.semi_sync_master_enabled or not len(_needed(master, chosen, siblings)) < wanted:
        return ""
    if acknowledging < wanted:  # it hangs already, or never waits
        return ""
    return (
        f"{master.key} waits for {wanted + 1} acknowledgements, and without GTID its other replicas have to "
        f"leave it before writes stop: set {NEW_NAMES.wait_count} to 1 there until the takeover is done"
    )


def _plan(
    name: str, master: Instance, chosen: Instance, siblings: Sequence[Instance], argument: str
) -> OperationPlan:
    numbers, stages, made = count(1), count(1), list[Step]()

    def add(stage: int, kind: StepKind, instance: InstanceKey, what: str, **more: object) -> None:
        made.append(
            Step(number=next(numbers), stage=stage, kind=kind, instance=instance, what=what, **more)  # type: ignore[arg-type]
        )

    semi_sync, by_position = _semi_sync(master), not _by_gtid(chosen)
    source = {"source": chosen.key, "source_name": chosen.unresolved_hostname}
    follow = {"semi_sync_replica": semi_sync is not None, "by_position": by_position, **source}
    needed = _needed(master, chosen, siblings)
    stage = next(stages)
    for sibling in siblings:
        if by_position or not _by_gtid(sibling):
            # Both stop for a moment: so one after another, and before the new master is one.
            add(stage, StepKind.MOVE_BELOW, sibling.key, f"replicate from {chosen.key}", **source)
            stage = next(stages)
        elif sibling not in needed:
            add(stage, StepKind.MOVE, sibling.key, f"replicate from {chosen.key}", **source)
    # Both replicate from each other until the switch: so it is known to work before writes stop, and the new
    # master has an acknowledging replica from the first moment. MariaDB could not do that by GTID.
    follows_before = by_position or not master.is_mariadb
    if follows_before and not master.is_replica:
        what = f"replicate from {chosen.key}, with the account that this one uses"
        add(stage, StepKind.FOLLOW, master.key, what, undo=f"forget {chosen.key} as its source", **follow)
    what = f"see that it has what {master.key} has, and that no client holds up the closing of {master.key}"
    both = {"source": master.key, "by_position": by_position}
    add(next(stages), StepKind.CHECK_TAKEOVER, chosen.key, what, argument=argument, **both)
    what = f"close {master.key}, wait until all that it has is executed here, open this one"
    undo = f"open {master.key} again"
    add(next(stages), StepKind.SWITCH, chosen.key, what, semi_sync=semi_sync, undo=undo, **both)
    off = StepKind.SEMI_SYNC_SOURCE_OFF, master.key, "wait for no acknowledgements any more"
    stage = next(stages)
    for sibling in needed:
        what = f"replicate from {chosen.key}; until now the old master needed it"
        add(stage, StepKind.MOVE, sibling.key, what, required=False, **source)
    if not follows_before and not master.is_replica:
        add(stage, *off, required=False)
        what = f"replicate from {chosen.key}, with the account that this one used"
        add(next(stages), StepKind.FOLLOW, master.key, what, required=False, **follow)
        stage = next(stages)
    if follows_before or master.is_replica:
        # Together with the next step: MySQL's thread for acknowledgements, which has to end, sleeps for a
        # second if no replica sends something or disconnects.
        add(stage, *off, required=False)
    if not master.is_replica:  # else they are co-masters, and stay so
        add(stage, StepKind.FORGET_SOURCE, chosen.key, f"forget {master.key} as its source", required=False)
    add(next(stages), StepKind.VERIFY, chosen.key, "see that it is writable")
    return OperationPlan(name=name, subject=master.key, successor=chosen.key, steps=tuple(made))


def _semi_sync(master: Instance) -> SemiSync | None:
    if not master.semi_sync_master_enabled:
        return None
    return SemiSync(
        wait_point=master.semi_sync_master_wait_point,
        wait_count=master.semi_sync_master_wait_count,
        timeout_ms=master.semi_sync_master_timeout_ms,
        wait_no_replica=master.semi_sync_master_wait_no_replica,
    )
