"""The cluster record: the role and identity of each member, which a single poll cannot show.

A server that has lost its channel, group or data looks like a master. The record preserves its previous role.
"""

from __future__ import annotations

from enum import StrEnum

from services.model.external_channel import ExternalChannel
from services.model.keys import NO_KEY, InstanceKey
from services.model.server_runs import is_same_run
from services.model.value import Value


class ClusterKind(StrEnum):
    ASYNCHRONOUS = "asynchronous"
    STANDBY = "standby"  # the master is intentionally read-only
    GROUP = "group"
    GALERA = "galera"


class Role(StrEnum):
    MASTER = "master"
    REPLICA = "replica"
    GROUP_MEMBER = "group-member"


class WriteState(StrEnum):
    """The last observed write state of the master. Restarting in read-only mode does not change it."""

    NEVER = "never"
    WRITABLE = "writable"
    READ_ONLY = "read-only"


class MemberState(StrEnum):
    """What is known about a member's data."""

    FOLLOWING = "following"  # nothing is wrong with it
    UNVERIFIED = "unverified"  # has not replicated since its discovery or a data loss
    OWN_WRITES = "has own writes"  # was made writable and written to since the master was last writable
    AHEAD = "ahead"  # has transactions that the master lost in a restore, but receives its new ones
    DIVERGED = "diverged"  # has such transactions, and does not receive the new ones


class Place(StrEnum):
    IN_TREE = "in the tree"
    UNKNOWN = "unknown"  # it was unreachable when the restarted master became writable
    DETACHED = "detached"
    LEFT = "left"  # it has been detached for so long that the write gate ignores it


class Baseline(Value, frozen=True, kw_only=True):
    """A member as it was when the master was last writable. Nothing in it can indicate a promotion."""

    server_uuid: str = ""
    place: Place = Place.IN_TREE
    is_writable: bool = False
    extra_gtids: str = ""
    """Its transactions that the master neither had nor wrote."""


class Member(Value, frozen=True, kw_only=True):
    key: InstanceKey
    role: Role = Role.REPLICA
    state: MemberState = MemberState.FOLLOWING
    baseline: Baseline = Baseline()
    acknowledging_run: int = 0
    """The server's start time when last seen with replica-side semi-sync, or 0 if that was disabled since."""
    diverged_run: int = 0
    """The server's start time when it diverged. Equal GTIDs count only after a restart, as in a restore."""
    orphaned_gtids: str = ""
    """The member's transactions that were missing on both the master and the server that wrote them."""
    are_gtids_reused: bool = False
    """Whether the originating server has since reused some of the orphaned GTIDs for other transactions."""

    @property
    def is_detached(self) -> bool:
        return self.baseline.place in (Place.DETACHED, Place.LEFT)

    @property
    def has_left(self) -> bool:
        return self.baseline.place is Place.LEFT

    @property
    def is_ahead(self) -> bool:
        """Return whether it has transactions that the master lost."""
        return self.state in (MemberState.AHEAD, MemberState.DIVERGED)


class ClusterRecord(Value, frozen=True, kw_only=True):
    """The cluster record. ``members`` includes the master, and the remaining fields describe the master."""

    kind: ClusterKind = ClusterKind.ASYNCHRONOUS
    members: tuple[Member, ...] = ()
    master: InstanceKey = NO_KEY
    writes: WriteState = WriteState.NEVER
    started_at: int = 0
    """The master's start time when ``writes`` was observed."""
    gtid_set: str = ""
    """The transactions that the master is known to have had."""
    semi_sync: tuple[object, ...] = ()
    """The master's values of `SEMI_SYNC_FIELDS` when it was last seen writable."""
    server_id: int = 0
    """The master's server id when it was last seen writable, or 0 if unknown."""
    required_gtids: str = ""
    """The transactions that any writable master must have. See `services.cluster_record.required_gtids`."""
    external_channels: tuple[ExternalChannel, ...] = ()
    """The master's external channels. A read-only master that loses them remains a standby."""
    writers: tuple[tuple[str, int], ...] = ()
    """The server_uuid and server id of recent MySQL masters. A restore may change only the former."""

    @property
    def semi_sync_fields(self) -> dict[str, object]:
        return dict(zip(SEMI_SYNC_FIELDS, self.semi_sync, strict=False))

    def uuids_of(self, server_id: int) -> list[str]:
        """Return the origins of the transactions that a replica with this server id would skip."""
        return [uuid for uuid, writer_id in self.writers if writer_id == server_id]

    def member(self, key: InstanceKey) -> Member | None:
        return next((member for member in self.members if member.key == key), None)

    def has_different_start_time(self, started_at: int) -> bool:
        """Return whether the master has restarted since ``writes`` was observed."""
        return not is_same_run(started_at, self.started_at)


NO_CLUSTER_RECORD = ClusterRecord()

SEMI_SYNC_FIELDS = (
    "semi_sync_master_enabled", "semi_sync_master_status", "semi_sync_master_wait_point",
    "semi_sync_master_timeout_ms", "semi_sync_master_wait_count", "semi_sync_master_wait_no_replica",
    "semi_sync_unbroken",
)  # fmt: skip
"""The `Instance` fields that a failover needs from a master that has since been replaced by a copy."""
