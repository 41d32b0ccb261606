"""The known state of a MySQL server: polled values, registered values, and values derived from both.

``api/wire/instances.py`` maps the fields to their names in the HTTP API.
"""

from __future__ import annotations

from enum import StrEnum

from services.model.abilities import Feature
from services.model.addresses import OUTSIDE_NETWORKS
from services.model.channel import (
    GROUP_CHANNELS,
    NO_TLS,
    TOO_MANY_CONNECTIONS,
    Channel,
    ChannelTls,
    ThreadState,
)
from services.model.commit_wait import CommitWait
from services.model.coordinates import INNODB_BINLOG_SUFFIX, NO_COORDINATES, BinlogCoordinates
from services.model.downtime_kinds import LOST_IN_RECOVERY, DowntimeKind
from services.model.external_channel import ExternalChannel
from services.model.keys import NO_KEY, InstanceKey
from services.model.master_settings import SettingValues
from services.model.memory_tables import MemoryLoss
from services.model.records.cluster_record import NO_CLUSTER_RECORD, ClusterKind, ClusterRecord, WriteState
from services.model.records.departure import NO_POSITION, Departure, Position
from services.model.records.durability_record import NO_RECORD, DurabilityRecord
from services.model.records.exposure import Exposure
from services.model.records.proxies import KnownProxy
from services.model.records.replication_logins import LoginTest
from services.model.reported_replica import DumpThread, ReportedReplica
from services.model.scheduled_event import ScheduledEvent
from services.model.semi_sync_names import NEW_NAMES, OLD_NAMES, SemiSyncNames
from services.model.value import Value

__all__ = ["CheckOutcome", "Instance", "Observation", "Predecessor", "ThreadState"]


class CheckOutcome(StrEnum):
    """The outcome of a server check, which consists of connecting, the handshake and a poll."""

    OK = "ok"
    UNRESOLVED = "unresolved"  # the name does not resolve
    REFUSED = "refused"  # the host is up, but no process listens on the port
    UNREACHABLE = "unreachable"  # no route to the host, or the connection attempt timed out
    SILENT = "silent"  # accepted the connection, but sent nothing before the timeout
    STALLED = "stalled"  # sent some data, then stopped responding
    LOST = "lost"  # the connection was reset or closed during the check
    NOT_MYSQL = "not-mysql"  # the peer uses another protocol
    DENIED = "denied"  # an error packet: wrong credentials or host not allowed (1044, 1045, 1130, 1698)
    REJECTED = "rejected"  # any other error packet at connect (1040, 1129, ...), or a failed negotiation
    FAILED = "failed"  # an error packet in the poll itself
    UNKNOWN = "unknown"  # never checked, or read from a file without this field

    @property
    def has_replied(self) -> bool:
        """Return whether the MySQL server replied. Even an error proves that it is up."""
        return self in _REPLIED

    @property
    def is_definite(self) -> bool:
        """Return whether the server replied or its port is closed, so that no request is still in flight."""
        return self.has_replied or self is CheckOutcome.REFUSED

    @property
    def is_connection_failure(self) -> bool:
        """Return whether a new connection was refused or got no reply. That alone is no proof of failure."""
        return self in _CONNECTION_FAILURES

    @property
    def is_timeout(self) -> bool:
        """Return whether a new connection hung, in which case another attempt may hang too."""
        return self in _TIMEOUTS

    @property
    def orchestrator_error_text(self) -> str:
        """Return the phrase that clients match in orchestrator's replies for this outcome, or ""."""
        if self is CheckOutcome.UNRESOLVED:
            return "no such host"
        return "i/o timeout" if self in _TIMEOUTS else ""


_REPLIED = frozenset({CheckOutcome.OK, CheckOutcome.DENIED, CheckOutcome.REJECTED, CheckOutcome.FAILED})
_TIMEOUTS = frozenset({CheckOutcome.SILENT, CheckOutcome.UNREACHABLE, CheckOutcome.STALLED})
_CONNECTION_FAILURES = _TIMEOUTS | {CheckOutcome.REFUSED, CheckOutcome.LOST}


