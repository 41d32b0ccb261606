"""Decides whether the raft members agree that a master is dead (the failure quorum, ``RaftQuorumOfEyes``).

On request, each member connects to the master and to its replicas. The result is classified as:

- *dead*: the connection to the master was refused or timed out, but a replica was reachable;
- *alive*: the master responded, even if only with an error;
- *blind*: the member reached neither the master nor any replica, so the fault is in its own network path;
- *unknown*: the member did not reply in time, or could not check the master (its name does not resolve).

The master is dead if a strict majority of all members, including those that are down, reports it as dead.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import Enum

from services.model.instance import CheckOutcome


class Opinion(Enum):
    DEAD = "dead"
    ALIVE = "alive"
    BLIND = "blind"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberView:
    """The result of one raft member's connection attempts, received at the UTC time ``at``.

    ``dialled`` counts the replicas that were tried, ``reached`` those that responded before the check ended.
    """

    outcome: CheckOutcome
    error: str = ""
    reached: int = 0
    dialled: int = 0
    at: str = ""

    @property
    def opinion(self) -> Opinion:
        if self.outcome.has_replied:
            return Opinion.ALIVE
        if not self.outcome.is_connection_failure:
            return Opinion.UNKNOWN
        return Opinion.BLIND if self.dialled and not self.reached else Opinion.DEAD


@dataclass(frozen=True, slots=True, kw_only=True)
class Agreement:
    """The result of the vote. ``is_open`` means that outstanding replies could still produce a majority."""

    is_dead: bool
    is_open: bool
    facts: tuple[str, ...]
    """One line per member with its observation and the time."""


def tally_votes(members: Collection[str], views: Mapping[str, MemberView]) -> Agreement:
    """Count the votes. ``views`` maps members to their replies; keys that are not members are ignored."""
    voters = sorted(set(members))
    answered = {member: views[member] for member in voters if member in views}
    dead = sum(view.opinion is Opinion.DEAD for view in answered.values())
    majority = len(voters) // 2 + 1
    is_dead = dead >= majority
    return Agreement(
        is_dead=is_dead,
        is_open=not is_dead and dead + len(voters) - len(answered) >= majority,
        facts=tuple(f"{member} {_describe_view(answered.get(member))}" for member in voters),
    )


def _describe_view(view: MemberView | None) -> str:
    if view is None:
        return "did not respond"
    error = f" ({view.error})" if view.error else ""
    return f"reports {view.opinion.value} at {view.at}: {view.outcome.value}{error}{_replica_clause(view)}"


def _replica_clause(view: MemberView) -> str:
    """Say whether the member reached any replica. The check stops at the first, so no count is given."""
    if not view.dialled or view.outcome.has_replied:
        return ""
    return "; it can reach replicas" if view.reached else f"; it reached none of {view.dialled} replicas"
