"""Suggests the command that makes a stranded server a replica of its cluster's master again."""

from __future__ import annotations

from collections.abc import Iterator

from services.analysis.codes import AnalysisCode
from services.analysis.facts import Facts
from services.analysis.finding import Finding, finding_of
from services.analysis.lone_dead_masters import continuation_advice
from services.analysis.restored_masters import check_write_gate
from services.cluster_record.lost_data import (
    describe_data_loss,
    is_recorded_server,
    parse_gtids_for,
    replicas_with_lost_data,
    transactions_on,
)
from services.cluster_record.reused_gtids import why_cannot_catch_up
from services.cluster_record.write_gate import WriteReason
from services.model.advice import NO_ADVICE, Advice, Command, Prose, merged
from services.model.binlog_gap import without_unlogged_history
from services.model.channel import LOGIN_ERRNOS
from services.model.durability_policy import DurabilityPolicy, is_pending_writable
from services.model.gtid_text import format_gtids
from services.model.holdings import exclude_originated_on
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.records.cluster_record import MemberState, Role
from services.model.records.durability_record import Protection
from services.model.rejoin_state import (
    copy_completion_commands,
    describe_needed_logs,
    has_unreadable_relay_log,
    is_refused_by_source,
    missing_on_successor,
    needs_purged_logs,
    purged_logs_advice,
    rebuild_advice,
    rebuild_command,
    reused_gtids,
    skipped_transactions,
    unfinished_rebuild_advice,
    why_not_comparable,
)
from services.model.topology.merging import has_lossless_settings
from services.model.topology.tree import Topology

_MAX_NAMES = 3


def master_of(server: Instance, topology: Topology) -> Instance | None:
    """Return the master of the server's cluster, even if a failover left the server in a fragment."""
    cluster = topology.cluster_of(server.key)
    if cluster is not None and cluster.is_fragment:
        intact = (other for other in topology.clusters if other.id and not other.is_fragment)
        cluster = next((other for other in intact if other.id == server.cluster_id), None)
    return topology.instances.get(cluster.master_key) if cluster is not None else None


def former_master_warning(server: Instance) -> Advice:
    return Advice(
        f"the old master {server.key} is down, so its cluster has one replica fewer",
        "start it, and it will be set read-only; if it is gone for good, run ",
        Command("forget", server.key),
    )


def lost_replica_warning(server: Instance, topology: Topology) -> Advice:
    """Warn about a server whose replication was broken by a failover, by its source or by a rebuild."""
    if unfinished := _failed_rebuild_warning(server, topology):
        return unfinished
    if not server.is_last_check_valid or not server.is_replica:
        return NO_ADVICE
    if server.replication_running:
        return _skipped_transactions_warning(server, topology)
    is_lost = server.is_lost_in_recovery
    if not is_lost and not is_refused_by_source(server) and not has_unreadable_relay_log(server):
        return _not_started_warning(server, topology)
    master = master_of(server, topology)
    if purged := purged_logs_advice(server, topology.instances.get(server.master_key)):
        return purged.also(rebuild_prerequisite(server, master, topology) if master is not None else "")
    if master is None or master.key == server.key or _may_be_replaced(master, topology):
        advice = NO_ADVICE
    else:
        advice = rejoin_or_rebuild(server, master, topology)
    later = Advice("", "it can rejoin once its cluster has a writable master")
    if server.master_key.is_detached and master is not None and master.key == server.key:
        later = Advice("", "run ", Command("rejoin", server.key))  # its own tree does not show that master
    return (advice or later).after(describe_lost(server)) if is_lost else advice


def describe_lost(replica: Instance) -> str:
    return f"{replica.key} was lost in a failover and serves stale data"


def _not_started_warning(replica: Instance, topology: Topology) -> Advice:
    """Warn about a replica of a managed cluster whose replication did not start, or was not restarted.

    A crash during a failover can leave it so. If a DBA had downtimed it, nothing else marks it as lost.
    An abandoned failover leaves a MariaDB replica with a failed SQL thread stopped, to keep its relay log.
    """
    is_stopped = replica.receiver_state is replica.applier_state is ThreadState.STOPPED
    is_unintended = not replica.master_server_id or _has_applier_failed(replica)
    master = master_of(replica, topology) if is_stopped and is_unintended else None
    if master is None or master.key != replica.master_key or not replica.read_only:
        return NO_ADVICE
    if master.durability.protection is Protection.UNRECORDED or _may_be_replaced(master, topology):
        return NO_ADVICE
    if replica.master_server_id:
        return Advice(
            f"replication is stopped on {replica.key}",
            "fix the error of its SQL thread, then run ",
            Command("start-replica", replica.key),
        )
    return rejoin_or_rebuild(replica, master, topology).after(f"replication has not started on {replica.key}")


