"""Finds the replicas and group members that are not doing their job."""

from __future__ import annotations

from collections.abc import Iterator

from services.analysis.codes import AnalysisCode
from services.analysis.external_sources import filter_advice
from services.analysis.finding import Finding, finding_of
from services.analysis.policy import AnalysisPolicy
from services.analysis.replication_errors import (
    applier_error,
    means_different_data,
    receiver_error,
)
from services.model.advice import NO_ADVICE, Advice, Command, Prose, joined
from services.model.channel import LOGIN_ERRNOS, OFFLINE_ERRNOS, Channel, ThreadState
from services.model.gtid_text import format_gtids, parse_gtids
from services.model.holdings import relay_log_caution
from services.model.instance import CheckOutcome, Instance
from services.model.keys import NO_KEY
from services.model.plurals import pluralize
from services.model.rejoin_state import errant_or_extra_gtids, rebuild_advice, unsent_transactions
from services.model.tags import RETIRED, SKIPPED_TRANSACTION, UNVERIFIED_TABLES
from services.model.topology.tree import Topology
from services.planning.fitness import blocked_hosts_advice

_Code = AnalysisCode
_CHECK_FAILURES = {
    CheckOutcome.DENIED: (
        "refuses orchestray's login",
        "check MySQLTopologyUser and MySQLTopologyPassword, or create the account (docs/start/servers.md)",
    ),
    CheckOutcome.NOT_MYSQL: (
        "is not a MySQL server",
        "correct the port in DiscoverySeeds, or its report_port",
    ),
    CheckOutcome.UNRESOLVED: (
        "has a name that does not resolve",
        "correct DiscoverySeeds, DNS, or its report_host",
    ),
}
_DETAIL_CHARACTERS = 600


def failed_check(server: Instance) -> tuple[str, str, str]:
    """Return a label, a reason and a remedy for a server whose last check failed."""
    outcome, seen = server.last_check_outcome, server.last_seen_timestamp
    if server.is_outside_networks:
        fix = "add its address to MySQLTopologyAllowedNetworks and reload, unless it is none of your servers"
        return "not contacted", f"{server.key} is not contacted, so its state is unknown", fix
    if outcome.has_replied or outcome in _CHECK_FAILURES:
        problem, fix = _CHECK_FAILURES.get(
            outcome, ("is reachable, but cannot be read", "correct that error")
        )
        return problem, f"{server.key} {problem}", fix
    state = f"has been unreachable since {seen}" if seen else "is unreachable"
    fix = "start it" if outcome is CheckOutcome.REFUSED else "start it, or repair the network"
    if outcome in (CheckOutcome.SILENT, CheckOutcome.STALLED):  # it accepts connections, so it is running
        fix = "check its load, its disks and the network"
    return f"unreachable since {seen}" if seen else "unreachable", f"{server.key} {state}", fix


def _disk_full_finding(server: Instance) -> Finding:
    reason = f"replication on {server.key} is waiting for disk space"
    fix = "free space in the directories of its relay logs and binary logs; it then continues by itself"
    return Finding(_Code.REPLICA_FAILED, server.key, reason, fix, label="waiting for disk space")


def unreachable_finding(server: Instance) -> Finding:
    if server.last_check_awaits_disk:
        return _disk_full_finding(server)
    label, reason, fix = failed_check(server)
    if not server.last_check_outcome.has_replied:
        # Unlike forget, retire is refused while the replica may hold the only copy of a commit.
        is_retirable = server.is_replica and not (
            server.in_group or server.is_co_master or server.has_several_sources
        )
        fix += Prose(
            "; if it is gone for good, run ", Command("retire" if is_retirable else "forget", server.key)
        )
    return Finding(_Code.REPLICA_DOWN, server.key, reason, fix, server.last_check_error, label)


def replication_findings(server: Instance, topology: Topology, policy: AnalysisPolicy) -> Iterator[Finding]:
    """Yield the findings about the threads and the lag of a reachable server."""
    key = server.key
    threads = list(_thread_findings(server, topology, policy))
    # A server whose polls wait for the disk has that as its failure.
    codes = (
        (_Code.REPLICA_STOPPED,)
        if server.last_check_awaits_disk
        else (_Code.REPLICA_FAILED, _Code.REPLICA_STOPPED)
    )
    for code in codes:
        yield from [finding for finding in threads if finding.code is code][:1]
    if (lag := server.effective_lag or 0) > policy.reasonable_replication_lag_seconds:
        beyond = ", beyond its configured delay" if server.sql_delay_seconds else ""
        fix = "look for a long transaction, a lock (SHOW PROCESSLIST) or a slow disk there"
        yield Finding(
            _Code.REPLICA_LAGGING, key, f"{key} is {lag} s behind{beyond}", fix, "", f"{lag} s behind"
        )
    if server.is_retired and server.is_replica:
        reason = f"{key} was retired, but replicates again and may acknowledge commits"
        untag = Command("untag", key, f"--tag {RETIRED}")
        fix = Prose("run ", Command("retire", key), "; or, to keep it, run ", untag)
        yield Finding(_Code.RETIRED_REPLICA, key, reason, fix, label="retired, but replicates")
    if text := writable_replica_warning(server, topology):
        yield finding_of(_Code.WRITABLE_REPLICA, key, text, label="writable replica")


