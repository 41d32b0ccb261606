"""Structure warnings that orchestray adds to orchestrator's. Each message gives the cause and the fix."""

from __future__ import annotations

from services.analysis.codes import AnalysisCode
from services.analysis.external_sources import (
    external_channel_warning,
    filter_advice,
    undeclared_source_warning,
)
from services.analysis.facts import Facts
from services.analysis.groups import lost_quorum_warning, offline_member_warning
from services.analysis.outages import read_only_ring_warning, unfinished_promotion_warning
from services.analysis.policy import AnalysisPolicy
from services.analysis.restored_masters import lost_data_warning
from services.analysis.semi_sync import (
    blocked_applier_warning,
    blocked_commits_warning,
    semi_sync_gap,
    stopped_acknowledgers_warning,
    unmet_policy_warning,
    unprotected_master_warning,
)
from services.analysis.server_ids import duplicate_server_id_warning
from services.analysis.stranded_servers import (
    detached_members_warning,
    lost_replica_warning,
    master_of,
    rebuild_prerequisite,
)
from services.analysis.structure import lacks_gtid
from services.cluster_record.leftover_channels import leftover_channel_advice
from services.cluster_record.lost_data import describe_data_loss, is_second_writer
from services.model.durability_policy import UNMANAGED, is_master_in_service
from services.model.instance import Instance
from services.model.rejoin_state import rebuild_advice, rejoin_advice
from services.model.topology.aliases import REBUILDING
from services.model.topology.ancestry import was_never_polled
from services.model.topology.tree import Topology
from services.planning.compatibility import why_settings_incompatible
from services.planning.fitness import closed_warning

__all__ = ["collect_warnings", "deposed_master_advice", "second_writer_warning", "writable_replica_warning"]


def collect_warnings(facts: Facts, topology: Topology, policy: AnalysisPolicy) -> dict[AnalysisCode, str]:
    instance, cluster, is_live = facts.instance, topology.cluster_of(facts.instance.key), topology.is_live
    # A deposed master is excluded, because its commits must stay blocked.
    is_master = (
        is_live and cluster is not None and not cluster.is_fragment and cluster.master_key == instance.key
    )
    durability = (
        policy.durability(cluster.name, cluster.alias) if cluster is not None and is_master else UNMANAGED
    )
    is_managed = durability.is_managed and facts.is_valid
    is_left = cluster is not None and cluster.is_fragment
    deposed = _deposed_master_warning(instance, topology, policy)
    undeclared = undeclared_source_warning(facts, topology) if is_live else ""
    messages = {
        AnalysisCode.NO_FAILOVER_SUPPORT: _gtid_warning(facts) if is_live else "",
        AnalysisCode.MISSING_PRIVILEGES: _privilege_warning(instance, topology, policy),
        AnalysisCode.SEMI_SYNC_NOT_LOSSLESS: semi_sync_gap(facts)
        if is_live and not (is_managed or is_left)
        else "",
        AnalysisCode.GROUP_QUORUM_LOST: lost_quorum_warning(instance),
        AnalysisCode.GROUP_MEMBER_OFFLINE: offline_member_warning(instance, topology) if is_live else "",
        AnalysisCode.EXTERNAL_SOURCE: undeclared
        or (external_channel_warning(facts, policy) if is_master or instance.in_group else ""),
        AnalysisCode.WRITABLE_REPLICA: writable_replica_warning(instance, topology)
        if not (undeclared or instance.read_only or instance.is_downtimed)
        and cluster is not None
        and policy.recovers_master(cluster.name, cluster.alias)
        else "",
        AnalysisCode.DEPOSED_MASTER: deposed,
        AnalysisCode.DUPLICATE_SERVER_ID: duplicate_server_id_warning(facts) if is_live else "",
        AnalysisCode.LOST_REPLICA: (
            unfinished_promotion_warning(instance, topology) or lost_replica_warning(instance, topology)
        )
        if is_live and not deposed
        else "",
        AnalysisCode.COMMITS_BLOCKED: blocked_commits_warning(facts, durability) if is_master else "",
        AnalysisCode.ACKNOWLEDGER_STOPPED: stopped_acknowledgers_warning(facts) if is_master else "",
        AnalysisCode.CLOSED_MASTER: closed_warning(instance)
        if is_master and facts.is_valid and not instance.read_only
        else "",
        AnalysisCode.UNPROTECTED_MASTER: unprotected_master_warning(instance) if is_managed else "",
        AnalysisCode.DURABILITY_POLICY_NOT_MET: unmet_policy_warning(instance, facts.replicas, durability)
        if is_managed
        else "",
        AnalysisCode.DETACHED_MEMBER: detached_members_warning(facts, topology, durability)
        if is_master
        else "",
        AnalysisCode.NO_WRITEABLE_MASTER: read_only_ring_warning(instance, topology) if is_master else "",
        AnalysisCode.SECOND_WRITER: second_writer_warning(instance, topology) if is_master else "",
        AnalysisCode.MASTER_LOST_DATA: lost_data_warning(facts) if is_master else "",
        AnalysisCode.LEFTOVER_CHANNEL: leftover_channel_advice(instance)
        if is_master and facts.is_valid
        else "",
        AnalysisCode.APPLIER_BLOCKED: blocked_applier_warning(facts) if is_live and not is_master else "",
        AnalysisCode.EVENTS_ON_REPLICA: "" if is_master or instance.in_group else _events_warning(instance),
    }
    return {code: text for code, text in messages.items() if text}