class Predecessor(Value, frozen=True):
    """The source that a server had until its promotion. It may have commits that no poll has shown."""

    key: InstanceKey
    server_id: int


class Instance(Value, frozen=True, kw_only=True):
    """The state of one server. Times are in seconds, and GTID sets are unparsed text.

    ``services.model.topology.tree`` derives the last group of fields for each snapshot. They have no meaning
    in an instance that comes directly from a probe.
    """

    key: InstanceKey

    # read from the server
    instance_alias: str = ""
    reported_hostname: str = ""  # @@hostname
    reported_host: str = ""  # @@report_host
    ip_address: str = ""  # at which it was polled, if its key is a host name
    is_polled_over_tls: bool = False
    admin_address: str = ""  # empty for extra_port, which listens at the ordinary address
    admin_port: int = 0  # admin_port or extra_port, if the server listens there
    has_thread_pool: bool = False  # that of MariaDB or Percona Server
    uptime_seconds: int = 0
    started_at: int = 0  # Unix time, by the server's clock
    server_id: int = 0
    server_uuid: str = ""
    version: str = "Unknown"
    version_comment: str = ""
    flavor: str = "unknown"  # MySQL, Percona, MariaDB, MaxScale, unknown
    read_only: bool = False
    super_read_only: bool = False
    always_starts_writable: bool = False
    """Whether it has started writable, and ignores persisted settings, as with --no-defaults."""
    binlog_format: str = ""
    binlog_row_image: str = ""
    log_bin_enabled: bool = False
    log_replica_updates_enabled: bool = False
    self_coordinates: BinlogCoordinates = NO_COORDINATES
    gtid_mode: str = ""
    executed_gtid_set: str = ""
    gtid_purged: str = ""
    foreign_purged: str = ""
    """On a server without a source, the part of ``gtid_purged`` that it did not write. It seldom changes."""
    gtid_binlog_state: str = ""  # MariaDB
    gtid_slave_pos: str = ""  # MariaDB
    gtid_binlog_start: str = ""  # MariaDB: the state before its oldest binary log
    relay_log_recovery: bool = False
    sync_relay_log: int | None = None
    sync_binlog: int | None = None
    master_settings: SettingValues | None = None  # None if they were never read
    system_utc_offsets: str = ""  # of the system time zone, in January and in July: UTC+01:00/+02:00
    may_reorder_commits: bool = False  # parallel appliers without replica_preserve_commit_order
    skips_marked_events: bool = False  # MariaDB's replicate_events_marked_for_skip
    accepts_newer_source: bool = True  # replica_allow_higher_version_source
    replicas: tuple[InstanceKey, ...] = ()  # as listed by this server; may include undiscovered replicas
    registered_replicas: tuple[ReportedReplica, ...] = ()  # the replicas' ids, as listed by this server
    unlisted_replicas: int = 0  # GTID dump threads beyond those
    is_unlisted_new: bool = False  # only the last poll saw them, as during a replica's reconnect
    dump_threads: tuple[DumpThread, ...] = ()
    binlog_readers: tuple[InstanceKey, ...] = ()  # derived: listed addresses that are not those of replicas

    channels: tuple[Channel, ...] = ()
    """All replication channels, in the order in which the server lists them."""
    external_channels: tuple[ExternalChannel, ...] = ()
    """The channels of a server whose sources are all external. It is a master, with no ``channels``."""

    # the channel that the API shows: the last one if there are several, as in orchestrator
    channel_name: str = ""
    replication_user: str = ""
    master_key: InstanceKey = NO_KEY
    source_host: str = ""  # as configured on the server; master_key may use another name
    master_uuid: str = ""
    master_server_id: int = 0  # identifies the source on MariaDB
    receiver_state: ThreadState = ThreadState.NO_THREAD
    applier_state: ThreadState = ThreadState.NO_THREAD
    last_io_error: str = ""
    last_io_errno: int | None = None  # None if unknown (a topology file has only the error text)
    last_sql_error: str = ""
    last_sql_errno: int | None = None
    waits_for_disk_space: bool = False
    applier_lock_wait: str = ""
    read_coordinates: BinlogCoordinates = NO_COORDINATES
    exec_coordinates: BinlogCoordinates = NO_COORDINATES
    relaylog_coordinates: BinlogCoordinates = NO_COORDINATES
    retrieved_gtid_set: str = ""
    gtid_io_pos: str = ""  # MariaDB: the last received position
    using_oracle_gtid: bool = False
    using_mariadb_gtid: bool = False
    using_pseudo_gtid: bool = False
    has_replication_filters: bool = False
    replication_filters: str = ""  # normalized for comparison
    binlog_filters: str = ""  # the same for binlog-do-db and binlog-ignore-db
    seconds_behind_master: int | None = None
    replication_lag_seconds: int | None = None
    sql_delay_seconds: int = 0
    has_replication_credentials: bool = False
    replication_credentials_available: bool = False
    stored_user: str | None = None  # in mysql.slave_master_info; None if that cannot be read
    has_stored_password: bool = False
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
    has_booted_as_source: bool = False
    """Whether the source side has been enabled ever since a restart that this node saw."""
    semi_sync_unbroken: bool = False
    """Whether semi-sync is lossless, and replicas have received everything committed while it was not."""
    semi_sync_lapse_end: Position = NO_POSITION
    """The position at which semi-sync became lossless. It is kept until the replicas have passed it."""
    departures: tuple[Departure, ...] = ()
    confirmed_alone: Position = NO_POSITION
    """The end of commits that a lossless master confirmed without a replica, until a replica has them."""
    shut_down_at: float = 0.0
    """When a lossless MySQL master announced the shutdown from which it has not returned."""
    is_shutdown_witnessed: bool = False
    """Whether a semi-sync replica saw that shutdown, so that it left no commit waiting."""

    event_scheduler: bool = False
    scheduled_events: tuple[ScheduledEvent, ...] = ()  # the enabled events that are visible to the account
    sees_all_events: bool = False  # the account has the EVENT privilege, or no event is enabled

    # Group Replication and Galera
    replication_group_name: str = ""
    replication_group_is_single_primary: bool = False
    replication_group_member_state: str = ""
    replication_group_member_role: str = ""
    replication_group_members: tuple[InstanceKey, ...] = ()
    replication_group_primary_key: InstanceKey = NO_KEY
    unsettled_group_members: tuple[tuple[InstanceKey, str], ...] = ()
    """The members that this server lists as RECOVERING or UNREACHABLE, each with that state."""
    group_state: str = ""
    """The Group Replication member state, in any mode. It is OFFLINE if a group is only configured."""
    configured_group: str = ""  # group_replication_group_name, which outlasts the membership
    has_group_quorum: bool = True
    is_galera_node: bool = False
    is_desynced: bool = False  # a Galera node that has been a donor, or locked, for some seconds
    galera_gtid_domain: int | None = None  # set if wsrep_gtid_mode gives all nodes the same GTIDs

    account: str = ""  # the quoted name of orchestray's account
    lacking_privileges: str = ""
    """The privileges that orchestray's account lacks for a recovery, followed by the GRANT that adds them."""
    missing_grant: str = ""
    """The GRANT statement that adds the missing privileges."""
    missing_feature_privileges: tuple[tuple[Feature, str], ...] = ()
    """The privileges that the account lacks for each optional feature, whether or not that is enabled."""
    lacks_clone_plugin: bool = False

    is_at_connection_limit: bool = False  # only on MariaDB, which does not count these refusals
    refused_connections: int = 0
    """The number of connections refused since startup because the connection limit was reached."""
    blocked_hosts: tuple[str, ...] = ()  # by max_connect_errors; only performance_schema shows them

    # results of the latest checks
    last_check_outcome: CheckOutcome = CheckOutcome.UNKNOWN
    last_check_error: str = ""
    last_check_errno: int = 0
    """The error number that the server returned in the last check, if any."""
    last_check_partial_success: bool = False
    last_check_awaits_disk: bool = False  # a full disk blocks MariaDB's replica status
    checked_at: float = 0.0
    """The start of the last completed check, in seconds on the snapshot's monotonic clock; 0 means never."""
    seen_at: float = 0.0
    """The start of the last successful check, on the same clock as ``checked_at``."""
    contact_at: float = 0.0
    """The time of the last sign of life, set while checks fail. It is usually later than ``seen_at``."""
    returned_at: float = 0.0
    """The start of the first check that the server answered after a timeout."""
    received_at: float = 0.0
    """The start of the first check that showed the current ``read_coordinates``."""
    last_seen_timestamp: str = ""  # UTC, 2026-11-22T20:46:24Z
    last_discovery_latency_ns: int = 0
    former_master_key: InstanceKey = NO_KEY
    """The previous source of a server that currently has none."""
    detached_at: float = 0.0
    """The time when the server was first seen without a source, on the same clock as ``checked_at``."""
    predecessor: Predecessor | None = None
    """The master that this server has replaced, until a poll shows it without its channel."""
    leftover_source: InstanceKey = NO_KEY
    """The source of a master's leftover channel, which is only in ``channels`` and is otherwise ignored."""
    leftover_receiver_state: ThreadState = ThreadState.NO_THREAD
    is_distant: bool = False
    """Whether the network round trip from this node is long enough to matter in a failover."""
    binlog_coordinates_stale_seconds: float = 0.0
    is_refusing_connections: bool = False
    """Whether the server refused connections between its last two polls."""
    commit_wait: CommitWait | None = None

    # registered by operators, or returned by detection queries
    data_center: str = ""
    region: str = ""
    physical_environment: str = ""
    suggested_cluster_alias: str = ""
    also_known_as: tuple[InstanceKey, ...] = ()
    """Other names of this server, which replicas may use as their source address."""
    detected_cluster_domain: str = ""
    detected_promotion_rule: str = ""
    """The promotion rule that a detection query returned. It overrides a registered rule."""
    promotion_rule: str = "neutral"  # must, prefer, neutral, prefer_not, must_not
    is_candidate: bool = False
    is_downtimed: bool = False
    downtime_kind: DowntimeKind = DowntimeKind.OPERATOR
    downtime_reason: str = ""
    downtime_owner: str = ""
    downtime_end_timestamp: str = ""
    downtimed_at: float | None = None
    """The start of the downtime, in seconds on the snapshot's clock."""
    maintenance: str = ""  # the owner and reason of an active maintenance
    holds_backend: bool = False  # the server hosts this node's store
    has_incomplete_copy: bool = False  # tagged INCOMPLETE_COPY
    is_half_rewound: bool = False  # tagged INCOMPLETE_REWIND
    has_skipped_transaction: bool = False  # tagged SKIPPED_TRANSACTION
    unverified_tables: str = ""  # the value of the tag UNVERIFIED_TABLES
    unsaved_data: str = ""  # the value of the tag UNSAVED_DATA
    missing_sources: str = ""  # the value of the tag MISSING_CHANNEL
    memory_loss: MemoryLoss | None = None
    login_test: LoginTest | None = None  # only on a master
    declined_repair: str = ""  # why RejoinPolicy has left it alone
    unreceived_seconds: int = 0  # how long its IO thread has received nothing although its source is ahead
    exposures: tuple[Exposure, ...] = ()  # its own and, on a master, those of forgotten servers
    has_failed_reconnect: bool = False  # tagged FAILED_RECONNECT
    has_raised_limits: bool = False  # tagged RAISED_LIMITS
    is_retired: bool = False  # tagged RETIRED
    is_unrouted: bool = False  # HAProxy's writer checks name other servers of its cluster, but not this one
    silent_proxies: tuple[KnownProxy, ...] = ()  # only on a master
    needs_accept_loss: bool = False  # tagged NEEDS_ACCEPT_LOSS
    unresolved_hostname: str = ""
    durability: DurabilityRecord = NO_RECORD
    cluster_record: ClusterRecord = NO_CLUSTER_RECORD
    """The cluster record, if this server is the master of its cluster."""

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
    def is_lost_in_recovery(self) -> bool:
        return self.downtime_reason == LOST_IN_RECOVERY

    @property
    def is_being_rebuilt(self) -> bool:
        """Return whether a rebuild or a rewind has begun and not succeeded."""
        return self.downtime_kind is DowntimeKind.REBUILD

    @property
    def is_receiving(self) -> bool:
        return self.is_last_check_valid and self.receiver_state is ThreadState.RUNNING

    @property
    def uses_gtid(self) -> bool:
        return self.using_oracle_gtid or self.using_mariadb_gtid

    @property
    def is_replica(self) -> bool:
        """Return whether a source (even a detached one) is configured, with a log position or with GTID."""
        return (
            self.master_key.hostname not in ("", "_")
            and self.master_key.port != 0
            and (bool(self.read_coordinates.log_file) or self.uses_gtid)
        )

    @property
    def effective_lag(self) -> int | None:
        """Return the replication lag in seconds beyond the configured delay, or None if it is unknown."""
        lag = self.replication_lag_seconds
        return None if lag is None else max(self.unreceived_seconds, lag - self.sql_delay_seconds)

    @property
    def may_have_other_rows(self) -> bool:
        """Return whether a tag says that its rows may differ from those of a server with the same GTIDs."""
        return self.has_skipped_transaction or bool(self.unverified_tables)

    @property
    def is_applier_blocked(self) -> bool:
        """Return whether the SQL thread waits for a lock, and for long enough to lag."""
        return bool(self.applier_lock_wait and self.seconds_behind_master)

    @property
    def needs_channel_name(self) -> bool:
        """Return whether replication statements need a channel name to affect only the intended channel."""
        return len(self.channels) > 1 or bool(self.channel_name)

    @property
    def has_several_sources(self) -> bool:
        return len(self.source_channels) > 1

    @property
    def numbers_anonymous(self) -> bool:
        """Return whether the server assigns GTIDs that its source lacks, and so cannot replace the source."""
        return any(channel.numbers_anonymous for channel in self.channels)

    @property
    def source_keys(self) -> frozenset[InstanceKey]:
        """Return the sources of all its channels, including a leftover one."""
        return frozenset({self.master_key, *(channel.master_key for channel in self.channels)})

    @property
    def source_channels(self) -> tuple[Channel, ...]:
        """Return all channels except those of Group Replication, which have no single source."""
        return tuple(channel for channel in self.channels if not channel.name.startswith(GROUP_CHANNELS))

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
        """Return whether the server is a member of Group Replication, in any mode, or of a Galera cluster."""
        return self.is_galera_node or self.is_group_member or self.group_state not in ("", "OFFLINE")

    @property
    def serves_group(self) -> bool:
        """Return whether the server is a reachable, online member of a group that has a quorum."""
        is_up = self.last_check_outcome is CheckOutcome.OK or self.is_last_check_valid
        return is_up and self.replication_group_member_state == "ONLINE" and self.has_group_quorum

    @property
    def follows_group_primary(self) -> bool:
        """Return whether the topology shows the server below the primary of its group."""
        return bool(self.replication_group_name) and self.replication_group_primary_key not in (
            NO_KEY,
            self.key,
        )

    @property
    def is_standby(self) -> bool:
        """Return whether the server is a master that is read-only on purpose, with an external source."""
        record = self.cluster_record
        if not self.read_only or self.is_replica or not (self.external_channels or record.external_channels):
            return False
        return record.kind is ClusterKind.STANDBY or not (
            record.writes is WriteState.WRITABLE or self.durability.is_held
        )

    @property
    def supports_oracle_gtid(self) -> bool:
        return self.gtid_mode not in ("", "OFF")

    @property
    def executed(self) -> str:
        """Return the executed GTID set, or on MariaDB the binlog state combined with the slave position."""
        return self.executed_gtid_set or ",".join(filter(None, (self.gtid_binlog_state, self.gtid_slave_pos)))

    @property
    def required_ack_count(self) -> int:
        """Return the number of semi-sync ACKs that each commit waits for. MariaDB has no such setting."""
        return self.semi_sync_master_wait_count or int(self.is_mariadb and self.semi_sync_master_enabled)

    @property
    def polled_address(self) -> InstanceKey:
        """Return the address of the last poll. Unlike a new lookup, it is known to be an allowed one."""
        return InstanceKey(self.ip_address or self.key.hostname, self.key.port)

    @property
    def is_outside_networks(self) -> bool:
        """Return whether the server is not contacted, because of ``MySQLTopologyAllowedNetworks``."""
        return self.last_check_errno == OUTSIDE_NETWORKS

    @property
    def awaits_space_to_commit(self) -> bool:
        """Return whether it is up, and reports that its commits wait for disk space, as only MariaDB does."""
        is_up = self.last_check_outcome.has_replied
        return is_up and self.commit_wait is not None and self.commit_wait.is_disk_full

    @property
    def may_be_waiting_for_ack(self) -> bool:
        """Return whether polls fail as if commits waited for a replica: on MariaDB, or on a full master."""
        if self.last_check_errno == TOO_MANY_CONNECTIONS:
            return self.semi_sync_master_enabled and not self.read_only
        is_late = self.last_check_outcome in (CheckOutcome.STALLED, CheckOutcome.FAILED)
        return self.semi_sync_master_enabled and is_late and not self.last_check_errno

    @property
    def semi_sync_source_names(self) -> SemiSyncNames:
        """Return the variable names of the loaded source-side semi-sync plugin."""
        return NEW_NAMES if self.semi_sync_master_new_names else OLD_NAMES

    @property
    def semi_sync_replica_names(self) -> SemiSyncNames:
        return NEW_NAMES if self.semi_sync_replica_new_names else OLD_NAMES

    @property
    def can_persist(self) -> bool:
        """Return whether the server supports SET PERSIST."""
        return not self.is_mariadb and not self.version.startswith("5.")

    @property
    def events_may_ignore_read_only(self) -> bool:
        """Return whether events may bypass ``read_only``, as they do on MariaDB with a privileged definer."""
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
        """Return whether a restart can lose relay logs, including unsynced writes after a power failure."""
        return self.restart_discards_relay_log or self.sync_relay_log not in (None, 1)

    @property
    def has_innodb_binlog(self) -> bool:
        """Return whether MariaDB runs with ``binlog_storage_engine = innodb``."""
        return self.self_coordinates.log_file.endswith(INNODB_BINLOG_SUFFIX)

    @property
    def is_mariadb(self) -> bool:
        return "mariadb" in self.version.lower()