def _thread_findings(server: Instance, topology: Topology, policy: AnalysisPolicy) -> Iterator[Finding]:
    """Yield the trouble of each channel. A server is reported for the first of each kind."""
    key = server.key
    if server.is_replica or (server.source_channels and server.leftover_source == NO_KEY):
        for channel in server.source_channels if server.has_several_sources else (server,):
            if found := _thread_finding(server, channel, topology):
                yield found
    if (silent := server.unreceived_seconds) > policy.reasonable_replication_lag_seconds:
        reason = f"{key} has received nothing for {silent} s, although {server.master_key} has written since"
        check = Prose(
            "check the network and the firewall between them, and relay_log_space_limit; then run ",
            Command("restart-replica", key),
        )
        yield Finding(_Code.REPLICA_FAILED, key, reason, check, label="receives nothing")


def writable_replica_warning(instance: Instance, topology: Topology) -> Advice:
    """Warn about a writable replica, such as a restarted former master."""
    is_ordinary = instance.is_replica and not instance.is_co_master and not instance.is_group_member
    if instance.read_only or not is_ordinary or not instance.is_last_check_valid:
        return NO_ADVICE
    if instance.master_key.is_detached and instance.cluster_record.master == instance.key:
        return (  # setting it read-only would stop the cluster's writes
            Advice(
                f"{instance.key} is the master, but has a detached channel from its time as a replica",
                "remove it with ",
                Command("reset-replica", instance.key),
            )
        )
    return (
        Advice(
            f"{instance.key} is a replica and is writable",
            "set it read-only (",
            Command("set-read-only", instance.key),
            "), and put read_only = ON in its option file",
        )
    ).also(Prose("; but ", filter_advice(instance)) if topology.replicas_of(instance.key) else "")


def _thread_finding(server: Instance, channel: Instance | Channel, topology: Topology) -> Finding | None:
    key, start = server.key, Command("start-replica", server.key)
    if channel.waits_for_disk_space:
        return _disk_full_finding(server)
    if channel.applier_state is not ThreadState.RUNNING and (why := applier_error(channel)):
        fix = Prose(
            rebuild_advice(server), "; or make the data in the error match its source's, and run ", start
        )
        if not means_different_data(channel):
            fix = Prose("correct the cause and run ", start, "; or else ", rebuild_advice(server))
        fix = joined((fix, relay_log_caution(server)))
        detail = f"error {channel.last_sql_errno}: {channel.last_sql_error[:_DETAIL_CHARACTERS]}"
        reason = f"the SQL thread of {key} has failed: {why}"
        return Finding(_Code.REPLICA_FAILED, key, reason, fix, detail, f"stopped: {why}")
    return None if _is_source_to_blame(channel, topology) else _idle_thread_finding(server, channel)


def _idle_thread_finding(server: Instance, channel: Instance | Channel) -> Finding | None:
    key, start = server.key, Command("start-replica", server.key)
    if channel.receiver_state is not ThreadState.RUNNING and (why := receiver_error(channel)):
        return _receiver_finding(server, channel, why)
    threads = {"IO": channel.receiver_state, "SQL": channel.applier_state}
    if stopped := [name for name, state in threads.items() if state is ThreadState.STOPPED]:
        what = f"the {stopped[0]} thread of" if len(stopped) == 1 else "replication on"
        if channel.master_key.is_detached:
            start = Command("reattach-replica", key)
        return Finding(
            _Code.REPLICA_STOPPED, key, f"{what} {key} was stopped", Prose("run ", start), "", "stopped"
        )
    if channel.receiver_state is ThreadState.OTHER:
        return _receiver_finding(server, channel, "it is still connecting")
    return None


def _is_source_to_blame(channel: Instance | Channel, topology: Topology) -> bool:
    """Return whether the source's own finding explains the IO thread. A failover stops that thread."""
    source = topology.instances.get(channel.master_key)
    if source is None:
        return False
    is_down = source.last_check_outcome.is_connection_failure and not source.may_be_waiting_for_ack
    is_restarting = source.is_downtimed and not source.is_lost_in_recovery
    is_retrying = channel.receiver_state is ThreadState.OTHER
    return is_down or (is_retrying and is_restarting)


