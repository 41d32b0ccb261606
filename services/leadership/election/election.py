"""The interface of an election. There are two: by a lease in a store, and by raft."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

__all__ = ["Election", "Holder", "Leadership"]


@dataclass(frozen=True, slots=True)
class Leadership:
    """The right to act until ``deadline``, in seconds of the election's clock.

    Until ``earlier_until``, a server that hung may still execute statements of an earlier term; 0 if that is
    over.
    """

    term: int
    deadline: float
    earlier_until: float = 0.0


@dataclass(frozen=True, slots=True)
class Holder:
    """The node that held the lease when it was last read; ``node_id`` is empty if it was released."""

    node_id: str
    term: int


class Election(Protocol):
    """This process's part in the election. One task calls ``step`` and ``wait`` in turns, forever."""

    @property
    def last_error(self) -> str:
        """Why this process cannot lead now, or empty."""
        ...

    def leadership(self) -> Leadership | None:
        """The right to act as of now, computed from the clock each time."""
        ...

    def current_holder(self) -> Holder | None:
        """The node that leads, as far as this one knows."""
        ...

    async def step(self) -> None:
        """Do what is due, within a limited time. Raises no error of the store or of raft."""
        ...

    async def wait(self) -> None:
        """Return when ``step`` is due, or when ``leadership`` has to be reported again."""
        ...

    def superseded(self, term: int, where: str) -> None:
        """Stop acting at once: on the server ``where`` a node acts with a newer term than ``term``, which is
        ours."""
        ...

    def rivalled(self, term: int, where: str) -> None:
        """Stop acting for now: on the server ``where``, another node acts with our term ``term``."""
        ...

    async def stand_down(self) -> None:
        """Stop acting. There is a new election, which this process may win again."""
        ...

    async def release(self) -> None:
        """Stop acting for good, within a limited time, so that another node can act at once."""
        ...
