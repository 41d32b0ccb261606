"""Decides whether two authenticated nodes belong to the same raft cluster. Both reach the same result."""

from __future__ import annotations

from dataclasses import dataclass

_ID_SEPARATOR = "<"
_NO_LIST = (0, 0)


@dataclass(frozen=True, slots=True, kw_only=True)
class AnnouncedStatus:
    """The status that a node announces to its peers."""

    members: frozenset[str] = frozenset()
    stamp: tuple[int, int] = _NO_LIST
    """The term and index of the member list in the node's log."""
    cluster: str = ""
    """The cluster id, which is empty until the node has the first entries of a log."""
    version: str = ""
    is_learner: bool = False
    has_leader: bool = False
    problem: str = ""
    """The reason why the node is not participating in raft or cannot lead."""


def recovered_cluster_id(new: str, former: str) -> str:
    """Return the id of a recovered cluster. It includes the former ids, so that the former members stop."""
    return f"{new}{_ID_SEPARATOR}{former}" if former else new


def original_cluster_id(cluster: str) -> str:
    """Return the id that the cluster's first leader wrote into the log."""
    return cluster.rpartition(_ID_SEPARATOR)[2]


def supersedes(member: str, new: AnnouncedStatus, old: AnnouncedStatus) -> bool:
    """Return whether ``member`` ran disaster recovery on the cluster ``old``, of which it was a member."""
    return bool(old.cluster) and new.cluster.endswith(_ID_SEPARATOR + old.cluster) and member in old.members


def must_yield(me: str, own: AnnouncedStatus, theirs: AnnouncedStatus) -> bool:
    """Return whether a single-node cluster must yield to another working cluster in its ``RaftNodes``."""
    # A lone voter is about to elect itself. Waiting for that leaves two leaders until the next handshake.
    will_lead = len(theirs.members) == 1 and not theirs.is_learner and not theirs.problem
    is_working = theirs.has_leader or will_lead
    is_rival = own.members == {me} and is_working and theirs.cluster not in ("", own.cluster)
    if not is_rival or supersedes(me, own, theirs):
        return False
    return len(theirs.members) > 1 or theirs.cluster < own.cluster


def why_not_admitted(me: str, own: AnnouncedStatus, peer: str, theirs: AnnouncedStatus) -> str:
    """Return why two nodes must not exchange messages, or "" if they may.

    Each node must be in the other's member list, unless that list is the older of the two.
    """
    if own.cluster and theirs.cluster and own.cluster != theirs.cluster:
        return (
            f"{peer} belongs to another raft cluster ({theirs.cluster[:8]}; this node is in "
            f"{own.cluster[:8]}): on the node with the obsolete log, stop orchestray, move RaftDataDir away, "
            "and start it again"
        )
    if me not in theirs.members and not (peer in own.members and own.stamp > theirs.stamp):
        if theirs.stamp == _NO_LIST:
            return f"{peer} does not have this node in its RaftNodes: {', '.join(sorted(theirs.members))}"
        return f"this node is not a member, according to {peer}: stop it, or run `orchestray raft add {me}`"
    if peer not in own.members and not (me in theirs.members and theirs.stamp > own.stamp):
        fix = f"a member: stop it, or run `orchestray raft add {peer}`"
        return f"{peer} is not {'in the RaftNodes of this node' if own.stamp == _NO_LIST else fix}"
    return ""
