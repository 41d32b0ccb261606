"""Findings about semi-sync: unsafe settings, blocked commits, and an unmet durability policy."""

from __future__ import annotations

from collections.abc import Sequence

from services.analysis.facts import Facts
from services.model.advice import NO_ADVICE, Advice, Command, Prose, joined, merged
from services.model.binlog_gap import updates_variable
from services.model.durability_policy import (
    DurabilityPolicy,
    is_excluded_from_automation,
    is_remote,
    is_unprotected,
    why_cannot_acknowledge,
)
from services.model.filters import filter_removal_advice
from services.model.holdings import relay_log_caution
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.lossless import too_few_acks_warning, unsafe_settings
from services.model.plurals import pluralize
from services.model.receiver_restarts import lacks_stored_login, unstored_login_advice
from services.model.rejoin_state import has_unreadable_relay_log
from services.model.topology.merging import has_lossless_settings
from services.planning.semi_sync.blocking_check import is_acknowledging
from services.planning.semi_sync.commit_holders import clients_of
from services.planning.semi_sync.cut_off_master import count_possible_acknowledgers, is_cut_off

_DEFAULT_TIMEOUT_MS = 10_000

REPAIR_A_REPLICA = "start, fix or rebuild a replica"
"""The verdict replaces it with a replica's own remedy, if there is one."""
POLICY_PENDING = Advice(
    "",
    "the policy is applied once a replica has caught up, unless it is paused by a downtime, by "
    "maintenance, or because recoveries are disabled",
)


def semi_sync_gap(facts: Facts) -> Advice:
    """Describe the semi-sync settings that are not lossless. It is empty if there are none."""
    master, enabled = facts.instance, facts.count_semi_sync
    if not facts.is_reachable_master or not facts.count_replicas:
        return NO_ADVICE
    if not master.semi_sync_master_enabled and not enabled:
        return NO_ADVICE  # without any semi-sync, the cluster is assumed to be intentionally asynchronous
    gaps, fixes = [], []
    if not master.semi_sync_master_enabled:  # the other settings have no effect while it is off
        off = next(unsafe_settings(master))
        gaps.append(f"{off.text}, although semi-sync is enabled on {pluralize(enabled, 'replica')}")
        fixes.append(off.fix)
    else:
        issues = tuple(unsafe_settings(master))
        gaps += [issue.text for issue in issues]
        fixes += [issue.fix for issue in issues if issue.fix]
        missing = master.semi_sync_master_wait_count - enabled
        if missing > 0:
            wanted = master.semi_sync_master_wait_count
            gaps.append(
                f"writes wait for {pluralize(wanted, 'replica')}, but semi-sync is enabled on {enabled}"
            )
            fixes.append(f"enable it on {missing} more")
    if not gaps:
        return NO_ADVICE
    return Advice(f"a failover from {master.key} can lose committed writes: {'; '.join(gaps)}", joined(fixes))


def blocked_commits_warning(facts: Facts, policy: DurabilityPolicy) -> Advice:
    """Warn about a lossless master whose commits block because it has too few semi-sync replicas."""
    master = facts.instance
    if master.read_only or not has_lossless_settings(master) or not master.semi_sync_master_status:
        return NO_ADVICE
    if not facts.is_valid:
        return _cut_off_warning(facts) if is_cut_off(master, policy) else NO_ADVICE
    wanted, clients = master.required_ack_count, _max_connected_clients(facts)
    # If only polls of the replicas deny that enough are connected, a growing binary log refutes those polls.
    is_refuted = master.semi_sync_master_clients >= wanted and not master.binlog_coordinates_stale_seconds
    is_blocked = clients < wanted and not (facts.locks_out_replicas or is_refuted)
    return too_few_acks_warning(master.key, wanted, clients) if is_blocked else NO_ADVICE


def _cut_off_warning(facts: Facts) -> Advice:
    """Warn if an unreachable master is still connected to replicas, but too few of them can acknowledge."""
    master = facts.instance
    is_connected = not facts.failed_witness and any(one.is_receiving for one in facts.replicas)
    # Replicas that this node cannot poll may well be acknowledging.
    clients = clients_of(master, facts.replicas)
    unseen = sum(
        not replica.is_last_check_valid and clients.may_include(replica) for replica in facts.replicas
    )
    polled = [replica for replica in facts.replicas if replica.is_last_check_valid]
    possible = count_possible_acknowledgers(polled) + unseen + clients.unknown
    if not is_connected or possible >= master.required_ack_count:
        return NO_ADVICE
    return Advice(
        f"commits on {master.key} are probably blocked: neither this node nor enough semi-sync "
        "replicas can reach it, although a replica is still connected",
        "repair the network, or replace it with ",
        Command("force-master-failover", master.key),
    )


