"""Decides whether two authenticated nodes belong to one raft cluster. Both get the same result."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

__all__ = ["PROTOCOL", "Standing", "founding_id", "must_yield", "recovered_id", "refusal", "supersedes"]

PROTOCOL = 2
"""What this release understands: standings, a list of members in the log, and stored cluster records."""
_AFTER = "<"
_NO_LIST = (0, 0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Standing:
    """What a node tells the others about itself. An earlier release tells only ``members``."""

    members: frozenset[str] = frozenset()
    stamp: tuple[int, int] = _NO_LIST
    """Term and index of the list of members in its log."""
    cluster: str = ""
    """Empty until it has the beginning of a log."""
    protocol: int = 1
    version: str = ""
    is_learner: bool = False
    has_leader: bool = False
    problem: str = ""
    """Why it takes no part, or cannot lead."""

    @property
    def is_new(self) -> bool:
        return self.protocol >= PROTOCOL and not self.cluster

    def to_wire(self) -> dict[str, Any]:
        return {
            "members": sorted(self.members),
            "stamp": self.stamp,
            "cluster": self.cluster,
            "protocol": self.protocol,
            "version": self.version,
            "is_learner": self.is_learner,
            "has_leader": self.has_leader,
            "problem": self.problem,
        }

    @classmethod
    def from_wire(cls, told: Any) -> Standing:
        """Fields of later releases are ignored. Raises ValueError or TypeError."""
        if isinstance(told, list):
            return cls(members=frozenset(map(str, told)))
        try:
            term, index = told["stamp"]
            return cls(
                members=frozenset(map(str, told["members"])),
                stamp=(int(term), int(index)),
                cluster=str(told["cluster"]),
                protocol=int(told["protocol"]),
                version=str(told["version"]),
                is_learner=bool(told["is_learner"]),
                has_leader=bool(told.get("has_leader")),
                problem=str(told.get("problem", "")),
            )
        except KeyError as error:
            raise ValueError(f"a standing without {error}") from None


def recovered_id(new: str, former: str) -> str:
    """Return the id of a recovered cluster. It names its predecessors, so that their members stop."""
    return f"{new}{_AFTER}{former}" if former else new


def founding_id(cluster: str) -> str:
    """Return the id that the cluster's first leader wrote into the log."""
    return cluster.rpartition(_AFTER)[2]


def supersedes(member: str, new: Standing, old: Standing) -> bool:
    """Return whether ``member`` has recovered the cluster ``old``. A node outside that cluster cannot."""
    return bool(old.cluster) and new.cluster.endswith(_AFTER + old.cluster) and member in old.members


def must_yield(me: str, own: Standing, theirs: Standing) -> bool:
    """Return whether a cluster of one stands back for another working cluster among its ``RaftNodes``."""
    is_rival = own.members == {me} and theirs.has_leader and theirs.cluster not in ("", own.cluster)
    if not is_rival or supersedes(me, own, theirs):
        return False
    return len(theirs.members) > 1 or theirs.cluster < own.cluster


def refusal(me: str, own: Standing, peer: str, theirs: Standing) -> str:
    """Explain why two nodes must not exchange messages. Return "" if they may.

    Each must be in the other's list, unless that list is the older one.
    """
    if own.cluster and theirs.cluster and own.cluster != theirs.cluster:
        return (
            f"{peer} has the log of another raft cluster ({theirs.cluster[:8]}, here {own.cluster[:8]}): "
            "on the node with the obsolete log, stop orchestray, move RaftDataDir away, and start it"
        )
    if theirs.protocol < PROTOCOL and own.stamp != _NO_LIST:
        return f"{peer} runs an earlier release, which cannot read this log any more: upgrade it"
    if me not in theirs.members and not (peer in own.members and own.stamp > theirs.stamp):
        if theirs.stamp == _NO_LIST:
            return f"{peer} does not have this node in its RaftNodes: {', '.join(sorted(theirs.members))}"
        return f"this node is not a member, according to {peer}: stop it, or run `orchestray raft add {me}`"
    if peer not in own.members and not (me in theirs.members and theirs.stamp > own.stamp):
        fix = f"a member: stop it, or run `orchestray raft add {peer}`"
        return f"{peer} is not {'in the RaftNodes of this node' if own.stamp == _NO_LIST else fix}"
    return ""
