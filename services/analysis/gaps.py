"""Structure warnings that orchestray adds to orchestrator's. Each message gives the cause and the fix."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Literal

from services.analysis.codes import AnalysisCode
from services.analysis.external_sources import (
    external_channel_warning,
    undeclared_source_warning,
)
from services.analysis.facts import Facts
from services.analysis.finding import Finding, finding_of
from services.analysis.groups import lost_quorum_warning, offline_member_warning
from services.analysis.master_findings import deposed_master_advice, promoted_member_findings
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
from services.analysis.server_findings import writable_replica_warning
from services.analysis.server_ids import duplicate_server_id_warning
from services.analysis.stranded_servers import (
    lost_replica_warning,
    master_of,
    missed_member_findings,
)
from services.analysis.structure import lacks_gtid
from services.cluster_record.leftover_channels import kept_channel_advice, leftover_channel_advice
from services.model.advice import NO_ADVICE, Advice, Command
from services.model.durability_policy import UNMANAGED
from services.model.instance import Instance
from services.model.poll_timeouts import as_last_seen, has_timed_out, is_stalled
from services.model.topology.tree import Cluster, Topology
from services.planning.fitness import closed_advice

_Code = AnalysisCode
LISTED_ONLY = (
    _Code.WRITABLE_REPLICA,
    _Code.NO_WRITEABLE_MASTER,
    _Code.GROUP_QUORUM_LOST,
    _Code.GROUP_MEMBER_OFFLINE,
)
"""The API lists these under narrower conditions than their rules, which need the whole cluster."""


def collect_warnings(facts: Facts, topology: Topology, policy: AnalysisPolicy) -> list[Finding]:
    """Return the findings of a server's entry. A master's include those of the servers that it misses."""
    server, cluster, is_live = facts.instance, topology.cluster_of(facts.instance.key), topology.is_live
    assert cluster is not None, f"{server.key} is in no cluster"
    # A deposed master is excluded, because its commits must stay blocked.
    is_master = is_live and not cluster.is_fragment and cluster.master_key == server.key
    durability = policy.durability(cluster.name, cluster.alias) if is_master else UNMANAGED
    seen = replace(facts, is_valid=True, instance=as_last_seen(server)) if has_timed_out(server) else facts
    is_managed = durability.is_managed and seen.is_valid
    is_up = seen.is_valid or server.last_check_outcome.has_replied
    deposed = _deposed_master_warning(server, topology, policy)
    undeclared = is_live and undeclared_source_warning(facts, topology)
    is_exposed = not (undeclared or server.read_only or server.is_downtimed)
    lost = (
        is_live
        and not deposed
        and (unfinished_promotion_warning(server, topology) or lost_replica_warning(seen.instance, topology))
    )
    results: dict[AnalysisCode, Advice | Iterator[Finding] | Literal[False]] = {
        _Code.NO_FAILOVER_SUPPORT: is_live and _gtid_warning(seen),
        _Code.MISSING_PRIVILEGES: _privilege_warning(server, cluster, policy),
        _Code.SEMI_SYNC_NOT_LOSSLESS: is_live
        and not (is_managed or cluster.is_fragment)
        and semi_sync_gap(seen),
        _Code.GROUP_QUORUM_LOST: lost_quorum_warning(server),
        _Code.GROUP_MEMBER_OFFLINE: is_live and offline_member_warning(server, topology),
        _Code.EXTERNAL_SOURCE: undeclared
        or ((is_master or server.in_group) and external_channel_warning(facts, policy)),
        _Code.WRITABLE_REPLICA: is_exposed
        and policy.recovers_master(cluster.name, cluster.alias)
        and writable_replica_warning(seen.instance, topology),
        _Code.DEPOSED_MASTER: deposed,
        _Code.DUPLICATE_SERVER_ID: is_live and duplicate_server_id_warning(facts),
        _Code.LOST_REPLICA: lost,
        _Code.COMMITS_BLOCKED: is_master
        and blocked_commits_warning(seen if is_stalled(server) else facts, durability),
        _Code.ACKNOWLEDGER_STOPPED: is_master and stopped_acknowledgers_warning(seen),
        _Code.CLOSED_MASTER: is_master and seen.is_valid and _closed_warning(server),
        _Code.UNPROTECTED_MASTER: (is_managed or (is_master and is_up and server.confirmed_alone.is_known))
        and unprotected_master_warning(server, facts.replicas, durability),
        _Code.DURABILITY_POLICY_NOT_MET: is_managed
        and unmet_policy_warning(server, facts.replicas, durability),
        _Code.DETACHED_MEMBER: is_master and missed_member_findings(facts, topology, durability),
        _Code.NO_WRITEABLE_MASTER: is_master and read_only_ring_warning(server, topology),
        _Code.SECOND_WRITER: is_master and promoted_member_findings(server, topology),
        _Code.MASTER_LOST_DATA: is_master and lost_data_warning(seen),
        _Code.LEFTOVER_CHANNEL: is_master
        and seen.is_valid
        and (leftover_channel_advice(server) or kept_channel_advice(server)),
        _Code.APPLIER_BLOCKED: is_live and not is_master and blocked_applier_warning(seen),
        _Code.EVENTS_ON_REPLICA: not (is_master or server.in_group) and _events_warning(seen.instance),
    }
    found: list[Finding] = []
    for code, result in results.items():
        if result:
            found += [finding_of(code, server.key, result)] if isinstance(result, Advice) else result
    return found


def _closed_warning(master: Instance) -> Advice:
    closed = NO_ADVICE if master.read_only else closed_advice(master)
    return closed and Advice(f"{master.key} {closed.cause}", closed.fix)


def _gtid_warning(facts: Facts) -> Advice:
    """Warn about replicas without GTID, even if they use Pseudo-GTID, which orchestrator would accept."""
    master = facts.instance
    if (
        not lacks_gtid(facts)
        or not facts.is_valid
        or not any(replica.is_last_check_valid for replica in facts.replicas)
    ):
        return NO_ADVICE
    pseudo = ", and orchestray does not use Pseudo-GTID" if master.using_pseudo_gtid else ""
    effect = "can be refused" if master.is_mariadb else "loses the replicas that are behind"
    first = (
        ""
        if master.is_mariadb or master.gtid_mode == "ON"
        else "enable gtid_mode online (docs/reference/versions.md), then "
    )
    return Advice(
        f"not all replicas of {master.key} use GTID{pseudo}, so a failover {effect}",
        f"{first}run ",
        Command("enable-gtid", options="-i REPLICA"),
        " for each",
    )


def _events_warning(replica: Instance) -> Advice:
    if not (replica.scheduled_events and replica.events_may_ignore_read_only and replica.is_last_check_valid):
        return NO_ADVICE
    return Advice(
        f"scheduled events such as {replica.scheduled_events[0]} run on {replica.key}, and can "
        "write despite read_only",
        "set event_scheduler = OFF there, in its option file too",
    )


def _privilege_warning(server: Instance, cluster: Cluster, policy: AnalysisPolicy) -> Advice:
    """Warn about missing privileges that would break a recovery, if automatic recovery is enabled."""
    filters = policy.recovers_master, policy.recovers_intermediate_master
    if not server.lacking_privileges or not any(
        recovers(cluster.name, cluster.alias) for recovers in filters
    ):
        return NO_ADVICE
    fix = server.missing_grant and f"on {cluster.master_key}: {server.missing_grant};"
    return Advice(f"failover may fail on {server.key}: the account lacks {server.lacking_privileges}", fix)


def _deposed_master_warning(instance: Instance, topology: Topology, policy: AnalysisPolicy) -> Advice:
    """Explain how a reachable deposed master can rejoin. It is empty if it should not be reported."""
    fragment = topology.cluster_of(instance.key)
    if fragment is None or not fragment.is_fragment or fragment.master_key != instance.key:
        return NO_ADVICE
    if not fragment.id or not instance.is_last_check_valid or instance.is_replica:
        return NO_ADVICE
    if (master := master_of(instance, topology)) is None:
        return NO_ADVICE
    is_needed = topology.is_live and not any(
        replica.replication_running for replica in topology.replicas_of(master.key)
    )
    cluster = topology.cluster_of(master.key)
    if not is_needed and not (cluster and policy.reports_deposed(cluster.name, cluster.alias)):
        return NO_ADVICE
    return deposed_master_advice(instance, master, topology, policy)