def blocked_applier_warning(facts: Facts) -> Advice:
    """Warn about a replica whose SQL thread waits for semi-sync acknowledgements that cannot arrive."""
    replica = facts.instance
    waits = replica.semi_sync_master_enabled and replica.semi_sync_master_status  # OFF after a timeout
    logs = replica.log_bin_enabled and replica.log_replica_updates_enabled
    if not (
        facts.is_valid and replica.is_replica and waits and logs and replica.semi_sync_master_wait_no_replica
    ):
        return NO_ADVICE
    is_brief = replica.semi_sync_master_timeout_ms <= _DEFAULT_TIMEOUT_MS
    if is_brief or _max_connected_clients(facts) >= replica.required_ack_count:
        return NO_ADVICE
    name = replica.semi_sync_source_names.source_enabled
    persisted = f" and run RESET PERSIST IF EXISTS {name}" if replica.can_persist else ""
    # Semi-sync may be all that keeps a writable replica from confirming commits as a second writer.
    is_exposed = not replica.read_only and not replica.is_co_master
    first = Prose(Command("set-read-only", replica.key), " and, once that succeeds, ") if is_exposed else ""
    return Advice(
        f"the SQL thread of {replica.key} hangs at each commit, because {name} is ON there and too "
        "few replicas acknowledge",
        "run ",
        first,
        Command("disable-semi-sync-master", replica.key),
        f", then remove the setting from its option file{persisted}",
    )


def stopped_acknowledgers_warning(facts: Facts) -> Advice:
    """Warn if a lossless master depends on replicas that acknowledge its commits without applying them."""
    master = facts.instance
    acknowledging = [replica for replica in facts.replicas if is_acknowledging(replica)]
    stopped = [replica for replica in acknowledging if replica.applier_state is ThreadState.STOPPED]
    has_others = len(acknowledging) - len(stopped) >= master.required_ack_count
    if not stopped or has_others or not facts.is_valid or not has_lossless_settings(master):
        return NO_ADVICE
    replica = stopped[0]
    if has_unreadable_relay_log(replica):
        need, fix = (
            "is refused until that relay log is replaced",
            Prose("run ", Command("rejoin", replica.key)),
        )
    else:
        fix = Prose("run ", Command("start-replica", replica.key))
        need = "has to apply that relay log first, and starts the thread only if no other replica is eligible"
        if replica.last_sql_errno:
            need, fix = (
                "is refused until that thread runs",
                Prose(f"fix error {replica.last_sql_errno} and ", fix),
            )
    if len(stopped) < master.required_ack_count:  # every commit is also on a replica that applies it
        need = "may leave too few replicas to acknowledge"
    text = Advice(
        f"the commits of {master.key} depend on {replica.key}, which stores them in its relay log "
        f"although its SQL thread is stopped; the next failover {need}",
        fix,
        ", or add a replica",
    )
    return merged((text, Advice("", relay_log_caution(replica))))


def _max_connected_clients(facts: Facts) -> int:
    """Count the semi-sync clients, excluding dead replicas, whose dump threads can linger for minutes."""
    listed = {replica.server_id for replica in facts.instance.registered_replicas}
    down = [replica for replica in facts.replicas if replica.last_check_outcome is CheckOutcome.REFUSED]
    stale = sum(replica.server_id in listed and replica.semi_sync_replica_status for replica in down)
    return max(0, facts.instance.semi_sync_master_clients - stale)


def unprotected_master_warning(
    master: Instance, replicas: Sequence[Instance], policy: DurabilityPolicy
) -> Advice:
    if master.confirmed_alone.is_known and not is_unprotected(master):
        return Advice(
            f"{master.key} is unprotected: it has confirmed commits that no replica has, as a KILL of a "
            "waiting commit does on MariaDB, so automatic failover is off until a replica has them",
            "restore the connection of a replica, and do not kill waiting commits",
        )
    if not is_unprotected(master):
        return NO_ADVICE
    return Advice(
        f"{master.key} is unprotected: it confirms commits that may not have reached any replica, "
        "so automatic failover is off until a replica has caught up",
        regain_acknowledger_fix(master, replicas, policy),
    )


def regain_acknowledger_fix(master: Instance, replicas: Sequence[Instance], policy: DurabilityPolicy) -> str:
    """Say what it takes for a replica to acknowledge the master's commits again."""
    working = [replica for replica in replicas if replica.is_last_check_valid and replica.replication_running]
    for replica in working:
        if replica.semi_sync_replica_status or (
            policy.is_managed and not why_cannot_acknowledge(replica, master, policy)
        ):
            if not replica.semi_sync_replica_status and is_excluded_from_automation(replica):
                command = Command("end-maintenance" if replica.maintenance else "end-downtime", replica.key)
                return Prose("let the policy use ", str(replica.key), " again: run ", command)
            paused = ", unless DurabilityPolicy is paused" if policy.is_managed else ""
            return f"none: semi-sync resumes once {replica.key} has caught up{paused}"
    if policy.is_managed:
        return _eligibility_fix(working) or REPAIR_A_REPLICA
    for replica in working:
        if replica.semi_sync_available and not (replica.sql_delay_seconds or replica.has_replication_filters):
            return Prose("run ", Command("enable-semi-sync-replica", replica.key))
    return REPAIR_A_REPLICA


