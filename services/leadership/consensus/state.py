"""What a member stores, what it returns to its caller, and its time-outs."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from services.leadership.consensus.messages import EMPTY_SNAPSHOT, Entry, Envelope, Snapshot

__all__ = [
    "LEARNER",
    "ConsensusError",
    "HardState",
    "Leadership",
    "NotLeadingError",
    "Persist",
    "Ready",
    "Role",
    "Stored",
    "Timing",
]

LEARNER = -1


class ConsensusError(Exception):
    """A state that is impossible while every member follows the rules. This member must stop."""


class NotLeadingError(Exception):
    """This member is not the leader, or is handing over. Nothing was done."""


class Role(str, Enum):
    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


@dataclass(frozen=True, slots=True)
class Timing:
    """In seconds, the same on all members. ``drift`` is the largest difference in speed of two clocks."""

    heartbeat: float = 0.08
    election_min: float = 0.4
    election_max: float = 0.8
    drift: float = 0.1
    snapshot_retry: float = 3.0
    extension_max: float = 2.0

    def __post_init__(self) -> None:
        if not (0 < 2 * self.heartbeat < self.election_min < self.election_max and 0 <= self.drift < 0.5):
            raise ValueError(
                f"two heartbeats of {self.heartbeat:g} s must fit into the shortest election timeout, "
                f"{self.election_min:g} s, that into the longest, {self.election_max:g} s, and the drift of "
                f"clocks, {self.drift:g}, must be less than a half"
            )

    @property
    def lease(self) -> float:
        """How long the leader may rely on a follower's answer, from when it sent the answered message."""
        return self.election_min * (1 - self.drift)


@dataclass(frozen=True, slots=True)
class HardState:
    """What a member must never lose. It votes only in terms after ``votes_after``; with LEARNER, in none."""

    term: int = 0
    voted_for: str | None = None
    votes_after: int = LEARNER


@dataclass(frozen=True, slots=True)
class Stored:
    """What is on a member's disk. The log begins after (``base_index``, ``base_term``).

    ``founders`` are the voters until the log contains others, see ``voters``. They are empty while this
    member has no vote: then the configured members are used. ``listed`` is the last configuration that
    proposed nothing: a different one was edited since.
    """

    hard: HardState = HardState()
    snapshot: Snapshot = EMPTY_SNAPSHOT
    base_index: int = 0
    base_term: int = 0
    entries: tuple[Entry, ...] = ()
    founders: frozenset[str] = frozenset()
    extends_leases: bool = False
    listed: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Persist:
    """What to write in one transaction. None: unchanged. ``entries`` replace the whole log from
    ``replace_from`` on."""

    hard: HardState | None = None
    snapshot: Snapshot | None = None
    base: tuple[int, int] | None = None  # entries up to this index are removed
    replace_from: int | None = None
    entries: tuple[Entry, ...] = ()
    extends_leases: bool = False  # once set, it stays set
    listed: frozenset[str] | None = None

    def __bool__(self) -> bool:
        changes = self.hard, self.snapshot, self.base, self.replace_from, self.listed
        return self.extends_leases or any(one is not None for one in changes)


@dataclass(frozen=True, slots=True)
class Ready:
    """What the caller has to do, in this order: persist, then send, restore and apply."""

    persist: Persist
    messages: tuple[Envelope, ...] = ()
    restore: Snapshot | None = None
    apply: tuple[Entry, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.persist or self.messages or self.restore is not None or self.apply)


@dataclass(frozen=True, slots=True)
class Leadership:
    """The right to act until ``deadline``, which is a time of the caller's clock."""

    term: int
    deadline: float
