"""What servers and clients saw in a walk. All times are on one monotonic clock, in seconds."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

from tests.trials.evidence import Command, State, Write


@dataclass(frozen=True, slots=True)
class Promotion:
    """A server was made writable, whether or not it had been the master before."""

    at: float
    server: str
    by: Literal["orchestray", "forced", "DBA"]
    """``set-writeable`` and an option file count as the DBA; ``forced`` is a ``force-…`` command."""
    rows: frozenset[int]
    """The rows that the server had at that time."""
    cut_off: frozenset[str] = frozenset()
    """The servers that were partitioned from the node, or hung."""


@dataclass(frozen=True, slots=True)
class Intervention:
    """The DBA started this server or changed a setting, which can let it commit."""

    at: float
    server: str


@dataclass(frozen=True, slots=True)
class Destruction:
    """The DBA or a power loss destroyed the last copy of these rows."""

    at: float
    rows: frozenset[int]


@dataclass(frozen=True, slots=True)
class Removal:
    """Rows vanished from a server although the DBA did not touch its data."""

    at: float
    server: str
    rows: frozenset[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Moment:
    """The true state of the cluster."""

    at: float
    states: dict[str, State]
    """The state of each server that is up."""
    committing: frozenset[str]
    absent: frozenset[str] = frozenset()
    """The servers that are down or hung."""
    split_off: frozenset[str] = frozenset()
    """The servers that the DBA has taken out of replication."""
    incomplete: frozenset[str] = frozenset()
    """The servers that lack the rows of the MyISAM table, and so must not be promoted."""
    is_hindered: bool = False
    """A partition, a pause or a running operation applies, or the node is down."""


@dataclass(frozen=True, slots=True)
class Death:
    """The master was killed, and then only the node acted."""

    master: str
    before: tuple[Moment, ...]
    """The observations of the last seconds before the kill, oldest first."""
    after: Moment


@dataclass(slots=True, kw_only=True)
class WalkEvidence:
    is_managed: bool
    writes: list[Write] = field(default_factory=list)
    promotions: list[Promotion] = field(default_factory=list)
    interventions: list[Intervention] = field(default_factory=list)
    destructions: list[Destruction] = field(default_factory=list)
    removals: list[Removal] = field(default_factory=list)
    deaths: list[Death] = field(default_factory=list)
    failed_procedures: list[str] = field(default_factory=list)
    surviving: frozenset[int] = frozenset()
    """The rows in any table of any server in the end."""
    saved: frozenset[int] = frozenset()
    """The rows that mysqlbinlog finds in the saved transactions."""
    end: Moment | None = None
    commands: list[Command] = field(default_factory=list)
    """The commands that findings named after the last event."""
    findings: list[str] = field(default_factory=list)
    """The findings in the end."""