def _eligibility_fix(replicas: Sequence[Instance]) -> str:
    """Say how to change a replica whose options alone keep it from acknowledging, or return ""."""
    for replica in replicas:
        if replica.sql_delay_seconds or replica.has_several_sources or not replica.semi_sync_available:
            continue
        if replica.has_replication_filters:
            return filter_removal_advice(replica)
        if not (replica.log_bin_enabled and replica.log_replica_updates_enabled):
            lines = f"{'' if replica.log_bin_enabled else 'log_bin and '}{updates_variable(replica)} = ON"
            return f"restart {replica.key} with {lines} in its option file"
    return ""


def unmet_policy_warning(master: Instance, replicas: Sequence[Instance], policy: DurabilityPolicy) -> Advice:
    """Explain why the durability policy is not met and how to fix it. It is empty if it is met."""
    if master.is_group_member:
        kind = "a Galera node" if master.is_galera_node else "a Group Replication member"
        why = Advice(f"it is {kind}", "set the policy to unmanaged for this cluster")
    else:
        why = (
            _why_impossible(master, replicas, policy)
            or _why_none_joins(master, replicas, policy)
            or _why_pending(master, replicas, policy)
        )
    cause = joined((f"DurabilityPolicy {policy.name} is not met for {master.key}", why.cause), ": ")
    return why and Advice(cause, why.fix)


def _why_impossible(master: Instance, replicas: Sequence[Instance], policy: DurabilityPolicy) -> Advice:
    if master.has_innodb_binlog:
        return Advice(
            "binlog_storage_engine = innodb has no lossless semi-sync", "remove that option or the policy"
        )
    if not master.semi_sync_available:
        return Advice(
            "it lacks the semi-sync plugins", "load the source and the replica plugin on every server"
        )
    eligible = [replica for replica in replicas if not why_cannot_acknowledge(replica, master, policy)]
    if not eligible:
        reasons = ", ".join(
            f"{replica.key} {why_cannot_acknowledge(replica, master, policy)}" for replica in replicas
        )
        return Advice(
            f"no replica is eligible for semi-sync ({reasons or 'it has no replicas'})",
            _eligibility_fix(replicas) or "add or fix one",
        )
    if policy.is_cross_zone and not master.data_center:
        return Advice("its data center is unknown", "set DataCenterPattern or DetectDataCenterQuery")
    if policy.is_cross_zone and not any(is_remote(replica, master) for replica in eligible):
        return Advice(
            f"no replica outside data center {master.data_center} is eligible for semi-sync",
            "add one, or set the policy to lossless",
        )
    return NO_ADVICE


def _why_none_joins(master: Instance, replicas: Sequence[Instance], policy: DurabilityPolicy) -> Advice:
    eligible = [replica for replica in replicas if not why_cannot_acknowledge(replica, master, policy)]
    if any(peer.semi_sync_replica_status or not lacks_stored_login(peer, master) for peer in eligible):
        return NO_ADVICE
    return Advice(
        "enabling semi-sync restarts a replica's IO thread, and no replica stores its login",
        unstored_login_advice(eligible[0]).fix,
    )


def _why_pending(master: Instance, replicas: Sequence[Instance], policy: DurabilityPolicy) -> Advice:
    record = master.durability
    if is_unprotected(master):
        return NO_ADVICE  # reported separately, by `unprotected`
    if not record.is_protected:  # after a takeover, only the record follows some seconds later
        return (
            NO_ADVICE if has_lossless_settings(master) and master.semi_sync_master_status else POLICY_PENDING
        )
    if record.full_count:
        return Advice(
            f"its wait count is {record.wait_count} until {record.full_count} replicas can acknowledge again"
        )
    suitable = [replica for replica in replicas if not why_cannot_acknowledge(replica, master, policy)]
    can_leave = sum(map(is_acknowledging, suitable)) >= master.required_ack_count  # it is removed at once
    for replica in suitable if can_leave else replicas:
        is_local = policy.is_cross_zone and not is_remote(replica, master)
        why = (
            "is in the master's data center" if is_local else why_cannot_acknowledge(replica, master, policy)
        )
        if why and replica.is_last_check_valid and replica.semi_sync_replica_status:
            return Advice(f"{replica.key} {why}, and acknowledges until a suitable replica replaces it")
    return NO_ADVICE
