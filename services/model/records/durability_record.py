"""The stored state of a master under a managed ``DurabilityPolicy``."""

from __future__ import annotations

import json
from enum import StrEnum
from typing import Any

import msgspec

from services.model.keys import InstanceKey
from services.model.value import Value

_STORED_START_IF_HELD = 1
"""Stands for ``is_held`` in the stored ``started_at``, because earlier releases reject unknown fields."""


class Protection(StrEnum):
    UNRECORDED = "unrecorded"
    PENDING = "pending"  # the policy is not satisfied yet, so failovers ignore it
    PROTECTED = "protected"
    SUSPENDED = "suspended"  # the master may have confirmed commits that no replica has


class DurabilityRecord(Value, frozen=True, kw_only=True):
    """A master's durability state. While PROTECTED, every confirmed commit is on ``wait_count`` replicas."""

    protection: Protection = Protection.UNRECORDED
    replicas: tuple[InstanceKey, ...] = ()
    """The replicas that can acknowledge commits, or that may hold the only copy of a commit."""
    wait_count: int = 1
    full_count: int = 0
    """The wait count to restore, while it is lowered for lack of replicas."""
    is_cross_zone: bool = False
    """Whether only replicas in other data centers acknowledged, the last time that this was possible."""
    started_at: int = 0
    """The master's start time when it was last seen writable. It is 0 if it never was, or is held."""
    is_held: bool = False
    """Whether the policy has set the master read-only, and will make it writable as after a restart."""
    releasing: tuple[InstanceKey, ...] = ()
    """The GTID replicas that have yet to reconnect by position to release commits, and return to GTID."""

    def __post_init__(self) -> None:
        # The store, the journal and the raft log all decode their records through the constructor.
        if self.started_at == _STORED_START_IF_HELD:
            msgspec.structs.force_setattr(self, "started_at", 0)
            msgspec.structs.force_setattr(self, "is_held", True)

    @property
    def is_protected(self) -> bool:
        return self.protection is Protection.PROTECTED

    @property
    def may_be_protected(self) -> bool:
        """Return whether commits may wait for a replica, whatever the master's last poll shows.

        The policy stores a replica before it enables semi-sync, and records the protection only afterwards.
        """
        return self.is_protected or (self.protection is Protection.PENDING and bool(self.replicas))

    @property
    def stored_started_at(self) -> int:
        return _STORED_START_IF_HELD if self.is_held else self.started_at

    def stored_fields(self) -> dict[str, Any]:
        """Return the fields in the form that every release reads. Each encoder of a record must use this."""
        values = msgspec.structs.asdict(self) | {"started_at": self.stored_started_at}
        del values["is_held"]
        return values

    def to_json(self) -> str:
        values = msgspec.to_builtins(self.stored_fields())
        if not self.releasing:  # a node of an earlier release rejects unknown fields
            del values["releasing"]
        return json.dumps(values)

    @classmethod
    def from_json(cls, text: str) -> DurabilityRecord:
        values = json.loads(text)
        values["protection"] = Protection(values["protection"])
        for name in ("replicas", "releasing"):
            values[name] = tuple(InstanceKey(**key) for key in values.get(name, ()))
        return cls(**values)


NO_RECORD = DurabilityRecord()
