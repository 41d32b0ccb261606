"""The nodes of the setup: which acts, what happens if one is lost, and which acted before."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timezone

from services.model.records.audit_messages import TermBegun
from services.model.records.recoveries import AuditEntry
from services.monitoring.measuring.poll_minutes import PollMinute
from services.node.interface import Node
from services.node.status import ActingNode, NodeIdentity, NodeStatus
from services.views.words import listed, many

__all__ = ["Nodes", "nodes_of", "shown_names", "terms_of"]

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


def terms_of(entries: Iterable[object]) -> tuple[Term, ...]:
    """``entries`` are those of the audit about terms, the newest first."""
    found = []
    for entry in entries:
        if isinstance(entry, AuditEntry) and (begun := TermBegun.decode(entry.message)):
            found.append(Term(begun.term, begun.node, entry.at))
    return tuple(reversed(found))


def shown_names(status: NodeStatus, acting: ActingNode) -> tuple[str, str]:
    """Short names of this node and of the one that acts; "" if none does."""
    if status.raft is not None:
        names = _members_names(status.raft.peers or (acting.me,))
        return names.get(acting.me, acting.me), names.get(acting.node, acting.node)
    active = next((one for one in status.available_nodes if one.token == status.active_node.token), None)
    other = _shared_name(active or status.active_node, status)
    me = next((one for one in status.available_nodes if one.token == status.token), None)
    mine = _shared_name(me, status) if me is not None else status.hostname
    return mine, mine if acting.node == acting.me else other if acting.node else ""


def _members_names(peers: Sequence[str]) -> dict[str, str]:
    """By raft name: the host, unless several members share it."""
    hosts = {peer: peer.rpartition(":")[0] for peer in peers}
    count = Counter(hosts.values())
    return {peer: host if host and count[host] == 1 else peer for peer, host in hosts.items()}


def _shared_name(one: NodeIdentity, status: NodeStatus) -> str:
    same = [other for other in status.available_nodes if other.hostname == one.hostname]
    return one.hostname if len(same) < 2 else f"{one.hostname} {one.token[:4]}"


def nodes_of(node: Node, terms: Sequence[Term]) -> Nodes:
    status, acting = node.status(), node.acting()
    found = tuple(
        _members(status, acting, node) if status.raft is not None else _sharing(status, acting, node)
    )
    tone, detail = _outlook(status, found)
    names = _members_names(status.raft.peers) if status.raft is not None else {}
    _, acting_name = shown_names(status, acting)
    sentence = f"Leader: {acting_name}" if acting.node else "No leader: a dead master would not be replaced."
    return Nodes(
        tone=tone if acting.node else "down",
        sentence=sentence,
        detail=detail,
        setup=f"{'raft, ' if status.raft is not None else ''}{many(len(found), 'node')}",
        acting_node=acting_name,
        term=acting.term,
        since=next((one.began_at for one in terms if one.term == acting.term), ""),
        count_instances=len(node.topology.instances),
        nodes=found,
        terms=tuple(replace(one, node=names.get(one.node, one.node)) for one in terms),
    )


def _members(status: NodeStatus, acting: ActingNode, node: Node) -> Iterator[NodeState]:
    """Of raft. Which of them are reached is known, not their versions."""
    raft = status.raft
    assert raft is not None
    names = _members_names(raft.peers)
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
            minutes=_minutes(node.past.polls.ended) if is_this else None,
        )


def _sharing(status: NodeStatus, acting: ActingNode, node: Node) -> Iterator[NodeState]:
    """Those that share a store: only the living ones are known."""
    for one in status.available_nodes:
        is_this = one.token == status.token
        yield NodeState(
            name=_shared_name(one, status),
            host=one.hostname,
            version=one.app_version,
            is_this=is_this,
            acts=one.token == status.active_node.token,
            minutes=_minutes(node.past.polls.ended) if is_this else None,
        )


def _outlook(status: NodeStatus, nodes: Sequence[NodeState]) -> tuple[str, str]:
    """What happens if a node is lost."""
    gone = [one.name for one in nodes if one.tone == "down"]
    if status.raft is not None:
        spare = len(nodes) - (len(nodes) // 2 + 1) - len(gone)
        lost = f"{listed(gone)} {'is' if len(gone) == 1 else 'are'} unreachable. " if gone else ""
        if spare > 0:
            return (
                "warn" if gone else "ok",
                f"{lost}{many(spare, 'node')} can be lost.",
            )
        return "warn", f"{lost}If one more is lost, there is no leader."
    if len(nodes) > 1:
        return "ok", "Another node would take over within seconds."
    return "warn", "There is no second node to take over."


def _minutes(ended: Sequence[PollMinute]) -> tuple[Minute, ...]:
    return tuple(
        Minute(
            datetime.fromtimestamp(one.minute * _MINUTE, timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ"),
            one.polls,
            one.failed,
            round(one.median_seconds * 1000, 2),
            round(one.p99_seconds * 1000, 2),
        )
        for one in ended
    )
