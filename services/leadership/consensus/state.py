"""Data types of the raft core: persistent state, work returned to the caller, timeouts and errors."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from services.leadership.consensus.messages import EMPTY_SNAPSHOT, Entry, Envelope, Snapshot

LEARNER = -1


class ConsensusError(Exception):
    """A raft invariant was violated. The member must stop."""


class NotLeadingError(Exception):
    """The request was rejected because this member is not the leader or is transferring leadership."""


class Role(StrEnum):
    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


@dataclass(frozen=True, slots=True)
class Timing:
    """Timeouts in seconds, equal on all members. ``drift`` is the maximum relative clock rate difference."""

    heartbeat: float = 0.08
    election_min: float = 0.4
    election_max: float = 0.8
    drift: float = 0.1
    snapshot_retry: float = 3.0
    extension_max: float = 2.0

    def __post_init__(self) -> None:
        if not (0 < 2 * self.heartbeat < self.election_min < self.election_max and 0 <= self.drift < 0.5):
            raise ValueError(
                f"two heartbeats of {self.heartbeat:g} s must be shorter than the minimum election timeout "
                f"({self.election_min:g} s), which must be shorter than the maximum "
                f"({self.election_max:g} s), and the clock drift ({self.drift:g}) must be below 0.5"
            )

    @property
    def lease(self) -> float:
        """Return the lease duration, which counts from when the leader sent the acknowledged message."""
        return self.election_min * (1 - self.drift)


@dataclass(frozen=True, slots=True)
class HardState:
    """The state that a member must never lose. The member votes only in terms after ``votes_after``, and not
    at all if that field is LEARNER."""

    term: int = 0
    voted_for: str | None = None
    votes_after: int = LEARNER


@dataclass(frozen=True, slots=True)
class Stored:
    """The state loaded from a member's disk. The log starts after (``base_index``, ``base_term``).

    ``founders`` are the voters until the log contains a voter list (see ``voters``). The set is empty for a
    learner, which uses the configured members instead. ``listed`` is the last configured member list that was
    not a pending proposal, and is used to detect edits of the configuration.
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
    """Changes to write to disk in one transaction. A field that is None is unchanged. ``entries`` replace
    the log from index ``replace_from`` onwards."""

    hard: HardState | None = None
    snapshot: Snapshot | None = None
    base: tuple[int, int] | None = None  # entries up to this index are removed
    replace_from: int | None = None
    entries: tuple[Entry, ...] = ()
    extends_leases: bool = False  # once set, it stays set
    listed: frozenset[str] | None = None

    def __bool__(self) -> bool:
        changes = self.hard, self.snapshot, self.base, self.replace_from, self.listed
        return self.extends_leases or any(change is not None for change in changes)


@dataclass(frozen=True, slots=True)
class Ready:
    """Work that the caller must do in this order: persist, send, restore, apply."""

    persist: Persist
    messages: tuple[Envelope, ...] = ()
    restore: Snapshot | None = None
    apply: tuple[Entry, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.persist or self.messages or self.restore is not None or self.apply)


@dataclass(frozen=True, slots=True)
class Leadership:
    """A leader lease, valid until ``deadline`` on the caller's clock."""

    term: int
    deadline: float
