"""Builds the status of a raft member for the API, including warnings for operators."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from services.leadership.consensus.state import Role
from services.leadership.consensus.voters import majority
from services.leadership.raft.node import RaftNode
from services.leadership.raft.state import PeerState, RaftState
from services.leadership.raft.status import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    SHUTDOWN,
    WAITING_FOR_LEADER,
    Member,
    MemberStatus,
)
from services.model.plurals import pluralize
from services.version import VERSION

_LOCKOUT_NOTE = (
    "raft members have different secrets. Without RaftSecret, the secret is derived from the MySQL password "
    "at startup, so a member that restarts after a password change is locked out: restart the other members "
    "too, and set the same RaftSecret on all of them"
)
_ONE_WAY_NOTE = (
    "it has not connected to this node; if this node's address has changed, wait for DNS caches to expire, "
    "and otherwise check the firewall"
)
_LEARNER_NOTE = "is new or has lost its log: it cannot vote until it has copied the log"


def build_member_status(node: RaftNode, *, is_leader: bool, leader_uri: str) -> MemberStatus:
    state, peers = node.state(), node.peers()
    unready = _why_not_ready(state)
    own = Member(address=state.node_id, is_reached=True, version=VERSION, problem=state.error or unready)
    members = sorted((own, *(_peer_status(peer, state) for peer in peers)), key=lambda member: member.address)
    leaving = [
        Member(address=name, is_reached=False, version="", problem=f"{name} still counts as a voter")
        for name in state.voters
        if name not in state.members
    ]
    return MemberStatus(
        bind=str(node.config.bind),
        advertise=state.node_id,
        state=_state_name(state, is_leader=is_leader),
        leader=state.leader or "",
        leader_uri=leader_uri,
        peers=state.members,
        reached=tuple(member.address for member in members if member.is_reached),
        members=(*members, *leaving),
        cluster=state.cluster,
        unready=unready,
        term=state.term,
        applied_index=state.applied_index,
        notes=tuple(_notes(node, state, members)),
    )


def _state_name(state: RaftState, *, is_leader: bool) -> str:
    if not state.takes_part:
        return SHUTDOWN
    if state.role is Role.LEADER:
        return LEADER if is_leader else CANDIDATE
    return FOLLOWER if state.leader is not None else CANDIDATE


def _why_not_ready(state: RaftState) -> str:
    if state.is_learner:
        waits = f"; waiting for {', '.join(state.waits_for)}" if state.waits_for else ""
        return f"this raft member {_LEARNER_NOTE}{waits}"
    if state.role is Role.LEADER:
        return ""
    if state.leader is not None and state.node_id not in state.voters:
        return "this raft member is not a voter yet"
    return "this raft member has not applied the leader's changes yet" if state.is_behind else ""


def _peer_status(peer: PeerState, state: RaftState) -> Member:
    is_reached, problem = peer.can_send and peer.can_receive, ""
    if not is_reached:
        problem = f"{peer.member} is not reached: {peer.error or _ONE_WAY_NOTE}"
    elif peer.problem:
        problem = f"{peer.member} reports: {peer.problem}"
    elif peer.is_learner:
        problem = f"{peer.member} {_LEARNER_NOTE}"
    elif state.takes_part and not state.is_learner and peer.member not in state.voters:
        problem = f"{peer.member} is not a voter yet"
    return Member(address=peer.member, is_reached=is_reached, version=peer.version, problem=problem)


def _notes(node: RaftNode, state: RaftState, members: Sequence[Member]) -> Iterator[str]:
    others = [member for member in members if member.address != state.node_id]
    if state.takes_part and state.leader is None:
        yield _no_leader_note(state, node.peers())
    problems = [*(member.problem for member in others if member.problem), *node.connection_problems()]
    yield from problems
    if node.has_secret_mismatch():
        yield _LOCKOUT_NOTE
    if unready := _why_not_ready(state):
        yield unready
    if state.takes_part and not state.is_learner and state.voters != state.members:
        yield f"the voting raft members are {', '.join(state.voters)} until the membership change completes"
    if len(state.voters) == 2 or len(state.voters) == 1 < len(node.config.members):
        count = pluralize(len(state.voters), "voter")
        yield f"raft has only {count} and cannot tolerate a node failure: see `orchestray raft add`"
    if len(node.config.members) == 1 < len(state.members):
        yield "RaftNodes lists only this node: add the others, or a disk loss would create a second cluster"
    if state.failed_commands:
        yield f"{state.failed_commands} committed changes could not be applied: {state.last_failures[-1]}"


def _no_leader_note(state: RaftState, peers: Sequence[PeerState]) -> str:
    """Distinguish a cluster without a leader from a leader that has not found this node's new address."""
    if any(peer.can_send and not peer.can_receive and peer.has_leader for peer in peers):
        return WAITING_FOR_LEADER
    return f"raft has no leader: no node can recover a master{_lost_quorum_advice(state, peers)}"


def _lost_quorum_advice(state: RaftState, peers: Sequence[PeerState]) -> str:
    """Return advice for a lost quorum. A voter that rejects this member may still be part of a majority."""
    up = [peer for peer in peers if peer.member in state.voters and peer.answers]
    if any(not peer.can_send for peer in up):
        return ""
    able = 1 + sum(not peer.is_learner and not peer.problem for peer in up)
    if not state.last_index or able >= majority(len(state.voters)):
        return ""
    return (
        ", because there is no quorum; if the other members are permanently lost, stop this node and run "
        "`orchestray raft recover`"
    )
