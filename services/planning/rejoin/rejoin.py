"""Plans the rejoin of a deposed master, or of a replica that missed a failover, without copying data."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from services.cluster_record.reused_gtids import why_cannot_catch_up
from services.model.advice import Command, Prose
from services.model.cluster import Cluster
from services.model.durability_policy import is_master_in_service
from services.model.gtid import GtidSyntaxError
from services.model.gtid_text import parse_gtids
from services.model.holdings import exclude_originated_on
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.rejoin_state import (
    purged_logs_advice,
    rebuild_advice,
    rejoin_advice,
    transactions_missing_on_successor,
    why_gtid_state_incomplete,
    why_not_comparable,
)
from services.model.tags import INCOMPLETE_REWIND
from services.model.transactions import TransactionSet
from services.planning.compatibility import why_cannot_follow, why_would_skip
from services.planning.control_replication import disable_source_step, threads_to_keep
from services.planning.control_subject import step
from services.planning.credentials import credentials_fix
from services.planning.external_sources import detach_external_steps, why_filters_would_return
from services.planning.failover.followers import stays_stopped
from services.planning.plan import Plan, Refusal, Step, in_sequence
from services.planning.relocation.move_checks import MoveRefusedError, Servers
from services.planning.scheduled_events import stop_scheduler_steps
from services.planning.step_kinds import StepKind
from services.planning.step_options import (
    ReadOnlyOptions,
    RejoinOptions,
    RepointOptions,
    SemiSyncOptions,
    Threads,
)

REJOIN = "rejoin"


class UnknownAccountError(MoveRefusedError):
    """Raised if no server and no query supplies the replication account."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RejoinRules:
    queries_account: bool
    """Whether ``ReplicationUser`` or ``ReplicationCredentialsQuery`` is configured."""
    is_managed: bool = False
    """Whether a durability policy enables semi-sync after the server has caught up."""
    may_continue: bool = False
    """Whether that policy lets the master commit once its last semi-sync replica is gone."""


def stranded_replicas(cluster: Cluster, instances: Iterable[Instance]) -> list[Instance]:
    """Return the reachable replicas that a failover may have lost, or that need purged binary logs."""
    servers = {server.key: server for server in instances}
    return [
        server
        for server in servers.values()
        if server.is_last_check_valid
        and server.is_replica
        and (
            cluster.is_fragment
            or (server.is_lost_in_recovery and server.master_key != cluster.master_key)
            or purged_logs_advice(server, servers.get(server.master_key))
        )
    ]


def extra_transactions(server: Instance, master: Instance) -> TransactionSet:
    """Return the server's transactions that the master lacks.

    A running replica may have been polled later than the master, so the master's own GTIDs are ignored on it.
    """
    extra = transactions_missing_on_successor(server, master)
    is_following = server.replication_running and server.cluster_name == master.cluster_name
    return exclude_originated_on(extra, master, ()) if is_following else extra


def without_relay_log(replica: Instance) -> Instance:
    return replace(replica, retrieved_gtid_set="", gtid_io_pos="")


def plan_rejoin(
    deposed: InstanceKey, successor: InstanceKey, servers: Servers, rules: RejoinRules, had: str = ""
) -> Plan | Refusal:
    """Plan the rejoin of a deposed master. ``had`` is its GTID set when it was last polled as the master."""
    try:
        old, new = servers.server(deposed), servers.server(successor)
        *prepare, join = attach_steps(old, new, servers, rules)
        if old.is_replica and old.receiver_state is not ThreadState.STOPPED:
            if not _is_below_dead_predecessor(old, new, servers):
                return Refusal.because(_already_replicating_message(old, new))
            prepare.insert(0, step(old, StepKind.STOP_RECEIVER, "stop its IO thread", undo="start it again"))
        _check_can_rejoin(old, new, servers, had)
    except (MoveRefusedError, GtidSyntaxError) as error:
        return Refusal.because(error.args[0])
    return Plan(name=REJOIN, subject=old.key, steps=in_sequence((*prepare, replace(join, gtid_set=had))))


