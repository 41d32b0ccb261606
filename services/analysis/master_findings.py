"""Finds what keeps a cluster from having exactly one safe writer, and the servers that it left behind."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from services.analysis.codes import AnalysisCode
from services.analysis.families import Family
from services.analysis.finding import Finding, finding_of
from services.analysis.outages import read_only_advice, read_only_ring_warning
from services.analysis.policy import AnalysisPolicy
from services.analysis.semi_sync import regain_acknowledger_fix
from services.analysis.server_findings import failed_check, unreachable_finding
from services.analysis.stranded_servers import (
    describe_lost,
    detached_member_finding,
    former_master_warning,
    master_of,
    rebuild_prerequisite,
    rejoin_or_rebuild,
)
from services.cluster_record.lost_data import describe_data_loss, is_second_writer
from services.cluster_record.outside_promotions import is_ahead_of
from services.model.advice import Advice, Command, Prose, merged
from services.model.commit_wait import is_waiting_for_ack
from services.model.durability_policy import UNMANAGED, is_master_in_service, is_unprotected
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.rejoin_state import rejoin_advice, unfinished_rebuild_advice
from services.model.topology.ancestry import was_never_polled
from services.model.topology.tree import Cluster, Topology
from services.planning.compatibility import why_settings_incompatible

_Code = AnalysisCode


def unreachable_master_finding(master: Instance) -> Finding:
    label, reason, fix = failed_check(master)
    advice = Advice(reason, fix if master.last_check_outcome.has_replied or not master.seen_at else "")
    return finding_of(
        _Code.UNREACHABLE_MASTER, master.key, advice, detail=master.last_check_error, label=label
    )


def read_only_findings(
    master: Instance, servers: Sequence[Instance], topology: Topology, outage: Advice
) -> Iterator[Finding]:
    """Report a read-only master. ``outage`` is the advice of its entry, if that lists it as one."""
    advice = read_only_ring_warning(master, topology) or outage
    has_writer = any(server.is_last_check_valid and not server.read_only for server in servers)
    if advice or (len(servers) > 1 and not has_writer and not master.is_standby):
        yield finding_of(_Code.NO_WRITEABLE_MASTER, master.key, advice or read_only_advice(master, topology))


def semi_sync_findings(master: Instance, topology: Topology, *, lacks_replicas: bool) -> Iterator[Finding]:
    """Report a writable master whose commits wait although it has its replicas, or have stopped waiting."""
    key = master.key
    if is_waiting_for_ack(master.commit_wait):
        waits = Advice(f"the commits of {key} wait for a semi-sync replica")
        yield from () if lacks_replicas else [finding_of(_Code.COMMITS_BLOCKED, key, waits)]
    elif _has_fallen_back(master) and topology.replicas_of(key):
        yield fallback_finding(master, topology.replicas_of(key))


def fallback_finding(master: Instance, replicas: Sequence[Instance]) -> Finding:
    text = Advice(
        f"semi-sync has timed out on {master.key}, so it confirms commits that no replica has",
        regain_acknowledger_fix(master, replicas, UNMANAGED),
    )
    return finding_of(
        _Code.NOT_ENOUGH_VALID_SEMI_SYNC_REPLICAS, master.key, text, label="commits asynchronously"
    )


def fragment_advice(root: Instance, fragment: Cluster, topology: Topology, policy: AnalysisPolicy) -> Advice:
    if (master := master_of(root, topology)) is not None:
        return _root_finding(root, master, topology, policy, is_old_master=True).advice
    return merged(found.advice for found in lone_fragment_findings(root, topology.instances_of(fragment)))


def _has_fallen_back(master: Instance) -> bool:
    return (
        master.semi_sync_master_enabled and not master.semi_sync_master_status and not is_unprotected(master)
    )


def lone_fragment_findings(root: Instance, servers: Sequence[Instance]) -> Iterator[Finding]:
    """Report a cluster whose recorded master follows a deposed master, as after a failback by hand."""
    if any(server.is_last_check_valid and not server.read_only for server in servers):
        return
    recorded = next((server for server in servers if server.cluster_record.master == server.key), None)
    if recorded is None or recorded.key == root.key:
        text = f"{root.key} was replaced, and the master of its cluster is no longer known"
        yield Finding(_Code.LOST_REPLICA, root.key, text, Prose("run ", Command("forget", root.key)))
        return
    reason = (
        f"no server is writable: {root.key} is kept read-only because {recorded.key} replaced it, but "
        f"{recorded.key} replicates from it again"
    )
    fix = Prose(f"to keep {recorded.key} as the master, run ", Command("reset-replica", recorded.key))
    failback = Prose(Command("end-deposal", root.key), " and then ", Command("set-writeable", root.key))
    if root.is_last_check_valid and is_ahead_of(recorded, servers, root):
        reason += f"; {root.key} lacks transactions of {recorded.key}"
        fix = Prose(fix, f"; to give up its writes and fail back to {root.key}, run ", failback)
    elif root.is_last_check_valid:
        fix = Prose(f"to make {root.key} the master again, run ", failback, "; ", fix)
    yield Finding(_Code.NO_WRITEABLE_MASTER, root.key, reason, fix, label="read-only, kept as an old master")


def detached_findings(
    family: Family,
    master: Instance,
    topology: Topology,
    policy: AnalysisPolicy,
    lost: Mapping[InstanceKey, Finding],
) -> Iterator[Finding]:
    """Report each server outside the master's tree. ``lost`` has those that their own entry calls lost."""
    for tree in family.detached:
        for server in topology.instances_of(tree):
            found = None
            if server.is_being_rebuilt:
                found = _unfinished_rebuild_finding(server, master, topology)
            elif server.key == tree.master_key:
                found = _root_finding(server, master, topology, policy, is_old_master=tree.is_fragment)
            elif server.is_last_check_valid:
                text = f"{server.key} replicates from {server.master_key}, which is not the master"
                remedy = rejoin_or_rebuild(server, master, topology)
                found = finding_of(_Code.LOST_REPLICA, server.key, remedy.after(text), label="left behind")
            is_lost = found is not None and found.code is _Code.LOST_REPLICA
            yield from filter(None, (found, None if is_lost else lost.get(server.key)))