def _gtid_warning(facts: Facts) -> str:
    """Warn about replicas without GTID, even if they use Pseudo-GTID, which orchestrator would accept."""
    master = facts.instance
    if (
        not lacks_gtid(facts)
        or not facts.is_valid
        or not any(replica.is_last_check_valid for replica in facts.replicas)
    ):
        return ""
    pseudo = ", and orchestray does not use Pseudo-GTID" if master.using_pseudo_gtid else ""
    effect = "can be refused" if master.is_mariadb else "loses the replicas that are behind"
    first = (
        ""
        if master.is_mariadb or master.gtid_mode == "ON"
        else "enable gtid_mode online (docs/reference/versions.md), then "
    )
    return (
        f"not all replicas of {master.key} use GTID{pseudo}, so a failover {effect}: {first}run "
        "`orchestray -c enable-gtid -i REPLICA` for each"
    )


def _events_warning(replica: Instance) -> str:
    if not (replica.scheduled_events and replica.events_may_ignore_read_only and replica.is_last_check_valid):
        return ""
    return (
        f"scheduled events such as {replica.scheduled_events[0]} run on {replica.key}, and can write despite "
        "read_only: set event_scheduler = OFF there, in its option file too"
    )


def _privilege_warning(instance: Instance, topology: Topology, policy: AnalysisPolicy) -> str:
    """Warn about missing privileges that would break a recovery, if automatic recovery is enabled."""
    cluster = topology.cluster_of(instance.key)
    if not instance.lacking_privileges or cluster is None:
        return ""
    filters = policy.recovers_master, policy.recovers_intermediate_master
    if not any(recovers(cluster.name, cluster.alias) for recovers in filters):
        return ""
    return f"failover may fail on {instance.key}: the account lacks {instance.lacking_privileges}"


def writable_replica_warning(instance: Instance, topology: Topology) -> str:
    """Warn about a writable replica, such as a restarted former master."""
    is_ordinary = instance.is_replica and not instance.is_co_master and not instance.is_group_member
    if instance.read_only or not is_ordinary or not instance.is_last_check_valid:
        return ""
    if instance.master_key.is_detached and instance.cluster_record.master == instance.key:
        return (  # setting it read-only would stop the cluster's writes
            f"{instance.key} is the master, but has a detached channel from its time as a replica: remove it "
            f"with `orchestray -c reset-replica -i {instance.key}`"
        )
    return (
        f"{instance.key} is a replica and is writable: set it read-only (`orchestray -c set-read-only -i "
        f"{instance.key}`), and put read_only = ON in its option file"
    ) + (f"; but {filter_advice(instance)}" if topology.replicas_of(instance.key) else "")


def _deposed_master_warning(instance: Instance, topology: Topology, policy: AnalysisPolicy) -> str:
    """Explain how a reachable deposed master can rejoin. Return "" if it should not be reported."""
    fragment = topology.cluster_of(instance.key)
    if fragment is None or not fragment.is_fragment or fragment.master_key != instance.key:
        return ""
    if not fragment.id or not instance.is_last_check_valid or instance.is_replica:
        return ""
    if (master := master_of(instance, topology)) is None:
        return ""
    is_needed = topology.is_live and not any(
        replica.replication_running for replica in topology.replicas_of(master.key)
    )
    cluster = topology.cluster_of(master.key)
    if not is_needed and not (cluster and policy.reports_deposed(cluster.name, cluster.alias)):
        return ""
    return deposed_master_advice(instance, master, topology, policy)


def deposed_master_advice(
    instance: Instance, master: Instance, topology: Topology, policy: AnalysisPolicy
) -> str:
    is_in_doubt = master.read_only and (not is_master_in_service(master) or describe_data_loss(master, ()))
    if (is_in_doubt or was_never_polled(master)) and instance.downtime_reason != REBUILDING:
        return f"{instance.key} is deposed, and can rejoin once its cluster has a writable master"
    rebuild = rebuild_advice(instance)
    return rejoin_advice(
        instance, master, why_settings_incompatible(instance, master, policy.replication)
    ).replace(rebuild, rebuild + rebuild_prerequisite(instance, master, topology))


def second_writer_warning(master: Instance, topology: Topology) -> str:
    """Warn about members that accept writes alongside a master that was made writable in their absence."""
    if master.read_only:
        return ""
    members = ((member, topology.instances.get(member.key)) for member in master.cluster_record.members)
    return "; ".join(
        _second_writer_advice(server, master)
        for member, server in members
        if server is not None and server.is_last_check_valid and is_second_writer(server, member, master)
    )


def _second_writer_advice(server: Instance, master: Instance) -> str:
    promoted = f"{server.key} was promoted while {master.key} was down"
    if master.last_check_outcome.is_connection_failure:
        follow = f"`orchestray -c follow-promotion -i {master.key} -d {server.key}`"
        if server.is_replica:
            follow = f"`orchestray -c reset-replica -i {server.key}`, then {follow}"
        return (
            f"{promoted}, and each may have writes that the other lacks: start {master.key} read-only and "
            f"compare their data; to continue with {server.key} and lose the writes that it lacks, run "
            f"{follow}"
        )
    return (
        f"{promoted}, and both accept writes: set one of them read-only with `orchestray -c set-read-only -i "
        f"{server.key}`, and compare their data; if it is a separate cluster, forget it and discover it again"
    )
