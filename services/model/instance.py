"""One MySQL server as it is known: what polls read, what is registered, and what is derived from both.

Values only. ``api/wire/instances.py`` maps the fields to the names of the HTTP API.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum

from services.model.channel import GROUP_CHANNELS, NO_TLS, Channel, ChannelTls, ThreadState
from services.model.commit_wait import CommitWait
from services.model.coordinates import NO_COORDINATES, BinlogCoordinates
from services.model.fast_pickle import fast_pickle
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.cluster_record import NO_MEMBERSHIP, Membership
from services.model.records.departure import NO_POSITION, Departure, Position
from services.model.records.durability_record import NO_RECORD, DurabilityRecord
from services.model.reported_replica import ReportedReplica
from services.model.scheduled_event import ScheduledEvent
from services.model.semi_sync_names import NEW_NAMES, OLD_NAMES, SemiSyncNames

__all__ = ["CheckOutcome", "Instance", "Observation", "ThreadState"]


class CheckOutcome(str, Enum):
    """How one check (connect, handshake, poll) of a server ended."""

    OK = "ok"
    UNRESOLVED = "unresolved"  # the name does not resolve
    REFUSED = "refused"  # the host answers, no process listens on the port
    UNREACHABLE = "unreachable"  # no route, or the connect was not answered in time
    SILENT = "silent"  # accepted the connection and sent nothing in time
    STALLED = "stalled"  # sent something, then stopped answering
    LOST = "lost"  # the connection was reset or closed in the middle
    NOT_MYSQL = "not-mysql"  # another protocol
    DENIED = "denied"  # an error packet: wrong credentials or host not allowed (1044, 1045, 1130, 1698)
    REJECTED = "rejected"  # any other error packet at connect (1040, 1129, 1203, ...)
    FAILED = "failed"  # an error packet in the poll itself
    UNKNOWN = "unknown"  # never checked, or read from a file without this field

    @property
    def is_answer(self) -> bool:
        """The MySQL server itself replied, if only with an error: it is alive."""
        return self in _ANSWERS

    @property
    def is_definite(self) -> bool:
        """It answers, or its port is closed: nothing that was sent to it is still on its way."""
        return self.is_answer or self is CheckOutcome.REFUSED

    @property
    def is_silence(self) -> bool:
        """A fresh connection was refused or went unanswered: half of the evidence of death."""
        return self in _SILENCES

    @property
    def is_unanswered(self) -> bool:
        """A fresh connection was neither refused nor answered: another attempt may hang too."""
        return self in _UNANSWERED

    @property
    def compared_words(self) -> str:
        """Words of orchestrator's replies that clients look for; "" if there are none for this outcome."""
        if self is CheckOutcome.UNRESOLVED:
            return "no such host"
        return "i/o timeout" if self in _UNANSWERED else ""


_ANSWERS = frozenset({CheckOutcome.OK, CheckOutcome.DENIED, CheckOutcome.REJECTED, CheckOutcome.FAILED})
_UNANSWERED = frozenset({CheckOutcome.SILENT, CheckOutcome.UNREACHABLE, CheckOutcome.STALLED})
_SILENCES = frozenset(
    {
        CheckOutcome.REFUSED,
        CheckOutcome.UNREACHABLE,
        CheckOutcome.SILENT,
        CheckOutcome.STALLED,
        CheckOutcome.LOST,
    }
)


