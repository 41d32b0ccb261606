"""The interface shared by the lease election and the raft election."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol


@dataclass(frozen=True, slots=True)
class Leadership:
    """Permission to lead until ``deadline``, in seconds on the election's clock.

    Until ``earlier_until`` (0 if past), a stalled server may still execute statements from an earlier term.
    """

    term: int
    deadline: float
    earlier_until: float = 0.0


@dataclass(frozen=True, slots=True)
class LeaseHolder:
    """The lease holder as of the last read. ``node_id`` is empty if the lease was released."""

    node_id: str
    term: int


class Election(Protocol):
    """An election participant. A single task alternates between ``step`` and ``wait`` indefinitely."""

    @property
    def last_error(self) -> str:
        """Return the reason why this process cannot be the leader, or an empty string."""
        ...

    def leadership(self) -> Leadership | None:
        """Return the term and deadline if this node is the leader. Every call checks the clock."""
        ...

    def current_holder(self) -> LeaseHolder | None:
        """Return the last known leader."""
        ...

    async def step(self) -> None:
        """Run one election step in bounded time. Store and raft errors are not propagated."""
        ...

    async def wait(self) -> None:
        """Wait until the next ``step`` is due, or until ``leadership`` must be reported again."""
        ...

    def superseded(self, term: int, where: str) -> None:
        """Give up leadership immediately, because server ``where`` has a newer term than ``term``."""
        ...

    def rivalled(self, term: int, where: str) -> None:
        """Suspend leadership, because another node uses the same term on server ``where``."""
        ...

    async def stand_down(self) -> None:
        """Give up leadership and trigger a new election, which this process may win again."""
        ...

    async def release(self) -> None:
        """Give up leadership permanently, in bounded time, so that another node can take over immediately."""
        ...
