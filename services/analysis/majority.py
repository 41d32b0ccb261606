"""Whether the members of a raft setup agree that a master is dead (``RaftQuorumOfEyes``).

Each member connects to the master, and to its replicas, when it is asked. The result counts as:

- *dead*: the connection to the master was refused or went unanswered, and one to a replica did not;
- *alive*: the master answered, whatever the answer was;
- *blind*: neither the master nor any replica was reached: the fault is between the member and all of them;
- *unknown*: no answer in time, or none about the master (its name does not resolve).

The master is dead if a strict majority of all members sees it dead. Members that are down count as members.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import Enum

from services.model.instance import CheckOutcome

__all__ = ["Agreement", "MemberView", "Opinion", "judge"]


class Opinion(Enum):
    DEAD = "dead"
    ALIVE = "alive"
    BLIND = "blind"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberView:
    """The result of one member's connections. ``reached`` of the ``dialled`` replicas answered before it was
    enough.

    ``at``: UTC, when the result arrived.
    """

    outcome: CheckOutcome
    error: str = ""
    reached: int = 0
    dialled: int = 0
    at: str = ""

    @property
    def opinion(self) -> Opinion:
        if self.outcome.is_answer:
            return Opinion.ALIVE
        if not self.outcome.is_silence:
            return Opinion.UNKNOWN
        return Opinion.BLIND if self.dialled and not self.reached else Opinion.DEAD


@dataclass(frozen=True, slots=True, kw_only=True)
class Agreement:
    """``is_open``: members that have not answered yet could still make it a majority."""

    is_dead: bool
    is_open: bool
    facts: tuple[str, ...]
    """What each member saw, and when; one line for each."""


def judge(members: Collection[str], views: Mapping[str, MemberView]) -> Agreement:
    """``views`` by member, of those that have answered. Any other key is ignored."""
    everybody = sorted(set(members))
    answered = {member: views[member] for member in everybody if member in views}
    dead = sum(view.opinion is Opinion.DEAD for view in answered.values())
    majority = len(everybody) // 2 + 1
    is_dead = dead >= majority
    return Agreement(
        is_dead=is_dead,
        is_open=not is_dead and dead + len(everybody) - len(answered) >= majority,
        facts=tuple(f"{member} {_described(answered.get(member))}" for member in everybody),
    )


def _described(view: MemberView | None) -> str:
    if view is None:
        return "did not respond"
    error = f" ({view.error})" if view.error else ""
    return f"reports {view.opinion.value} at {view.at}: {view.outcome.value}{error}{_of_replicas(view)}"


def _of_replicas(view: MemberView) -> str:
    """One reachable replica is enough, so the number that answered until then means nothing."""
    if not view.dialled or view.outcome.is_answer:
        return ""
    return "; it can reach replicas" if view.reached else f"; it reached none of {view.dialled} replicas"