def _unfinished_rebuild_finding(server: Instance, master: Instance, topology: Topology) -> Finding:
    """Report a server whose rebuild has begun. It is planned work for as long as that rebuild runs."""
    if server.is_last_check_valid and not (server.read_only or master.read_only):
        return _second_writer_finding(server, master, is_old_master=True)
    text = unfinished_rebuild_advice(server).also(rebuild_prerequisite(server, master, topology))
    if not server.is_last_check_valid:
        text = Advice(text.cause, "start it with read_only = ON, so that no client writes to it; ", text.fix)
    return finding_of(_Code.LOST_REPLICA, server.key, text, label="not rebuilt yet")


def _root_finding(
    server: Instance, master: Instance, topology: Topology, policy: AnalysisPolicy, *, is_old_master: bool
) -> Finding:
    key = server.key
    if not server.is_last_check_valid:
        if not is_old_master or server.last_check_outcome.has_replied:
            return unreachable_finding(server)
        text, label = former_master_warning(server), "old master, fenced if it returns"
        return finding_of(_Code.LOST_REPLICA, key, text, detail=server.last_check_error, label=label)
    if not server.read_only and not master.read_only:
        return _second_writer_finding(server, master, is_old_master=is_old_master)
    if is_old_master:
        text = deposed_master_advice(server, master, topology, policy)
        return finding_of(_Code.DEPOSED_MASTER, key, text, label="old master, does not replicate")
    if server.is_lost_in_recovery and server.master_key.is_detached:
        text = rejoin_or_rebuild(server, master, topology).after(describe_lost(server))
        return finding_of(_Code.LOST_REPLICA, key, text, label="left behind, and detached")
    return detached_member_finding(server, master, topology)


def deposed_master_advice(
    instance: Instance, master: Instance, topology: Topology, policy: AnalysisPolicy
) -> Advice:
    is_in_doubt = master.read_only and (not is_master_in_service(master) or describe_data_loss(master, ()))
    if (is_in_doubt or was_never_polled(master)) and not instance.is_being_rebuilt:
        return Advice(f"{instance.key} is deposed", "it can rejoin once its cluster has a writable master")
    mismatch = why_settings_incompatible(instance, master, policy.replication)
    return rejoin_advice(instance, master, mismatch, rebuild_prerequisite(instance, master, topology))


def promoted_member_findings(master: Instance, topology: Topology) -> Iterator[Finding]:
    """Report the members that were promoted by hand while the master was away."""
    for member in () if master.read_only else master.cluster_record.members:
        server = topology.instances.get(member.key)
        if server is not None and server.is_last_check_valid and is_second_writer(server, member, master):
            yield _second_writer_finding(server, master)


def _second_writer_finding(server: Instance, master: Instance, *, is_old_master: bool = False) -> Finding:
    key = server.key
    separate = "" if is_old_master else "; if it is a separate cluster, forget it and discover it again"
    reason = f"{key} accepts writes beside the master {master.key}, so their data can diverge"
    fix = Prose("run ", Command("set-read-only", key), f", and compare their data{separate}")
    if master.last_check_outcome.is_connection_failure and not is_old_master:
        first = Prose(Command("reset-replica", key), ", then ") if server.is_replica else ""
        reason = (
            f"{key} was promoted while {master.key} was down, and each may have writes that the other lacks"
        )
        fix = Prose(
            f"start {master.key} read-only and compare their data; to continue with {key} and lose the "
            "writes that it lacks, run ",
            first,
            Command("follow-promotion", master.key, other=key),
        )
    return Finding(_Code.SECOND_WRITER, key, reason, fix, label="second writer")
