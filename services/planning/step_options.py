"""Typed options for each family of steps.

The journal stores a step's options in the text field ``argument``, using ``encode`` and ``decode``.
That text is a stored format.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from enum import StrEnum
from typing import ClassVar, Self

import msgspec

from services.model.coordinates import BinlogCoordinates
from services.model.external_channel import ExternalChannel
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.durability_record import DurabilityRecord
from services.model.scheduled_event import ScheduledEvent
from services.model.value import Value


class Threads(StrEnum):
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


class StepOptions(Value, frozen=True):
    """By default the options are flags, and ``WORDS`` has the journal's word for each field."""

    WORDS: ClassVar[Mapping[str, str]] = {}

    def encode(self) -> str:
        return " ".join(word for name, word in self.WORDS.items() if getattr(self, name))

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(**{name: word in text.split() for name, word in cls.WORDS.items()})


class _OneValue(StepOptions, frozen=True):
    def encode(self) -> str:
        return str(*msgspec.structs.astuple(self))

    @classmethod
    def decode(cls, text: str) -> Self:
        return msgspec.convert({cls.__struct_fields__[0]: text}, cls, strict=False)


class NoOptions(StepOptions, frozen=True):
    pass


NO_OPTIONS = NoOptions()


class ApplierOptions(StepOptions, frozen=True, kw_only=True):
    starts_applier: bool = False
    """Start the SQL thread of a stopped or delayed replica. A rollback stops it again."""
    even_if_stalled: bool = False
    """Stop the IO thread even on MariaDB with a stopped SQL thread, where that cannot be undone."""

    WORDS: ClassVar = {"starts_applier": "start-applier", "even_if_stalled": "even-if-stalled"}


class OldMasterOptions(StepOptions, frozen=True, kw_only=True):
    """At most one of these flags is set. With either, no transactions are fetched from the old master."""

    has_lost_data: bool = False
    """The old master has lost data. The failover is abandoned if it has been made writable."""
    even_if_writable: bool = False
    """Fence and replace a master that has lost data or has a full disk. Forced failovers set this."""

    WORDS: ClassVar = {"has_lost_data": "has-lost-data", "even_if_writable": "even-if-writable"}


class RepointOptions(StepOptions, frozen=True, kw_only=True):
    discards_surplus: bool = False
    """With GTID: discard the transactions at the end of the relay log, which were never acknowledged."""
    expected_position: str = ""
    """Without GTID: the ``file:position`` in the current source's binary log that the replica must reach."""

    def encode(self) -> str:
        return "discard-surplus" if self.discards_surplus else self.expected_position

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(discards_surplus=True) if text == "discard-surplus" else cls(expected_position=text)


class MoveOptions(StepOptions, frozen=True, kw_only=True):
    origin: InstanceKey = NO_KEY
    """The replica's source when the move was planned."""
    reconnects: bool = False
    """Whether the replica only reconnects to its current source."""

    def encode(self) -> str:
        return "again" if self.reconnects else "" if self.origin == NO_KEY else str(self.origin)

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(reconnects=True) if text == "again" else cls(origin=_parse_key(text))


class RejoinOptions(StepOptions, frozen=True):
    template: InstanceKey
    """The server whose channel settings and replication account are copied."""

    def encode(self) -> str:
        return str(self.template)

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(_parse_key(text))


class TakeoverOptions(StepOptions, frozen=True, kw_only=True):
    kills_blockers: bool = False
    """Kill the connections that would block the switch."""

    WORDS: ClassVar = {"kills_blockers": "end-transactions"}


class ReadOnlyOptions(StepOptions, frozen=True, kw_only=True):
    all_accounts: bool = False
    """Block writes by privileged accounts too, if the flavour can."""
    fences: bool = False
    """Also kill all client connections. Waiting commits are not confirmed to their clients."""

    WORDS: ClassVar = {"all_accounts": "all", "fences": "ending-sessions"}


class SemiSyncOptions(StepOptions, frozen=True, kw_only=True):
    enabled: bool

    def encode(self) -> str:
        return str(int(self.enabled))

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(enabled=text == "1")


