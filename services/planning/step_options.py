"""Typed options for each family of steps.

The journal stores a step's options in the text field ``argument``, using ``encode`` and ``decode``. The
format must stay compatible, so that a leader running an earlier release can resume the step.
"""

from __future__ import annotations

import json
from abc import ABC, abstractmethod
from dataclasses import dataclass
from enum import Enum

from typing_extensions import Self

from services.model.keys import NO_KEY, InstanceKey
from services.model.records.durability_record import DurabilityRecord
from services.model.scheduled_event import ScheduledEvent

__all__ = [
    "NO_OPTIONS",
    "ApplierOptions",
    "AwaitOptions",
    "BlockedOptions",
    "CopyOptions",
    "DelayOptions",
    "DurabilityOptions",
    "EventOptions",
    "KillOptions",
    "MoveOptions",
    "NoOptions",
    "OldMasterOptions",
    "PurgeOptions",
    "ReadOnlyOptions",
    "RejoinOptions",
    "RelayLogOptions",
    "RepointOptions",
    "SemiSyncOptions",
    "StepOptions",
    "TakeoverOptions",
    "Threads",
]


class Threads(str, Enum):
    """The replication threads that run after a step has changed a channel."""

    DEFAULT = ""
    """Start both threads after a change of source, and neither after any other change."""
    NONE = "none"
    RECEIVER = "receiver"
    APPLIER = "applier"
    BOTH = "receiver applier"

    @property
    def has_receiver(self) -> bool:
        return self in (Threads.RECEIVER, Threads.BOTH)

    @property
    def has_applier(self) -> bool:
        return self in (Threads.APPLIER, Threads.BOTH)


class StepOptions(ABC):
    __slots__ = ()

    @abstractmethod
    def encode(self) -> str: ...

    @classmethod
    @abstractmethod
    def decode(cls, text: str) -> Self: ...


@dataclass(frozen=True, slots=True)
class NoOptions(StepOptions):
    def encode(self) -> str:
        return ""

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls()


NO_OPTIONS = NoOptions()


@dataclass(frozen=True, slots=True, kw_only=True)
class ApplierOptions(StepOptions):
    starts_applier: bool = False
    """Start the SQL thread of a stopped or delayed replica. A rollback stops it again."""
    even_if_stalled: bool = False
    """Stop the IO thread even on MariaDB with a stopped SQL thread, where that cannot be undone."""

    def encode(self) -> str:
        return "start-applier" if self.starts_applier else "even-if-stalled" if self.even_if_stalled else ""

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(starts_applier=text == "start-applier", even_if_stalled=text == "even-if-stalled")


@dataclass(frozen=True, slots=True, kw_only=True)
class OldMasterOptions(StepOptions):
    """At most one of these flags is set. With either, no transactions are fetched from the old master."""

    has_lost_data: bool = False
    """The old master has lost data. The failover is abandoned if it has been made writable."""
    even_if_writable: bool = False
    """Replace a master that has lost data even if it is writable, and fence it. Forced failovers set this."""

    def encode(self) -> str:
        return "even-if-writable" if self.even_if_writable else "has-lost-data" if self.has_lost_data else ""

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(has_lost_data=text == "has-lost-data", even_if_writable=text == "even-if-writable")


@dataclass(frozen=True, slots=True, kw_only=True)
class RepointOptions(StepOptions):
    discards_surplus: bool = False
    """With GTID: discard the transactions at the end of the relay log, which were never acknowledged."""
    expected_position: str = ""
    """Without GTID: the ``file:position`` in the current source's binary log that the replica must reach."""

    def encode(self) -> str:
        return "discard-surplus" if self.discards_surplus else self.expected_position

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(discards_surplus=True) if text == "discard-surplus" else cls(expected_position=text)


@dataclass(frozen=True, slots=True, kw_only=True)
class MoveOptions(StepOptions):
    origin: InstanceKey = NO_KEY
    """The replica's source when the move was planned."""
    reconnects: bool = False
    """Whether the replica only reconnects to its current source."""

    def encode(self) -> str:
        return "again" if self.reconnects else "" if self.origin == NO_KEY else str(self.origin)

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(reconnects=True) if text == "again" else cls(origin=_parse_key(text))


