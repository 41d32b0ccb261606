"""The stored state of a master under a managed ``DurabilityPolicy``."""

from __future__ import annotations

from enum import StrEnum

import msgspec

from services.model.keys import InstanceKey
from services.model.records.old_formats import convert_durability
from services.model.value import Value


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

    @property
    def is_protected(self) -> bool:
        return self.protection is Protection.PROTECTED

    @property
    def may_be_protected(self) -> bool:
        """Return whether commits may wait for a replica, whatever the master's last poll shows.

        The policy stores a replica before it enables semi-sync, and records the protection only afterwards.
        """
        return self.is_protected or (self.protection is Protection.PENDING and bool(self.replicas))

    def to_json(self) -> str:
        return msgspec.json.encode(self).decode()

    @classmethod
    def from_json(cls, text: str) -> DurabilityRecord:
        return msgspec.convert(convert_durability(msgspec.json.decode(text)), cls)


NO_RECORD = DurabilityRecord()
