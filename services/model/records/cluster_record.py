"""The cluster record: the role and identity of each member, which a single poll cannot show.

A server that has lost its channel, its group or its data looks like a master. The record shows what it was.
"""

from __future__ import annotations

import json
from dataclasses import astuple, dataclass, fields
from enum import Enum
from typing import Any

from services.model.keys import NO_KEY, InstanceKey

__all__ = [
    "NO_MEMBERSHIP",
    "SEMI_SYNC_FIELDS",
    "ClusterKind",
    "History",
    "Member",
    "Membership",
    "Role",
    "Writes",
]


class ClusterKind(str, Enum):
    ASYNCHRONOUS = "asynchronous"
    STANDBY = "standby"  # its master is read-only on purpose
    GROUP = "group"
    GALERA = "galera"


class Role(str, Enum):
    MASTER = "master"
    REPLICA = "replica"
    GROUP_MEMBER = "group-member"


class Writes(str, Enum):
    """What the master was last seen to do with writes. Booting read-only does not change this."""

    NEVER = "never"
    WRITABLE = "writable"
    READ_ONLY = "read-only"


class History(str, Enum):
    """How a member compares with a master that was made writable after it had lost data."""

    SAME = "same"
    AHEAD = "ahead"  # it has transactions that the master lost, and still replicates
    DIVERGED = "diverged"  # the same, and it does not get the master's new transactions


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    key: InstanceKey
    server_uuid: str = ""
    role: Role = Role.REPLICA
    is_detached: bool = False
    is_writable: bool = False
    """Both are as of the last time that the master was seen writable, so neither indicates a promotion."""
    has_left: bool = False
    history: History = History.SAME
    acknowledging_run: int = 0
    """Its start time when it was last seen with replica-side semi-sync; 0 if that was disabled since."""
    is_unconfirmed: bool = False
    """It was unreachable when the restarted master became writable, and has not been seen read-only since."""
    was_promoted: bool = False
    """It was made writable and has taken writes since the master last was writable."""
    was_restored: bool = False
    """It has not replicated since it lost transactions or was discovered, so it may be a restored copy."""
    diverged_run: int = 0
    """Its start time when it diverged. Equal GTIDs prove nothing until it has restarted, as for a restore."""
    orphaned_gtids: str = ""
    """Transactions that it has, and that both the master and their author lacked."""
    are_gtids_reused: bool = False
    """Their author has since given some of those GTIDs to other transactions."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Membership:
    """``members`` includes the master. The fields after it describe the master."""

    kind: ClusterKind = ClusterKind.ASYNCHRONOUS
    members: tuple[Member, ...] = ()
    master: InstanceKey = NO_KEY
    writes: Writes = Writes.NEVER
    started_at: int = 0
    """Its start time when ``writes`` was observed."""
    gtid_set: str = ""
    """Transactions that it is known to have had."""
    semi_sync: tuple[object, ...] = ()
    """Its values of `SEMI_SYNC_FIELDS` when it was last seen writable."""
    server_id: int = 0
    """As of the same poll; 0 if unknown."""

    def member(self, key: InstanceKey) -> Member | None:
        return next((member for member in self.members if member.key == key), None)

    def is_other_run(self, started_at: int) -> bool:
        """Return whether the master has restarted. Two readings of one start time can differ by a second."""
        return abs(started_at - self.started_at) > 1

    def to_json(self) -> str:
        values = {
            "kind": self.kind,
            "members": [astuple(member) for member in self.members],
            "master": astuple(self.master),
            **{name: getattr(self, name) for name in ("writes", "started_at", "gtid_set", "semi_sync")},
            "server_id": self.server_id,
        }
        return json.dumps(values, separators=(",", ":"))

    @classmethod
    def from_json(cls, text: str) -> Membership:
        """Parse a stored record, ignoring what a later version has appended. Raises ValueError."""
        try:
            values = json.loads(text)
            members = tuple(map(_member_from, values["members"]))
            return cls(
                kind=ClusterKind(values["kind"]),
                members=members,
                master=InstanceKey(*values["master"]),
                writes=Writes(values["writes"]),
                started_at=values["started_at"],
                gtid_set=values["gtid_set"],
                semi_sync=tuple(values["semi_sync"]),
                server_id=values.get("server_id", 0),
            )
        except (KeyError, TypeError) as error:
            raise ValueError(f"not a cluster record: {error!r}") from None


def _member_from(values: list[Any]) -> Member:
    named = dict(zip((field.name for field in fields(Member)), values, strict=False))
    named.update(key=InstanceKey(*named["key"]), role=Role(named["role"]), history=History(named["history"]))
    return Member(**named)


NO_MEMBERSHIP = Membership()

SEMI_SYNC_FIELDS = (
    "semi_sync_master_enabled", "semi_sync_master_status", "semi_sync_master_wait_point",
    "semi_sync_master_timeout_ms", "semi_sync_master_wait_count", "semi_sync_master_wait_no_replica",
    "semi_sync_unbroken",
)  # fmt: skip
"""The fields of an instance that a failover needs from a master which has since been replaced by a copy."""