class RelayLogOptions(StepOptions, frozen=True, kw_only=True):
    applies_all: bool = False
    """Apply the whole relay log, even if the source could send it again."""

    WORDS: ClassVar = {"applies_all": "all"}


class RefetchOptions(StepOptions, frozen=True, kw_only=True):
    may_have_acknowledged: bool = False
    """The relay log may hold acknowledged commits, which a failover must find on another server."""

    WORDS: ClassVar = {"may_have_acknowledged": "may-have-acknowledged"}


class DelayOptions(_OneValue, frozen=True):
    seconds: int


class PurgeOptions(_OneValue, frozen=True):
    first_kept: str
    """The name of the oldest binary log to keep."""


class KillOptions(_OneValue, frozen=True):
    connection_id: int


class EventOptions(StepOptions, frozen=True):
    events: tuple[ScheduledEvent, ...]

    def encode(self) -> str:
        return json.dumps([(event.schema, event.name) for event in self.events])

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(tuple(ScheduledEvent(schema, name) for schema, name in json.loads(text)))


class CopyOptions(StepOptions, frozen=True, kw_only=True):
    by_hook: bool = False
    """Copy with ``RebuildProcesses`` instead of CLONE."""
    must_be_empty: bool = False
    """The target has never been a member of the cluster, so it must not contain user data."""
    accepts_loss: bool = False
    """The operator has accepted that the copy may be incomplete."""

    WORDS: ClassVar = {"by_hook": "by-hook", "must_be_empty": "must-be-empty", "accepts_loss": "accept-loss"}


class RewindOptions(StepOptions, frozen=True):
    start: BinlogCoordinates
    """Where the first extra transaction begins in the server's binary logs."""
    extra: str
    kept: str
    """The server's GTIDs without the extra ones."""

    def encode(self) -> str:
        return json.dumps([self.start.log_file, self.start.log_pos, self.extra, self.kept])

    @classmethod
    def decode(cls, text: str) -> Self:
        file, position, extra, kept = json.loads(text)
        return cls(BinlogCoordinates(file, position), extra, kept)


class DurabilityOptions(StepOptions, frozen=True):
    record: DurabilityRecord

    def encode(self) -> str:
        return self.record.to_json()

    @classmethod
    def decode(cls, text: str) -> Self:
        return cls(DurabilityRecord.from_json(text))


class AwaitOptions(StepOptions, frozen=True):
    count: int  # the number of these replicas that must catch up
    replicas: tuple[InstanceKey, ...]

    def encode(self) -> str:
        return " ".join(map(str, (self.count, *self.replicas)))

    @classmethod
    def decode(cls, text: str) -> Self:
        count, *addresses = text.split()
        return cls(int(count), tuple(map(_parse_key, addresses)))


class BlockedOptions(StepOptions, frozen=True, kw_only=True):
    needs_waiting_commits: bool = False
    """Waiting commits are the only evidence of the blockage, so they must still be waiting."""

    WORDS: ClassVar = {"needs_waiting_commits": "commits-wait"}


class SwitchOptions(StepOptions, frozen=True, kw_only=True):
    stays_read_only: bool = False
    """The cluster is a standby, so the new master is not made writable."""
    sets_position: bool = False
    """The old master is a MariaDB server that gets a channel by GTID after it has stopped committing."""
    may_stay_unlocked: bool = False
    """Proceed even if privileged accounts cannot be kept from writing to the old master."""

    WORDS: ClassVar = {
        "stays_read_only": "stays-read-only",
        "sets_position": "sets-position",
        "may_stay_unlocked": "may-stay-unlocked",
    }


class ExternalOptions(StepOptions, frozen=True, kw_only=True):
    channels: tuple[ExternalChannel, ...] = ()
    moves: bool = False
    """Another server will resume the channels."""
    needs_account: bool = False
    """Fail unless the passwords are known, without which that server could not start the channels."""
    is_forced: bool = False
    """Remove the channels even if that loses part of a relay log."""

    def encode(self) -> str:
        return msgspec.json.encode(self).decode()

    @classmethod
    def decode(cls, text: str) -> Self:
        return msgspec.json.decode(text, type=cls)


def _parse_key(address: str) -> InstanceKey:
    host, _, port = address.rpartition(":")
    return InstanceKey(host, int(port)) if host else NO_KEY