def _receiver_finding(server: Instance, channel: Instance | Channel, why: str) -> Finding:
    key, source, errno = server.key, channel.master_key, channel.last_io_errno
    # A thread that is connecting retries only once a minute by default.
    command = "restart-replica" if channel.receiver_state is ThreadState.OTHER else "start-replica"
    first = "correct the cause"
    if source.is_detached:
        first, command, why = "make sure that it may follow again", "reattach-replica", "it was detached"
    elif errno in LOGIN_ERRNOS:
        first = f"correct the replication account on {source}, or the password in the channel of {key}"
    elif errno in OFFLINE_ERRNOS:
        first, why = f"turn offline_mode off on {source}", "the source is in offline_mode"
    detail = f"error {errno}: {channel.last_io_error}" if channel.last_io_error else ""
    fix = Prose(f"{first}, then run ", Command(command, key))
    reason = f"{key} cannot replicate from {source}: {why}"
    return Finding(_Code.REPLICA_FAILED, key, reason, fix, detail, f"IO thread: {why}")


def data_findings(server: Instance, master: Instance | None) -> Iterator[Finding]:
    """Yield the findings about a server whose data may differ. The remedy that copies comes first."""
    key = server.key
    if errant := errant_or_extra_gtids(server, master):
        gtids = parse_gtids(errant, mariadb=server.is_mariadb)
        # A MariaDB GTID state shows only the last transaction of each server.
        amount = "errant transactions" if server.is_mariadb else pluralize(gtids.count, "errant transaction")
        fix = Prose(
            "read them with mysqlbinlog in the files that ",
            Command("locate-gtid-errant", key),
            " names, save what you need, and ",
            rebuild_advice(server),
        )
        if not server.is_mariadb and server.replication_running:
            fix += Prose("; or, only if they changed no data, run ", Command("gtid-errant-inject-empty", key))
        yield Finding(_Code.ERRANT_GTID, key, f"{key} has {amount}", fix, format_gtids(gtids), amount)
    if master is not None and server.replication_running and (unsent := unsent_transactions(server, master)):
        reason = (
            f"{key} lacks {format_gtids(unsent)}, which {master.key} has in no binary log, as after loading "
            "a dump, so its data differs and its next reconnect will fail"
        )
        yield Finding(_Code.REPLICA_DIFFERS, key, reason, rebuild_advice(server), label="lacks transactions")
    elif server.has_skipped_transaction:
        untag = Command("untag", key, f"--tag {SKIPPED_TRANSACTION}")
        fix = Prose("once you have compared the data and removed any difference, run ", untag)
        if master is None or master.key != key:
            fix = Prose(rebuild_advice(server), "; or, ", fix)
        reason = f"{key} has skipped a transaction, so its data may differ from that of the other servers"
        yield Finding(_Code.REPLICA_DIFFERS, key, reason, fix, label="skipped a transaction")


def unverified_tables_finding(server: Instance, *, can_copy: bool) -> Finding:
    """``can_copy`` is False for a master, and for CLONE, which would leave these tables empty."""
    key, options = server.key, "" if server.is_mariadb else "with --set-gtid-purged=OFF "
    reason = (
        f"{key} crashed as the master, and may have kept half a statement in non-transactional tables "
        f"({server.unverified_tables}), so their rows may differ from those of the other servers"
    )
    fix = Prose(
        "run CHECK TABLE there, and compare CHECKSUM TABLE … EXTENDED on all servers while those "
        "tables are idle, or use pt-table-checksum; if one differs, stop its writes, dump it "
        f"{options}from any server but {key}, and load it on the master; once all are equal, run ",
        Command("untag", key, f"-t {UNVERIFIED_TABLES}"),
    )
    if can_copy:
        fix = Prose(rebuild_advice(server), "; or ", fix)
    return Finding(_Code.UNVERIFIED_TABLES, key, reason, fix, label="tables may differ")


def blocked_hosts_finding(server: Instance) -> Finding:
    advice = blocked_hosts_advice(server)
    return Finding(
        _Code.BLOCKED_HOSTS, server.key, f"{server.key} {advice.cause}", advice.fix, label="blocks a host"
    )


def exposure_finding(server: Instance) -> Finding:
    reason = "; ".join(exposure.reason for exposure in server.exposures)
    fix = joined(exposure.remedy for exposure in server.exposures)
    return Finding(_Code.EXPOSED_READERS, server.key, reason, fix, label="readers need a new snapshot")