def _is_below_dead_predecessor(server: Instance, master: Instance, servers: Servers) -> bool:
    """Return whether a server had rejoined the previous master just before that was replaced too."""
    source = next((peer for peer in servers if peer.key == server.master_key), None)
    return (
        source is not None
        and not source.is_last_check_valid
        and source.cluster_id == master.cluster_id
        and source.cluster_name != master.cluster_name
    )


def _already_replicating_message(server: Instance, master: Instance) -> str:
    fact = f"{server.key} replicates from {server.master_key}"
    if server.cluster_name == master.cluster_name:
        return fact
    return Prose(f"{fact}; unless that is intended, first run ", Command("reset-replica", server.key))


def plan_replica_rejoin(
    lost: InstanceKey, master: InstanceKey, servers: Servers, rules: RejoinRules, expendable: str = ""
) -> Plan | Refusal:
    """Plan the rejoin of a replica that missed a failover.

    Its IO thread is stopped before the comparison, because it may still be reading from the deposed master.
    The ``expendable`` transactions were never acknowledged, and are discarded from its relay log.
    """
    try:
        replica, new = servers.server(lost), servers.server(master)
        if not replica.uses_gtid:
            return Refusal.because(Prose(f"{lost} does not replicate by GTID: ", rebuild_advice(replica)))
        _check_can_rejoin(without_relay_log(replica) if expendable else replica, new, servers, "")
    except (MoveRefusedError, GtidSyntaxError) as error:
        return Refusal.because(error.args[0])
    threads, what = threads_to_keep(replica), f"check that {master} has all its transactions"
    steps = (
        step(replica, StepKind.STOP_RECEIVER, "stop its IO thread", undo="start it again"),
        step(replica, StepKind.CHECK_NO_EXTRA, what, source=master, gtid_set=expendable),
        *_disable_semi_sync_steps(replica, rules),
        step(
            replica,
            StepKind.REPOINT,
            f"replicate from {master}",
            source=master,
            source_name=new.unresolved_hostname,
            threads=threads if threads is Threads.RECEIVER and stays_stopped(replica) else Threads.DEFAULT,
            options=RepointOptions(discards_surplus=bool(expendable)),
            gtid_set=expendable,
        ),
    )
    return Plan(name=REJOIN, subject=lost, steps=in_sequence(steps))


def attach_steps(
    server: Instance,
    master: Instance,
    servers: Servers,
    rules: RejoinRules,
    *,
    may_acknowledge: bool = True,
    has_own_channel: bool = False,
) -> list[Step]:
    """Return the steps that attach a server with no source, ending with REJOIN. Raises MoveRefusedError.

    With ``has_own_channel``, the server still has a channel, whose account can be read before it is removed.
    """
    if reason := why_filters_would_return(server, servers):
        raise MoveRefusedError(reason)
    template = _channel_template(
        server, master, servers, queries_account=rules.queries_account, has_own_channel=has_own_channel
    )
    like = f", with the channel settings of {template.key}" if template != master else ""
    may_acknowledge = may_acknowledge and server.semi_sync_available and not rules.is_managed
    steps = [
        step(
            server,
            StepKind.SET_READ_ONLY,
            "set it read-only, if possible for privileged accounts too",
            options=ReadOnlyOptions(all_accounts=True),
        )
    ]
    if server.semi_sync_master_enabled:
        steps.append(disable_source_step(server))
    steps += detach_external_steps(server, servers, master=master.key)
    removal = ""
    if has_leftover_channel(master, server):
        if master.maintenance:
            raise MoveRefusedError(
                Prose(
                    f"{master.key} is in maintenance, but its stopped channel to {server.key} must be "
                    "removed: first run ",
                    Command("end-maintenance", master.key),
                )
            )
        removal = f"remove the stopped channel of {master.key} to it, and "
    join = step(
        server,
        StepKind.REJOIN,
        f"{removal}replicate from {master.key}{like}, provided that it has no extra transactions",
        source=master.key,
        source_name=master.unresolved_hostname,
        semi_sync_replica=may_acknowledge and _should_acknowledge(template, master),
        options=RejoinOptions(template.key),
        undo=f"remove its channel to {master.key}",
    )
    events = stop_scheduler_steps(server, required=False) if server.scheduled_events else ()
    return [*steps, *events, *_disable_semi_sync_steps(server, rules), join]