def _skipped_transactions_warning(replica: Instance, topology: Topology) -> Advice:
    master = master_of(replica, topology)
    # A writable one may have been the master at its last poll. It is reported for being writable instead.
    skipped = skipped_transactions(replica, master) if master is not None and replica.read_only else ""
    if master is None or not skipped or _may_be_replaced(master, topology):
        return NO_ADVICE
    # Loading a dump writes GTIDs that look like the start of the server's earlier history.
    dump = "if it was loaded from a later dump, run RESET MASTER there; otherwise "
    return Advice(
        f"{replica.key} lacks {skipped}, which it skips because they carry its own server_id",
        dump if replica.is_mariadb else "",
        rebuild_advice(replica),
        rebuild_prerequisite(replica, master, topology),
    )


def _failed_rebuild_warning(server: Instance, topology: Topology) -> Advice:
    """Warn about a server whose rebuild failed. If it is the master, the rebuild cannot be repeated."""
    is_rebuilding = server.is_being_rebuilt
    if not is_rebuilding and not server.has_incomplete_copy:
        return NO_ADVICE
    key, master = server.key, master_of(server, topology)
    has_members = topology.replicas_of(key) or len(server.cluster_record.members) > 1
    if master is None or master.key != key or not has_members:
        first = rebuild_prerequisite(server, master, topology) if master and master.key != key else ""
        if is_rebuilding:
            return unfinished_rebuild_advice(server).also(first)
        return _tagged_copy_warning(server) if server.replication_running else NO_ADVICE
    return Advice(
        f"the rebuild of {key} did not complete, and it is now the master",
        "once its data is complete, run ",
        copy_completion_commands(server),
    )


def _tagged_copy_warning(replica: Instance) -> Advice:
    return Advice(
        f"{replica.key} may lack data after a rebuild, so it is not promoted and serves no reads",
        rebuild_advice(replica),
        "; or, once its data is complete, run ",
        copy_completion_commands(replica),
    )


def _may_be_replaced(master: Instance, topology: Topology) -> bool:
    """Return whether a server with more data may still become the master. If so, no rebuild is advised."""
    if not master.is_last_check_valid:
        return master.read_only or not master.may_be_waiting_for_ack
    if not master.read_only or master.durability.is_held:
        return False
    if master.is_standby:
        return bool(describe_data_loss(master, ()))
    return (
        not is_pending_writable(master)
        or not check_write_gate(WriteReason.RESTARTED, master, topology).is_granted
    )


def broken_replicas_advice(facts: Facts, topology: Topology) -> Advice:
    """Explain how to restart failed or stopped threads if a writable master has no working replica."""
    master = facts.instance
    if facts.count_replicating or not facts.is_valid or master.read_only:
        return NO_ADVICE
    broken = [
        replica
        for replica in facts.replicas
        if replica.is_last_check_valid and (_has_applier_failed(replica) or _is_left_stopped(replica))
    ]
    return merged(rejoin_or_rebuild(replica, master, topology) for replica in broken[:_MAX_NAMES])


def _is_left_stopped(replica: Instance) -> bool:
    """Return whether the IO thread is stopped, and neither a downtime nor its source explains that."""
    is_explained = replica.is_downtimed or is_refused_by_source(replica)
    return replica.receiver_state is ThreadState.STOPPED and replica.read_only and not is_explained


def missed_member_findings(facts: Facts, topology: Topology, policy: DurabilityPolicy) -> Iterator[Finding]:
    """Explain how former replicas can rejoin a master that has no working replica, or replace a dead one."""
    master = facts.instance
    # A silent master may only be waiting for a replica.
    if master.last_check_outcome in (CheckOutcome.REFUSED, CheckOutcome.UNREACHABLE):
        if advice := continuation_advice(master, topology):
            yield finding_of(AnalysisCode.DETACHED_MEMBER, master.key, advice)
        return
    if facts.count_replicating or (master.read_only and _may_be_replaced(master, topology)):
        return
    needs_replica = policy.is_managed or has_lossless_settings(master)
    takes_writes = facts.is_valid and not master.read_only
    for member in master.cluster_record.members:
        former = topology.instances.get(member.key)
        is_wanted = needs_replica or (takes_writes and not member.has_left)
        if former is None or member.key == master.key or member.role is Role.GROUP_MEMBER or not is_wanted:
            continue
        is_deposed = former.cluster_id == master.cluster_id  # reported separately
        if not former.is_last_check_valid or not former.read_only or is_deposed:
            continue
        if not former.is_replica:
            yield detached_member_finding(former, master, topology)
        elif former.is_co_master and not master.read_only and master_of(former, topology) is former:
            reset = Command("reset-replica", former.key)
            ring = Advice(f"{former.key} is in a read-only ring outside its cluster", "break it with ", reset)
            yield finding_of(AnalysisCode.DETACHED_MEMBER, former.key, ring)


def detached_member_finding(former: Instance, master: Instance, topology: Topology) -> Finding:
    advice = _return_advice(former, master, topology).also(
        "; if it is retired, run ", Command("forget", former.key)
    )
    return finding_of(AnalysisCode.DETACHED_MEMBER, former.key, advice, label="has no source")