@dataclass(frozen=True, slots=True)
class RejoinOptions(StepOptions):
    template: InstanceKey
    """The server whose channel settings and replication account are copied."""

    def encode(self) -> str:
        return str(self.template)

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(_parse_key(text))


@dataclass(frozen=True, slots=True, kw_only=True)
class TakeoverOptions(StepOptions):
    kills_blockers: bool = False
    """Kill the connections that would block the switch."""

    def encode(self) -> str:
        return "end-transactions" if self.kills_blockers else ""

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(kills_blockers=text == "end-transactions")


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadOnlyOptions(StepOptions):
    all_accounts: bool = False
    """Block writes by privileged accounts too, if the flavour can."""
    fences: bool = False
    """Also kill all client connections. Waiting commits are not confirmed to their clients."""

    def encode(self) -> str:
        return "ending-sessions" if self.fences else "all" if self.all_accounts else ""

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(all_accounts=text == "all", fences=text == "ending-sessions")


@dataclass(frozen=True, slots=True, kw_only=True)
class SemiSyncOptions(StepOptions):
    enabled: bool

    def encode(self) -> str:
        return str(int(self.enabled))

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(enabled=text == "1")


@dataclass(frozen=True, slots=True, kw_only=True)
class RelayLogOptions(StepOptions):
    applies_all: bool = False
    """Apply the whole relay log, even if the source could send it again."""

    def encode(self) -> str:
        return "all" if self.applies_all else ""

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(applies_all=text == "all")


@dataclass(frozen=True, slots=True)
class DelayOptions(StepOptions):
    seconds: int

    def encode(self) -> str:
        return str(self.seconds)

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(int(text))


@dataclass(frozen=True, slots=True)
class PurgeOptions(StepOptions):
    first_kept: str
    """The name of the oldest binary log to keep."""

    def encode(self) -> str:
        return self.first_kept

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(text)


@dataclass(frozen=True, slots=True)
class KillOptions(StepOptions):
    connection_id: int

    def encode(self) -> str:
        return str(self.connection_id)

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(int(text))


@dataclass(frozen=True, slots=True)
class EventOptions(StepOptions):
    events: tuple[ScheduledEvent, ...]

    def encode(self) -> str:
        return json.dumps([(event.schema, event.name) for event in self.events])

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(tuple(ScheduledEvent(schema, name) for schema, name in json.loads(text)))


@dataclass(frozen=True, slots=True, kw_only=True)
class CopyOptions(StepOptions):
    by_hook: bool = False
    """Copy with ``RebuildProcesses`` instead of CLONE."""
    must_be_empty: bool = False
    """The target has never been a member of the cluster, so it must not contain user data."""
    accepts_loss: bool = False
    """The operator has accepted that the copy may be incomplete."""

    def encode(self) -> str:
        flags = {
            "by-hook": self.by_hook,
            "must-be-empty": self.must_be_empty,
            "accept-loss": self.accepts_loss,
        }
        return " ".join(word for word, is_set in flags.items() if is_set)

    @classmethod
    def decode(cls, text: str) -> Self:
        words = text.split()
        return cls(
            by_hook="by-hook" in words,
            must_be_empty="must-be-empty" in words,
            accepts_loss="accept-loss" in words,
        )


@dataclass(frozen=True, slots=True)
class DurabilityOptions(StepOptions):
    record: DurabilityRecord

    def encode(self) -> str:
        return self.record.to_json()

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(DurabilityRecord.from_json(text))


@dataclass(frozen=True, slots=True)
class AwaitOptions(StepOptions):
    count: int  # the number of these replicas that must catch up
    replicas: tuple[InstanceKey, ...]

    def encode(self) -> str:
        return " ".join(map(str, (self.count, *self.replicas)))

    @classmethod
    def decode(cls, text: str) -> Self:
        count, *addresses = text.split()
        return cls(int(count), tuple(map(_parse_key, addresses)))


@dataclass(frozen=True, slots=True, kw_only=True)
class BlockedOptions(StepOptions):
    needs_waiting_commits: bool = False
    """Waiting commits are the only evidence of the blockage, so they must still be waiting."""

    def encode(self) -> str:
        return "commits-wait" if self.needs_waiting_commits else ""

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(needs_waiting_commits=text == "commits-wait")


def _parse_key(address: str) -> InstanceKey:
    host, _, port = address.rpartition(":")
    return InstanceKey(host, int(port)) if host else NO_KEY
