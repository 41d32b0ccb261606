"""Finds what keeps a cluster from having exactly one safe writer, and the servers that it left behind."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from services.analysis.codes import AnalysisCode
from services.analysis.families import Family
from services.analysis.finding import Finding, from_message
from services.analysis.gaps import deposed_master_advice
from services.analysis.outages import read_only_advice
from services.analysis.policy import AnalysisPolicy
from services.analysis.server_findings import failed_check, unreachable_finding
from services.analysis.stranded_servers import (
    detached_member_advice,
    former_master_warning,
    rejoin_or_rebuild,
)
from services.model.commit_wait import is_waiting_for_ack
from services.model.durability_policy import is_unprotected
from services.model.instance import Instance
from services.model.topology.aliases import REBUILDING
from services.model.topology.tree import Topology

__all__ = ["detached_findings", "writer_findings"]

_Code = AnalysisCode


def writer_findings(
    family: Family, master: Instance, servers: Sequence[Instance], topology: Topology
) -> Iterator[Finding]:
    """Yield the findings about the root of a cluster that the table of problems can miss."""
    key = master.key
    if family.cluster.is_fragment:
        yield from _lone_fragment_findings(master, servers)
    elif not master.is_last_check_valid:
        label, reason, _ = failed_check(master)
        yield from_message(_Code.UNREACHABLE_MASTER, key, reason, detail=master.last_check_error, label=label)
    elif master.read_only:
        has_writer = any(server.is_last_check_valid and not server.read_only for server in servers)
        if len(servers) > 1 and not has_writer and not master.is_standby:
            yield from_message(_Code.NO_WRITEABLE_MASTER, key, read_only_advice(master, topology))
    elif is_waiting_for_ack(master.commit_wait):
        yield from_message(_Code.COMMITS_BLOCKED, key, f"the commits of {key} wait for a semi-sync replica")
    elif _has_fallen_back(master) and topology.replicas_of(key):
        text = f"semi-sync has timed out on {key}, so it confirms commits that no replica has"
        yield from_message(
            _Code.NOT_ENOUGH_VALID_SEMI_SYNC_REPLICAS, key, text, label="commits asynchronously"
        )


def _has_fallen_back(master: Instance) -> bool:
    return (
        master.semi_sync_master_enabled and not master.semi_sync_master_status and not is_unprotected(master)
    )


def _lone_fragment_findings(root: Instance, servers: Sequence[Instance]) -> Iterator[Finding]:
    """Report a cluster whose recorded master follows a deposed master, as after a failback by hand."""
    if any(server.is_last_check_valid and not server.read_only for server in servers):
        return
    recorded = next((server for server in servers if server.cluster_record.master == server.key), None)
    if recorded is None or recorded.key == root.key:
        text = f"{root.key} was replaced, and the master of its cluster is no longer known"
        yield Finding(_Code.LOST_REPLICA, root.key, text, f"run `orchestray -c forget -i {root.key}`")
        return
    reason = (
        f"no server is writable: {root.key} is kept read-only because {recorded.key} replaced it, but "
        f"{recorded.key} replicates from it again"
    )
    fix = f"to keep {recorded.key} as the master, run `orchestray -c reset-replica -i {recorded.key}`"
    if root.is_last_check_valid:
        fix = (
            f"to make {root.key} the master again, run `orchestray -c end-deposal -i {root.key}` and then "
            f"`orchestray -c set-writeable -i {root.key}`; {fix}"
        )
    yield Finding(_Code.NO_WRITEABLE_MASTER, root.key, reason, fix, label="read-only, kept as an old master")


def detached_findings(
    family: Family, master: Instance, topology: Topology, policy: AnalysisPolicy
) -> Iterator[Finding]:
    """Yield a finding for each server outside the master's tree, unless it is being rebuilt."""
    for tree in family.detached:
        for server in topology.instances_of(tree):
            if server.downtime_reason == REBUILDING:
                continue
            if server.key == tree.master_key:
                yield _root_finding(server, master, topology, policy, is_old_master=tree.is_fragment)
            elif server.is_last_check_valid:
                text = f"{server.key} replicates from {server.master_key}, which is not the master"
                remedy = rejoin_or_rebuild(server, master, topology)
                yield from_message(_Code.LOST_REPLICA, server.key, f"{text}; {remedy}", label="left behind")


def _root_finding(
    server: Instance, master: Instance, topology: Topology, policy: AnalysisPolicy, *, is_old_master: bool
) -> Finding:
    key = server.key
    if not server.is_last_check_valid:
        if not is_old_master or server.last_check_outcome.has_replied:
            return unreachable_finding(server)
        text, label = former_master_warning(server), "old master, fenced if it returns"
        return from_message(_Code.LOST_REPLICA, key, text, detail=server.last_check_error, label=label)
    if not server.read_only and not master.read_only:
        separate = "" if is_old_master else "; if it is a separate cluster, forget it and discover it again"
        reason = f"{key} accepts writes beside the master {master.key}, so their data can diverge"
        fix = f"run `orchestray -c set-read-only -i {key}`, and compare their data{separate}"
        return Finding(_Code.SECOND_WRITER, key, reason, fix, label="second writer")
    if is_old_master:
        text = deposed_master_advice(server, master, topology, policy)
        return from_message(_Code.DEPOSED_MASTER, key, text, label="old master, does not replicate")
    text = detached_member_advice(server, master, topology)
    retired = f"; if it is retired, run `orchestray -c forget -i {key}`"
    return from_message(_Code.DETACHED_MEMBER, key, text + retired, label="has no source")