def has_leftover_channel(master: Instance, server: Instance) -> bool:
    """Return whether the master's only channel is a stopped one to the server, which a rejoin removes."""
    links = [(channel.master_key, channel.receiver_state) for channel in master.channels]
    return links == [(server.key, ThreadState.STOPPED)]


def _disable_semi_sync_steps(server: Instance, rules: RejoinRules) -> list[Step]:
    off = step(
        server,
        StepKind.SEMI_SYNC_REPLICA,
        "disable semi-sync until it has caught up",
        options=SemiSyncOptions(enabled=False),
    )
    return [off] if rules.is_managed and server.semi_sync_replica_enabled else []


def _should_acknowledge(template: Instance, new: Instance) -> bool:
    return new.semi_sync_master_enabled if template == new else template.semi_sync_replica_enabled


def _channel_template(
    old: Instance, new: Instance, servers: Servers, *, queries_account: bool, has_own_channel: bool
) -> Instance:
    """Return the server to copy the account and TLS settings from, preferably a replica of the new master."""
    replicas = [
        peer for peer in servers.replicas_of(new.key) if peer.key != old.key and peer.is_last_check_valid
    ]
    by_gtid = [replica for replica in replicas if replica.uses_gtid]
    if replicas and not by_gtid:
        raise MoveRefusedError(
            f"the replicas of {new.key} do not use GTID: attach {old.key} as a replica manually"
        )
    if not queries_account and (old.is_mariadb or not by_gtid):
        if has_own_channel and not old.is_mariadb:
            return old
        why = "MariaDB has no table for it" if old.is_mariadb else f"{new.key} has no reachable replica"
        raise UnknownAccountError(
            f"the replication account for {old.key} is unknown, because {why}: {credentials_fix(servers)}"
        )
    return max(by_gtid, key=lambda replica: replica.semi_sync_replica_enabled, default=new)


def _check_can_rejoin(old: Instance, new: Instance, servers: Servers, had: str) -> None:
    if old.is_being_rebuilt:
        raise MoveRefusedError(rejoin_advice(old, new))
    if old.is_half_rewound:
        untag = Command("untag", old.key, f"--tag {INCOMPLETE_REWIND}")
        advice = Prose(rebuild_advice(old), "; or, if you have replaced its data, run ", untag)
        raise MoveRefusedError(Prose(f"{old.key} is half rewound: ", advice))
    is_leftover = new.master_key == old.key and new.receiver_state is ThreadState.STOPPED
    has_source = new.is_replica and not new.is_co_master and not is_leftover
    if not is_master_in_service(new) or has_source:
        raise MoveRefusedError(f"{new.key} is not a writable master")
    reason = why_not_comparable(old, new)
    if reason:
        raise MoveRefusedError(reason)
    if extra_transactions(old, new):
        raise MoveRefusedError(rejoin_advice(old, new))
    before, ours, theirs = (
        parse_gtids(text, mariadb=old.is_mariadb) for text in (had, old.executed, new.executed)
    )
    reason = why_gtid_state_incomplete(before, ours, theirs) or why_cannot_catch_up(old, new)
    if reason:
        raise MoveRefusedError(
            Prose(f"{old.key}: {reason}; correct its GTID state, or ", rebuild_advice(old))
        )
    if reason := why_would_skip(old, new):
        raise MoveRefusedError(reason)
    if reason := why_cannot_follow(old, new, servers.policy):
        raise MoveRefusedError(Prose(f"{reason}; fix that, or ", rebuild_advice(old)))