class Observation(Value, frozen=True, kw_only=True):
    """The result of one poll of a server, which a probe reports to the Topology actor.

    ``instance`` is None if the poll failed, in which case the previously polled values are kept. If both
    ``instance`` and ``error`` are set, a non-essential statement failed.
    """

    key: InstanceKey
    outcome: CheckOutcome
    error: str = ""
    partial_success: bool = False
    age_seconds: float = 0.0  # from the start of the check until the report was sent
    latency_seconds: float = 0.0
    instance: Instance | None = None
    own_key: InstanceKey | None = None
    """The name that the server reports, if it differs from ``key`` and was verified to be the same server."""
    errno: int = 0
    commit_wait: CommitWait | None = None
    """The commits that were stuck in the latest sample of the process list."""
    detected_fields: frozenset[str] = frozenset()
    """The fields that detection queries returned in this poll. The other fields keep their values."""
    silent_seconds: float | None = None
    """The time since the last sign of life, if the check failed and there was such a sign."""
    is_writable: bool = False
    """Whether a sample since the last successful poll found ``read_only`` off, if the check failed."""
    awaits_disk: bool = False
    is_shut_down: bool = False
    """Whether the server has announced a shutdown since its last successful poll."""
    is_awaited: bool = False
    """Whether the check was explicitly requested, so that a caller may be waiting for the result."""