def _return_advice(former: Instance, master: Instance, topology: Topology) -> Advice:
    key, member = former.key, master.cluster_record.member(former.key)
    if former.is_being_rebuilt:
        return unfinished_rebuild_advice(former).also(rebuild_prerequisite(former, master, topology))
    if member is None or not is_recorded_server(former, member, master.cluster_record):
        rebuild = rebuild_advice(former, master) + rebuild_prerequisite(former, master, topology)
        return Advice(f"the former replica {key} has a new identity", "if it is empty, ", rebuild)
    return rejoin_or_rebuild(former, master, topology).after(f"{key} has no source")


def rejoin_or_rebuild(server: Instance, master: Instance, topology: Topology) -> Advice:
    key = server.key
    if why := why_not_comparable(server, master):
        return Advice(why, f"compare their data, or clone {key} from {master.key}")
    rebuild = rebuild_advice(server) + rebuild_prerequisite(server, master, topology)
    if why := _why_not_rejoin(server, master):
        is_ahead = any(member.key == key for member in replicas_with_lost_data(master.cluster_record)[0])
        choice = f"only if you want to keep the current data of {master.key}, " if is_ahead else ""
        return Advice(why, choice, rebuild)
    start = Command("start-replica", key)
    if _has_applier_failed(server):
        return _failed_applier_advice(server, rebuild)
    if is_refused_by_source(server) and server.cluster_name == master.cluster_name:
        refused = f"{server.master_key} refuses to send its binary log to {key} (error 1236)"
        return Advice(refused, "correct the cause and run ", start, ", or else ", rebuild)
    if server.master_key == master.key:
        fix = Prose("correct the cause, then run ", start)
        if server.last_io_errno in LOGIN_ERRNOS:
            restart = Command("restart-replica", key, "--force")
            fix = Prose("correct the replication account, or the password in the channel, then run ", restart)
        return Advice(f"{key} does not replicate from {master.key}", fix)
    return Advice("", Command("rejoin", key), f" makes it a replica of {master.key} again")


def _failed_applier_advice(replica: Instance, rebuild: str) -> Advice:
    key = replica.key
    if has_unreadable_relay_log(replica):
        return Advice(
            f"the relay log of {key} is unreadable (error {replica.last_sql_errno})",
            "fetch it again with ",
            Command("rejoin", key),
            "; if the error returns, its source's binary log is damaged, so ",
            rebuild,
        )
    start = Command("start-replica", key)
    return Advice(
        f"the SQL thread of {key} has failed", "correct the cause and run ", start, ", or else ", rebuild
    )


def _why_not_rejoin(server: Instance, master: Instance) -> str:
    extra = missing_on_successor(
        transactions_on(server, master), server.server_id, parse_gtids_for(master, master.executed)
    )
    extra = without_unlogged_history(extra, transactions_on(server, master), master)
    is_receiving = server.receiver_state is ThreadState.RUNNING and server.cluster_name == master.cluster_name
    if is_receiving or not master.is_last_check_valid:  # on MariaDB, waiting commits block the polls
        extra = exclude_originated_on(extra, master, ())  # the server may have been polled after the master
    if extra := extra | reused_gtids(server, master):
        return f"{server.key} has {format_gtids(extra)}, which {master.key} lacks"
    if (member := master.cluster_record.member(server.key)) and member.state is MemberState.DIVERGED:
        return f"{server.key} has transactions that {master.key} lost in a restore"
    if needs_purged_logs(server, master):
        return f"{server.key} {describe_needed_logs(server, master)}"
    if server.executed and (why := why_cannot_catch_up(server, master)):
        return f"{server.key} cannot catch up, because {why}"
    is_empty = master.executed and not server.executed and server.master_key != master.key
    return f"{server.key} has no transactions" if is_empty else ""


def _has_applier_failed(replica: Instance) -> bool:
    return replica.applier_state is ThreadState.STOPPED and bool(replica.last_sql_error)


def rebuild_prerequisite(server: Instance, master: Instance, topology: Topology) -> str:
    """Return a clause with the command that must precede the rebuild of a server that has replicas."""
    if master.master_key == server.key:
        command = Command("reset-replica", master.key)
        return Prose(f", but first stop {master.key} from replicating from it with ", command)
    if server.is_co_master and server.cluster_name != master.cluster_name:
        return Prose(", but first break its replication ring with ", Command("reset-replica", server.key))
    return _replicas_prerequisite(server, master, topology)


def _replicas_prerequisite(server: Instance, master: Instance, topology: Topology) -> str:
    seen, source = {server.key, master.key}, server
    while replicas := [child for child in topology.replicas_of(source.key) if child.key not in seen]:
        replica = max(replicas, key=lambda child: child.is_last_check_valid)
        if not replica.is_last_check_valid:
            return f", but first start or forget {replica.key}, which replicates from {source.key}"
        if not _why_not_rejoin(replica, master):
            move = Command("relocate-replicas", source.key, other=master.key)
            return Prose(f", but first move the replicas of {source.key} with ", move)
        seen.add(replica.key)
        source = replica
    if source is server:
        return ""
    if source.cluster_id != master.cluster_id:  # a rebuild would copy from the replica's separate cluster
        return Prose(f", but first detach its replica {source.key}: ", Command("reset-replica", source.key))
    return Prose(f", but first rebuild its replica {source.key}: ", rebuild_command(source))
