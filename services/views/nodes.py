"""Describes the orchestray nodes: the current leader, past leaders, and the effect of losing a node."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from services.model.records.audit_messages import TermStartedMessage
from services.model.records.recoveries import AuditEntry
from services.monitoring.measuring.poll_minutes import PollMinute
from services.node.interface import Node
from services.node.status import LeaderInfo, NodeIdentity, NodeStatus
from services.views.words import join_words, pluralize

_MINUTE = 60


@dataclass(frozen=True, slots=True)
class Minute:
    at: str
    polls: int
    failed: int
    median_ms: float
    p99_ms: float


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeState:
    name: str
    host: str
    version: str = ""
    is_this: bool = False
    acts: bool = False
    """Whether it is the leader. The API field ``Acts`` takes its name from this one."""
    tone: str = "ok"
    sentence: str = ""
    minutes: tuple[Minute, ...] | None = None


@dataclass(frozen=True, slots=True)
class Term:
    term: int
    node: str
    began_at: str
    reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Nodes:
    tone: str
    sentence: str
    detail: str
    setup: str
    acting_node: str
    term: int
    since: str
    count_instances: int
    nodes: tuple[NodeState, ...]
    terms: tuple[Term, ...]


def terms_from_audit(entries: Iterable[object]) -> tuple[Term, ...]:
    """Return the leadership terms, oldest first, from audit entries that are sorted newest first."""
    terms = []
    for entry in entries:
        if isinstance(entry, AuditEntry) and (begun := TermStartedMessage.decode(entry.message)):
            terms.append(Term(begun.term, begun.node, entry.at))
    return tuple(reversed(terms))


def node_display_names(status: NodeStatus, acting: LeaderInfo) -> tuple[str, str]:
    """Return the display names of this node and of the leader. The second is "" if there is no leader."""
    if status.raft is not None:
        names = _raft_display_names(status.raft.peers or (acting.me,))
        return names.get(acting.me, acting.me), names.get(acting.node, acting.node)
    active = next((node for node in status.available_nodes if node.token == status.active_node.token), None)
    other = _display_name(active or status.active_node, status)
    me = next((node for node in status.available_nodes if node.token == status.token), None)
    mine = _display_name(me, status) if me is not None else status.hostname
    return mine, mine if acting.node == acting.me else other if acting.node else ""


def _raft_display_names(peers: Sequence[str]) -> dict[str, str]:
    """Map each raft address to a display name: the host name, or the full address if members share a host."""
    hosts = {peer: peer.rpartition(":")[0] for peer in peers}
    count = Counter(hosts.values())
    return {peer: host if host and count[host] == 1 else peer for peer, host in hosts.items()}


def _display_name(node: NodeIdentity, status: NodeStatus) -> str:
    same = [other for other in status.available_nodes if other.hostname == node.hostname]
    return node.hostname if len(same) < 2 else f"{node.hostname} {node.token[:4]}"


def describe_nodes(node: Node, terms: Sequence[Term]) -> Nodes:
    status, acting = node.status(), node.acting()
    states = tuple(_store_nodes(status, node) if status.raft is None else _raft_nodes(status, acting, node))
    tone, detail = _fault_tolerance(status, states)
    names = _raft_display_names(status.raft.peers) if status.raft is not None else {}
    _, acting_name = node_display_names(status, acting)
    sentence = f"Leader: {acting_name}" if acting.node else "No leader: a dead master would not be replaced."
    return Nodes(
        tone=tone if acting.node else "down",
        sentence=sentence,
        detail=detail,
        setup=f"{'raft, ' if status.raft is not None else ''}{pluralize(len(states), 'node')}",
        acting_node=acting_name,
        term=acting.term,
        since=next((term.began_at for term in terms if term.term == acting.term), ""),
        count_instances=len(node.topology.instances),
        nodes=states,
        terms=tuple(replace(term, node=names.get(term.node, term.node)) for term in terms),
    )


def describe_lost_members(node: Node) -> str:
    status = node.status()
    states = () if status.raft is None else tuple(_raft_nodes(status, node.acting(), node))
    return _fault_tolerance(status, states)[1] if any(state.tone == "down" for state in states) else ""


def _raft_nodes(status: NodeStatus, acting: LeaderInfo, node: Node) -> Iterator[NodeState]:
    """Yield the state of each raft member. For other members, only reachability is known, not the version."""
    raft = status.raft
    assert raft is not None
    names = _raft_display_names(raft.peers)
    for name in raft.peers:
        is_this = name == raft.advertise
        is_reached = is_this or name in raft.reached
        yield NodeState(
            name=names[name],
            host=name.rpartition(":")[0] or name,
            version=status.app_version if is_this else "",
            is_this=is_this,
            acts=name == acting.node,
            tone="ok" if is_reached else "down",
            sentence="" if is_reached else f"{names[name]} is unreachable from this node.",
            minutes=_poll_statistics(node.past.polls.ended) if is_this else None,
        )


def _store_nodes(status: NodeStatus, node: Node) -> Iterator[NodeState]:
    """Yield the state of each node that shares the store. Only nodes that are up are known."""
    for peer in status.available_nodes:
        is_this = peer.token == status.token
        yield NodeState(
            name=_display_name(peer, status),
            host=peer.hostname,
            version=peer.app_version,
            is_this=is_this,
            acts=peer.token == status.active_node.token,
            minutes=_poll_statistics(node.past.polls.ended) if is_this else None,
        )


def _fault_tolerance(status: NodeStatus, nodes: Sequence[NodeState]) -> tuple[str, str]:
    """Return the tone and the sentence that describe the effect of losing a node."""
    down = [node.name for node in nodes if node.tone == "down"]
    if status.raft is not None:
        spare = len(nodes) - (len(nodes) // 2 + 1) - len(down)
        lost = f"{join_words(down)} {'is' if len(down) == 1 else 'are'} unreachable. " if down else ""
        if spare > 0:
            return "warn" if down else "ok", f"{lost}{pluralize(spare, 'node')} can be lost."
        return "warn", f"{lost}If one more node is lost, no leader can be elected."
    if len(nodes) > 1:
        return "ok", "Another node would take over within seconds."
    return "warn", "There is no second node to take over."


def _poll_statistics(ended: Sequence[PollMinute]) -> tuple[Minute, ...]:
    return tuple(
        Minute(
            datetime.fromtimestamp(stats.minute * _MINUTE, UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
            stats.polls,
            stats.failed,
            round(stats.median_seconds * 1000, 2),
            round(stats.p99_seconds * 1000, 2),
        )
        for stats in ended
    )
