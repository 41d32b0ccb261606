"""Findings about members of a replication group or Galera cluster that are up, but no longer take part."""

from __future__ import annotations

from collections.abc import Iterator

from services.analysis.codes import AnalysisCode, RecoveryKind
from services.analysis.facts import Facts
from services.analysis.finding import Finding, finding_of
from services.analysis.problems import Problem
from services.model.advice import NO_ADVICE, Advice
from services.model.instance import Instance
from services.model.poll_timeouts import as_last_seen
from services.model.topology.tree import Topology

_OUT_OF_GROUP = ("OFFLINE", "ERROR")
_STALE_REPLICAS = Problem(
    AnalysisCode.DEAD_REPLICATION_GROUP_MEMBER_WITH_REPLICAS,
    lambda _: True,
    "The member has left its group, so its replicas serve stale data",
    is_detected=True,
    recovery=RecoveryKind.DEAD_GROUP_MEMBER,
)


def lost_quorum_warning(member: Instance) -> Advice:
    if not member.is_last_check_valid or member.has_group_quorum:
        return NO_ADVICE
    force = "pc.bootstrap" if member.is_galera_node else "group_replication_force_members"
    return Advice(
        f"{member.key} has lost the quorum of its group and cannot commit",
        "start or reconnect the other members; only if they are permanently down, force a new "
        f"quorum by hand with {force}",
    )


def offline_member_warning(member: Instance, topology: Topology) -> Advice:
    is_apart = member.is_last_check_valid and member.group_state == "OFFLINE" and not member.read_only
    if is_apart and any(
        peer.replication_group_name == member.configured_group and peer.serves_group
        for peer in topology.instances.values()
    ):
        return Advice(
            f"{member.key} is writable outside its running replication group, so its data can diverge",
            "run START GROUP_REPLICATION on it, and put super_read_only = ON in its option file",
        )
    state = member.replication_group_member_state
    if not member.is_last_check_valid or state not in _OUT_OF_GROUP or not member.has_group_quorum:
        return NO_ADVICE
    fix = (
        "restart it" if member.is_galera_node else "run STOP GROUP_REPLICATION; START GROUP_REPLICATION on it"
    )
    return Advice(
        f"{member.key} has left its group ({state}) and serves stale data", f"to bring it back, {fix}"
    )


def group_findings(
    member: Instance, topology: Topology, *, has_majority: bool, is_ignored: bool, is_analysed: bool
) -> Iterator[Finding]:
    """Report a member that cannot commit. While a majority can, it is only one server that has failed."""
    key, state = member.key, member.replication_group_member_state.lower()
    lost = lost_quorum_warning(member) if is_analysed else NO_ADVICE
    left = offline_member_warning(member, topology) if is_analysed else NO_ADVICE
    if lost and not has_majority:
        yield finding_of(AnalysisCode.GROUP_QUORUM_LOST, key, lost)
    is_known = bool(member.replication_group_name) and as_last_seen(member).is_last_check_valid
    is_offline = is_known and state != "online" and not is_ignored
    offline = Advice(f"{key} is {state or 'not online'} in its group") if is_offline else NO_ADVICE
    if advice := (has_majority and lost) or left or offline:
        label = f"group member, {state}" if is_offline else ""
        yield finding_of(AnalysisCode.GROUP_MEMBER_OFFLINE, key, advice, label=label)


def with_stale_replicas(problem: Problem, facts: Facts, topology: Topology) -> Problem:
    """Treat a member that has left a working group like a dead one, so that its replicas are moved."""
    member = facts.instance
    has_left = member.replication_group_member_state in _OUT_OF_GROUP or not member.has_group_quorum
    if not has_left or not facts.is_valid or not facts.count_valid:
        return problem
    primary = topology.instances.get(member.replication_group_primary_key)
    return _STALE_REPLICAS if primary is not None and primary.serves_group else problem
