"""Describes a raft member for the API, with the problems that an operator should know."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from services.leadership.consensus.state import Role
from services.leadership.consensus.voters import majority
from services.leadership.raft.node import RaftNode
from services.leadership.raft.state import PeerState, RaftState
from services.leadership.raft.status import CANDIDATE, FOLLOWER, LEADER, SHUTDOWN, Member, MemberStatus
from services.model.plurals import many
from services.version import VERSION

__all__ = ["status_of"]

_LOCKED_OUT = (
    "raft members have different secrets. Without RaftSecret it is derived from the MySQL password at the "
    "start, so a restart after a password change locks a member out: restart the other members too, and set "
    "the same RaftSecret on all of them"
)
_LEARNS = "is new or has lost its log: it votes when it has a copy"


def status_of(node: RaftNode, *, acts: bool, leader_uri: str) -> MemberStatus:
    state, peers = node.state(), node.peers()
    unready = _why_unready(state)
    own = Member(address=state.node_id, is_reached=True, version=VERSION, problem=state.error or unready)
    members = sorted((own, *(_member(peer, state) for peer in peers)), key=lambda one: one.address)
    leaving = [
        Member(address=name, is_reached=False, version="", problem=f"{name} still counts as a voter")
        for name in state.voters
        if name not in state.members
    ]
    return MemberStatus(
        bind=str(node.config.bind),
        advertise=state.node_id,
        state=_state(state, acts=acts),
        leader=state.leader or "",
        leader_uri=leader_uri,
        peers=state.members,
        reached=tuple(one.address for one in members if one.is_reached),
        members=(*members, *leaving),
        cluster=state.cluster,
        unready=unready,
        term=state.term,
        applied_index=state.applied_index,
        notes=tuple(_notes(node, state, members)),
    )


def _state(state: RaftState, *, acts: bool) -> str:
    if not state.takes_part:
        return SHUTDOWN
    if state.role is Role.LEADER:
        return LEADER if acts else CANDIDATE
    return FOLLOWER if state.leader is not None else CANDIDATE


def _why_unready(state: RaftState) -> str:
    if state.is_learner:
        waits = f"; waiting for {', '.join(state.waits_for)}" if state.waits_for else ""
        return f"this raft member {_LEARNS}{waits}"
    if state.role is Role.LEADER:
        return ""
    if state.leader is not None and state.node_id not in state.voters:
        return "this raft member is not among the voters yet"
    return "this raft member has not applied the leader's changes yet" if state.is_behind else ""


def _member(peer: PeerState, state: RaftState) -> Member:
    is_reached, problem = peer.can_send and peer.can_receive, ""
    if not is_reached:
        problem = f"{peer.member} is not reached: {peer.error or 'it cannot connect to this node'}"
    elif peer.problem:
        problem = f"{peer.member} reports: {peer.problem}"
    elif peer.is_learner:
        problem = f"{peer.member} {_LEARNS}"
    elif state.takes_part and not state.is_learner and peer.member not in state.voters:
        problem = f"{peer.member} is not among the voters yet"
    return Member(address=peer.member, is_reached=is_reached, version=peer.version, problem=problem)


def _notes(node: RaftNode, state: RaftState, members: Sequence[Member]) -> Iterator[str]:
    others = [one for one in members if one.address != state.node_id]
    if state.takes_part and state.leader is None:
        yield f"raft has no leader: no node can recover a master{_way_out(state, node.peers())}"
    problems = [*(one.problem for one in others if one.problem), *node.connection_problems()]
    yield from problems
    if node.has_secret_mismatch():
        yield _LOCKED_OUT
    if unready := _why_unready(state):
        yield unready
    if state.takes_part and not state.is_learner and state.voters != state.members:
        yield f"the voting raft members are {', '.join(state.voters)} until the change of members is complete"
    if earlier := [one.address for one in others if one.is_reached and not one.version]:
        yield f"an earlier release runs on {', '.join(earlier)}: cluster records are stored after its upgrade"
    if len(state.voters) == 2 or len(state.voters) == 1 < len(node.config.members):
        count = many(len(state.voters), "voter")
        yield f"raft has {count}, and survives the loss of none: see `orchestray raft add`"
    if len(node.config.members) == 1 < len(state.members):
        yield "RaftNodes names only this node: add the others, or an empty disk would start a second cluster"
    if state.failed_commands:
        yield f"{state.failed_commands} committed changes could not be applied: {state.last_failures[-1]}"


def _way_out(state: RaftState, peers: Sequence[PeerState]) -> str:
    """A voter that refuses this member may well be part of a majority."""
    up = [one for one in peers if one.member in state.voters and one.answers]
    if any(not one.can_send for one in up):
        return ""
    able = 1 + sum(not one.is_learner and not one.problem for one in up)
    if not state.last_index or able >= majority(len(state.voters)):
        return ""
    return (
        ", because no majority is up; if the others are gone for good, stop this node and run "
        "`orchestray raft recover`"
    )