@fast_pickle
@dataclass(frozen=True, slots=True, kw_only=True)
class Instance:
    """One server. Times are seconds; GTID sets are the server's own text.

    The last group is derived for a snapshot by ``services.model.topology.tree`` and is meaningless in a
    fresh probe's value.
    """

    key: InstanceKey

    # read from the server
    instance_alias: str = ""
    reported_hostname: str = ""  # its @@hostname
    reported_host: str = ""  # its @@report_host
    uptime_seconds: int = 0
    started_at: int = 0  # Unix time on its own clock
    server_id: int = 0
    server_uuid: str = ""
    version: str = "Unknown"
    version_comment: str = ""
    flavor: str = "unknown"  # MySQL, Percona, MariaDB, MaxScale, unknown
    read_only: bool = False
    super_read_only: bool = False
    binlog_format: str = ""
    binlog_row_image: str = ""
    log_bin_enabled: bool = False
    log_replica_updates_enabled: bool = False
    self_coordinates: BinlogCoordinates = NO_COORDINATES
    gtid_mode: str = ""
    executed_gtid_set: str = ""
    gtid_purged: str = ""
    gtid_binlog_state: str = ""  # MariaDB
    gtid_slave_pos: str = ""  # MariaDB
    gtid_binlog_start: str = ""  # MariaDB: the state before its oldest binary log
    relay_log_recovery: bool = False
    sync_relay_log: int | None = None
    sync_binlog: int | None = None
    replicas: tuple[InstanceKey, ...] = ()  # as this server lists them, not necessarily known
    registered_replicas: tuple[ReportedReplica, ...] = ()  # their ids, as this server lists them

    channels: tuple[Channel, ...] = ()
    """All of its replication channels, as it lists them."""

    # the channel that the API shows: of several the last, as in orchestrator
    channel_name: str = ""
    replication_user: str = ""
    master_key: InstanceKey = NO_KEY
    source_host: str = ""  # of the source, as the server has it; master_key may name it otherwise
    master_uuid: str = ""
    master_server_id: int = 0  # as MariaDB's replicas know it
    receiver_state: ThreadState = ThreadState.NO_THREAD
    applier_state: ThreadState = ThreadState.NO_THREAD
    last_io_error: str = ""
    last_io_errno: int | None = None  # None: not known (a file carries only the text)
    last_sql_error: str = ""
    last_sql_errno: int | None = None
    read_coordinates: BinlogCoordinates = NO_COORDINATES
    exec_coordinates: BinlogCoordinates = NO_COORDINATES
    relaylog_coordinates: BinlogCoordinates = NO_COORDINATES
    retrieved_gtid_set: str = ""
    gtid_io_pos: str = ""  # MariaDB: up to where it received
    using_oracle_gtid: bool = False
    using_mariadb_gtid: bool = False
    using_pseudo_gtid: bool = False
    has_replication_filters: bool = False
    replication_filters: str = ""  # in a normal form, for comparison
    binlog_filters: str = ""  # the same for binlog-do-db and binlog-ignore-db
    seconds_behind_master: int | None = None
    replication_lag_seconds: int | None = None
    sql_delay_seconds: int = 0
    has_replication_credentials: bool = False
    replication_credentials_available: bool = False
    allow_tls: bool = False
    replication_get_source_public_key: bool | None = None
    replication_tls: ChannelTls = NO_TLS

    # semi-synchronous replication
    semi_sync_available: bool = False
    semi_sync_priority: int = 0
    semi_sync_master_new_names: bool = False  # the plugin's variables say source, not master
    semi_sync_replica_new_names: bool = False
    semi_sync_master_enabled: bool = False
    semi_sync_master_status: bool = False
    semi_sync_master_timeout_ms: int = 0
    semi_sync_master_wait_count: int = 0
    semi_sync_master_wait_point: str = ""  # AFTER_SYNC, AFTER_COMMIT
    semi_sync_master_wait_no_replica: bool = True  # keep waiting when too few replicas are connected
    semi_sync_master_clients: int = 0
    semi_sync_master_no_tx: int = 0  # commits that no replica acknowledged, since start
    semi_sync_replica_enabled: bool = False
    semi_sync_replica_status: bool = False
    semi_sync_unbroken: bool = False
    """The settings are lossless, and replicas have all that was committed while they were not."""
    semi_sync_lapse_end: Position = NO_POSITION
    """Where the settings became lossless, until the replicas have passed that point."""
    departures: tuple[Departure, ...] = ()

    event_scheduler: bool = False
    scheduled_events: tuple[ScheduledEvent, ...] = ()  # the enabled ones that the account may see
    sees_all_events: bool = False  # it has the EVENT privilege, or there is no enabled event

    # group replication
    replication_group_name: str = ""
    replication_group_is_single_primary: bool = False
    replication_group_member_state: str = ""
    replication_group_member_role: str = ""
    replication_group_members: tuple[InstanceKey, ...] = ()
    replication_group_primary_key: InstanceKey = NO_KEY
    group_state: str = ""
    """Its member state in any mode of Group Replication; OFFLINE if a group is only configured."""
    is_galera_node: bool = False

    lacking_privileges: str = ""
    """Privileges that orchestray's account lacks there for a recovery, with the GRANT that adds them."""
    missing_grant: str = ""
    """That GRANT statement alone."""

    refused_connections: int = 0
    """How often it has refused one since its start because all were in use."""

    # how the last checks went
    last_check_outcome: CheckOutcome = CheckOutcome.UNKNOWN
    last_check_error: str = ""
    last_check_errno: int = 0
    """Of the server's error packet, if there was one."""
    last_check_partial_success: bool = False
    checked_at: float = 0.0
    """Start of the last finished check, in seconds of the snapshot's monotonic clock; 0: never."""
    seen_at: float = 0.0
    """Start of the last successful check, same clock."""
    contact_at: float = 0.0
    """While checks fail: its last sign of life, which is usually later than ``seen_at``; same clock."""
    last_seen_timestamp: str = ""  # UTC, 2026-11-22T20:46:24Z
    last_discovery_latency_ns: int = 0
    former_master_key: InstanceKey = NO_KEY
    """The source that it had last, while it has none."""
    detached_at: float = 0.0
    """When it was first seen without that source; same clock as ``checked_at``."""
    is_distant: bool = False
    """Its network round trip from this node is long enough to matter in a failover."""
    binlog_coordinates_stale_seconds: float = 0.0
    is_refusing_connections: bool = False
    """It did between its last two polls."""
    commit_wait: CommitWait | None = None

    # registered by people, or returned by queries of the configuration
    data_center: str = ""
    region: str = ""
    physical_environment: str = ""
    suggested_cluster_alias: str = ""
    also_known_as: tuple[InstanceKey, ...] = ()
    """Other names that lead to this server; replicas may have them as their source."""
    detected_cluster_domain: str = ""
    detected_promotion_rule: str = ""
    """Returned by a query; goes before a registered rule."""
    promotion_rule: str = "neutral"  # must, prefer, neutral, prefer_not, must_not
    is_candidate: bool = False
    is_downtimed: bool = False
    downtime_reason: str = ""
    downtime_owner: str = ""
    downtime_end_timestamp: str = ""
    downtimed_at: float | None = None
    """When the downtime began, in seconds of the snapshot's clock."""
    maintenance: str = ""  # owner and reason, while it lasts
    holds_backend: bool = False  # this node's store is on it
    has_incomplete_copy: bool = False  # it has the tag INCOMPLETE_COPY
    needs_accept_loss: bool = False  # it has the tag NEEDS_ACCEPT_LOSS
    unresolved_hostname: str = ""
    durability: DurabilityRecord = NO_RECORD
    membership: Membership = NO_MEMBERSHIP
    """The record of the cluster whose master it is."""

    # derived for a snapshot
    cluster_name: str = ""
    cluster_id: str = ""
    replication_depth: int = 0
    is_co_master: bool = False
    ancestry_uuid: str = ""
    gtid_errant: str = ""
    is_last_check_valid: bool = False
    is_up_to_date: bool = False
    is_recently_checked: bool = False
    problems: tuple[str, ...] = ()

    @property
    def is_binlog_server(self) -> bool:
        return "maxscale" in self.version.lower()

    @property
    def is_replica(self) -> bool:
        """A source is configured (detached ones count) and it is known how to read from it."""
        return (
            self.master_key.hostname not in ("", "_")
            and self.master_key.port != 0
            and (bool(self.read_coordinates.log_file) or self.using_oracle_gtid or self.using_mariadb_gtid)
        )

    @property
    def must_name_channel(self) -> bool:
        """Replication statements without a channel's name would apply to all its channels, or to another."""
        return len(self.channels) > 1 or bool(self.channel_name)

    @property
    def has_several_sources(self) -> bool:
        return len(self.source_channels) > 1

    @property
    def numbers_anonymous(self) -> bool:
        """It assigns GTIDs that its source does not have, and can therefore not replace it."""
        return any(one.numbers_anonymous for one in self.channels)

    @property
    def source_channels(self) -> tuple[Channel, ...]:
        """Its channels except those of Group Replication, which have no single source."""
        return tuple(one for one in self.channels if not one.name.startswith(GROUP_CHANNELS))

    @property
    def replication_running(self) -> bool:
        return (
            self.is_replica
            and self.receiver_state is ThreadState.RUNNING
            and self.applier_state is ThreadState.RUNNING
        )

    @property
    def replication_threads_exist(self) -> bool:
        return ThreadState.NO_THREAD not in (self.receiver_state, self.applier_state)

    @property
    def is_group_member(self) -> bool:
        return bool(self.replication_group_name) and self.replication_group_member_state != "OFFLINE"

    @property
    def in_group(self) -> bool:
        """Whether it takes part in Group Replication, in any mode, or in a Galera cluster."""
        return self.is_galera_node or self.is_group_member or self.group_state not in ("", "OFFLINE")

    @property
    def supports_oracle_gtid(self) -> bool:
        return self.gtid_mode not in ("", "OFF")

    @property
    def executed(self) -> str:
        """What it has executed: MySQL's GTID set, or MariaDB's binlog state and slave position together."""
        return self.executed_gtid_set or ",".join(filter(None, (self.gtid_binlog_state, self.gtid_slave_pos)))

    @property
    def awaited_acknowledgements(self) -> int:
        """Of semi-sync replicas, for each commit. MariaDB has no setting for it."""
        return self.semi_sync_master_wait_count or int(self.is_mariadb and self.semi_sync_master_enabled)

    @property
    def may_await_acknowledgement(self) -> bool:
        """Its polls hang, as they do on MariaDB behind commits that wait for a semi-sync replica."""
        is_late = self.last_check_outcome in (CheckOutcome.STALLED, CheckOutcome.FAILED)
        return self.semi_sync_master_enabled and is_late and not self.last_check_errno

    @property
    def semi_sync_source_names(self) -> SemiSyncNames:
        """Those of the plugin that is loaded."""
        return NEW_NAMES if self.semi_sync_master_new_names else OLD_NAMES

    @property
    def semi_sync_replica_names(self) -> SemiSyncNames:
        return NEW_NAMES if self.semi_sync_replica_new_names else OLD_NAMES

    @property
    def can_persist(self) -> bool:
        """It knows SET PERSIST."""
        return not self.is_mariadb and not self.version.startswith("5.")

    @property
    def events_may_ignore_read_only(self) -> bool:
        """On MariaDB, ``read_only`` does not stop an event whose definer is privileged."""
        return (
            self.is_mariadb
            and self.event_scheduler
            and (bool(self.scheduled_events) or not self.sees_all_events)
        )

    @property
    def restart_discards_relay_log(self) -> bool:
        return self.relay_log_recovery or self.using_mariadb_gtid

    @property
    def restart_may_lose_relay_log(self) -> bool:
        """A restart may have been a power loss, which drops what was not synced."""
        return self.restart_discards_relay_log or self.sync_relay_log not in (None, 1)

    @property
    def is_mariadb(self) -> bool:
        return "mariadb" in self.version.lower()


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    """The result of one poll of one server; probes report these to the topology actor.

    ``instance`` is None unless the poll succeeded; a poll that failed changes nothing of what was known.
    ``error`` beside an instance names a less important statement that failed.
    """

    key: InstanceKey
    outcome: CheckOutcome
    error: str = ""
    partial_success: bool = False
    age_seconds: float = 0.0  # since the check began, when it was sent
    latency_seconds: float = 0.0
    instance: Instance | None = field(default=None)
    own_key: InstanceKey | None = None
    """The name that the server reports, if that is another one and was seen to lead to the same server."""
    errno: int = 0
    commit_wait: CommitWait | None = None
    """Commits that were stuck when the server was last looked at."""
    detected_fields: frozenset[str] = frozenset()
    """Fields that queries of the configuration returned in this poll; the others stay as they were."""
    silent_seconds: float | None = None
    """Of a failed check: the time since the last sign of life, if there was one."""
    is_awaited: bool = False
    """The check was requested, and its result may be waited for."""
