"""The SQL syntax that differs between server flavours and versions.

A dialect is selected once per connection, based on the server version. Some flavour-specific statements are
built elsewhere, for example in ``services.changes.steps``. ``modern_columns`` renames result columns to their
MySQL 8.4 names (``Source_…``, ``Replica_…``).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from functools import cache
from typing import Any

from services.model.versions import Version
from services.mysql.channels.channel_options import CHANNEL_OPTIONS
from services.mysql.literals import is_quotable


@dataclass(frozen=True, slots=True, eq=False)
class Dialect:
    """The SQL statements for a range of versions of one flavour."""

    name: str
    mariadb: bool
    since: tuple[int, ...]
    replica: str  # REPLICA or SLAVE
    change_source: str
    source_option: str  # prefix of the CHANGE statement's options: SOURCE_ or MASTER_
    binary_log_status: str
    registered_replicas: str
    variables: Mapping[str, str]  # column alias -> expression, for values that can change at any time
    settings: Mapping[str, str]  # likewise, for values that change rarely or only on restart
    super_read_only: bool  # whether the server has this variable
    read_only_levels: bool = False
    """Whether ``read_only`` is an enum: OFF, ON, NO_LOCK, or NO_LOCK_NO_ADMIN (blocks privileged users)."""
    executed: str = "@@global.gtid_executed"
    """An SQL expression that returns the server's executed GTIDs as a single string."""
    privileges_ignoring_read_only: tuple[str, ...] = ()
    """The privileges that allow writes despite ``set_read_only``."""
    guard: str = "DO"
    """The prefix for an expression whose error must abort later statements. MariaDB's DO ignores errors."""
    channel: str | None = None
    """The channel that replication statements refer to, or None for no name. See ``with_channel_name``."""

    def with_channel_name(self, name: str) -> Dialect:
        """Return a copy of the dialect whose replication statements refer to the given channel.

        Without a channel name, MySQL starts and stops all channels, and CHANGE fails or creates a new
        channel. MariaDB uses the unnamed connection. Raises ValueError if the name cannot be quoted safely.
        """
        if not is_quotable(name):
            raise ValueError(f"the replication channel {name!r} has a name that cannot be quoted")
        return replace(self, channel=name)

    def _for_channel(self, verb: str, what: str = "") -> str:
        """Add the channel name to a statement: at the end for MySQL, after the verb for MariaDB."""
        if self.channel is None:
            return f"{verb}{what}"
        name = f"'{self.channel}'"
        return f"{verb} {name}{what}" if self.mariadb else f"{verb}{what} FOR CHANNEL {name}"

    @property
    def replica_status(self) -> str:
        """Return the replica status statement. If no channel is set, MariaDB lists only the unnamed one.

        If a channel is set, all channels are listed, because MariaDB fails on a name that no longer exists.
        """
        return f"SHOW {self.replica} STATUS" if self.channel is None else self.channels

    @property
    def channels(self) -> str:
        """Return the statement that shows the status of all channels, which MariaDB calls connections."""
        many = "REPLICAS" if self.replica == "REPLICA" else "SLAVES"
        return f"SHOW ALL {many} STATUS" if self.mariadb else f"SHOW {self.replica} STATUS"

    @property
    def channels_on_rds(self) -> str:
        """Return the substitute for ``channels`` on Amazon RDS for MariaDB, where no account may run it."""
        return "CALL mysql.rds_replica_status" if self.mariadb and self.since >= (10, 5) else ""

    @property
    def is_read_only(self) -> str:
        """Return an SQL expression that is 1 if the server is read-only, and 0 otherwise."""
        return self.variables["read_only"]

    @property
    def blocks_privileged_writes(self) -> bool:
        return self.super_read_only or self.read_only_levels

    @property
    def set_read_only(self) -> str:
        """Return the statement that sets the server read-only, for privileged accounts too if supported."""
        if self.read_only_levels:
            return "SET GLOBAL read_only = NO_LOCK_NO_ADMIN"
        return f"SET GLOBAL {'super_read_only' if self.super_read_only else 'read_only'} = 1"

    @property
    def allow_privileged_writes(self) -> str:
        """Return the statement that exempts privileged accounts from read-only, or "" if they always are."""
        if self.read_only_levels:
            return "SET GLOBAL read_only = ON"
        return "SET GLOBAL super_read_only = 0" if self.super_read_only else ""

    def set_writable_if(self, condition: str) -> str:
        """Return a statement that makes the server writable if ``condition`` is true at execution time.

        Disabling ``read_only`` also disables ``super_read_only``, so one statement is enough. If
        ``read_only`` is an enum, the value must be a name: 0 would become the string '0', which is rejected.
        """
        off = "'OFF'" if self.read_only_levels else "0"
        return f"SET GLOBAL read_only = IF({condition}, {off}, @@global.read_only)"

    @property
    def group_members(self) -> str:
        """Return the query for Group Replication members, or "" if this version has no member roles."""
        if self.mariadb or self.since < _MEMBER_ROLES_SINCE:
            return ""
        return (
            "SELECT MEMBER_ID AS id, MEMBER_HOST AS host, MEMBER_PORT AS port, MEMBER_STATE AS state, "
            "MEMBER_ROLE AS role FROM performance_schema.replication_group_members "
            "WHERE CHANNEL_NAME = 'group_replication_applier'"
        )

    @property
    def group_backlog(self) -> str:
        """Return the query for the transactions that a member of Group Replication has received."""
        return (
            "SELECT RECEIVED_TRANSACTION_SET AS received "
            "FROM performance_schema.replication_connection_status "
            "WHERE CHANNEL_NAME = 'group_replication_applier'"
        )

    @property
    def server_filters(self) -> str:
        """Return the query for a new unnamed channel's filters, or "" if all channels share their filters."""
        if self.mariadb:
            return r"SHOW GLOBAL VARIABLES LIKE 'replicate\_%'"
        return _MYSQL_FILTERS.format("") if self.since >= (8,) else ""

    @property
    def startup_filters(self) -> str:
        """Return the query for those of ``server_filters`` that come from the option file."""
        if self.mariadb:
            return (
                "SELECT VARIABLE_NAME AS Variable_name, GLOBAL_VALUE AS Value FROM information_schema."
                r"SYSTEM_VARIABLES WHERE VARIABLE_NAME LIKE 'REPLICATE\_%' AND GLOBAL_VALUE_ORIGIN <> 'SQL'"
            )
        return _MYSQL_FILTERS.format("WHERE CONFIGURED_BY = 'STARTUP_OPTIONS'") if self.since >= (8,) else ""

    @property
    def external_positions(self) -> str:
        """Return the query for MariaDB's positions. In this order, a logged commit never looks skipped."""
        if not self.mariadb:
            return ""
        return "SELECT @@global.gtid_slave_pos AS applied, @@global.gtid_binlog_pos AS logged"

    @property
    def channel_details(self) -> str:
        """Return the query for each channel's TLS 1.3 ciphersuites and stored login, without the password.

        The replica status shows none of these. Returns "" on MariaDB, which has no mysql.slave_master_info.
        """
        if self.mariadb:
            return ""
        suites = "Tls_ciphersuites" if self.since >= (8, 0, 23) else "NULL"
        return (
            "SELECT Channel_name AS Channel_Name, User_name AS user, User_password > '' AS has_password, "
            f"{suites} AS Source_TLS_Ciphersuites FROM mysql.slave_master_info"
        )

    @property
    def stored_credentials_query(self) -> str:
        """Return the query for the channel's replication credentials, or "" if no table stores them."""
        if self.mariadb:
            return ""
        return (
            "SELECT User_name AS user, User_password AS password FROM mysql.slave_master_info "
            f"WHERE Channel_name = '{self.channel or ''}'"
        )

    @property
    def gtid_assigning_channels(self) -> str:
        """Return the query for channels that assign GTIDs to anonymous transactions, or "" if unsupported."""
        if self.mariadb or self.since < _ASSIGN_GTIDS_SINCE:
            return ""
        return (
            "SELECT CHANNEL_NAME AS Channel_Name FROM performance_schema.replication_applier_configuration "
            "WHERE ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS_TYPE <> 'OFF'"
        )

    @property
    def received_heartbeats(self) -> str:
        """Return the query for heartbeat counts, or "" on MariaDB, where ``channels`` includes them."""
        if self.mariadb:
            return ""
        return (
            "SELECT CHANNEL_NAME AS Channel_Name, COUNT_RECEIVED_HEARTBEATS AS Replica_received_heartbeats "
            "FROM performance_schema.replication_connection_status"
        )

    @property
    def binary_log_start(self) -> str:
        """Return the statement that reads the oldest binary log header, as MariaDB lacks ``gtid_purged``."""
        return "SHOW BINLOG EVENTS LIMIT 3" if self.mariadb else ""

    @property
    def net_timeout(self) -> str:
        """Return the variable for the IO thread's connect and read timeout. Changes apply on reconnect."""
        return "replica_net_timeout" if not self.mariadb and self.since >= (8, 4) else "slave_net_timeout"

    @property
    def stop_receiver(self) -> str:
        return self._for_channel(f"STOP {self.replica}", " IO_THREAD")

    @property
    def start_receiver(self) -> str:
        return self._for_channel(f"START {self.replica}", " IO_THREAD")

    @property
    def start_applier(self) -> str:
        return self._for_channel(f"START {self.replica}", " SQL_THREAD")

    @property
    def stop_applier(self) -> str:
        return self._for_channel(f"STOP {self.replica}", " SQL_THREAD")

    @property
    def start_replica(self) -> str:
        return self._for_channel(f"START {self.replica}")

    def start_until(self, file_literal: str, position: int) -> str:
        """Return a statement that replicates up to a position in the source's binary log and then stops."""
        option = self.source_option
        until = f" UNTIL {option}LOG_FILE={file_literal}, {option}LOG_POS={position:d}"
        return self._for_channel(f"START {self.replica}", until)

    @property
    def stop_replica(self) -> str:
        return self._for_channel(f"STOP {self.replica}")

    @property
    def reset_replica(self) -> str:
        return self._for_channel(f"RESET {self.replica}")

    @property
    def reset_replica_all(self) -> str:
        return self._for_channel(f"RESET {self.replica}", " ALL")

    @property
    def by_gtid(self) -> dict[str, str]:
        """Return the CHANGE option that enables GTID-based positioning."""
        return {"USE_GTID": "slave_pos"} if self.mariadb else {"AUTO_POSITION": "1"}

    def change_options(self, options: Mapping[str, str]) -> str:
        """Build a CHANGE statement from option names (without ``SOURCE_``) and their SQL literals.

        Unsupported options are omitted. MySQL keeps the relay log if either replication thread is running.
        MariaDB requires both threads to be stopped, and always deletes the relay log.
        """
        verb, _, to = self.change_source.rpartition(" ")
        stated = (
            f"{self._option_name(name)}={literal}"
            for name, literal in options.items()
            if self._supports(name)
        )
        return self._for_channel(verb, f" {to} {', '.join(stated)}")

    @property
    def sync_of_changes(self) -> tuple[str, ...]:
        """Return the statements that begin and end the syncing of each CHANGE, or none if it is the rule.

        MariaDB otherwise syncs a new source only when the IO thread stops, which would pause commits.
        """
        if not self.mariadb:
            return ()
        names = ("sync_master_info", "sync_relay_log_info")
        return (
            "SET " + ", ".join(f"@orchestray_{name} = @@global.{name}, GLOBAL {name} = 1" for name in names),
            "SET " + ", ".join(f"GLOBAL {name} = @orchestray_{name}" for name in names),
        )

    def _supports(self, name: str) -> bool:
        option = CHANNEL_OPTIONS.get(name)
        return option is None or self.since >= (option.mariadb if self.mariadb else option.mysql)

    def _option_name(self, name: str) -> str:
        has_no_prefix = name.startswith(("RELAY_LOG_", "PRIVILEGE_")) or name.endswith("_IDS")
        if has_no_prefix or (name in CHANNEL_OPTIONS and CHANNEL_OPTIONS[name].is_of_applier):
            return name
        return (
            f"GET_{self.source_option}PUBLIC_KEY" if name == "GET_PUBLIC_KEY" else self.source_option + name
        )

    @property
    def channel_tables(self) -> tuple[tuple[str, ...], ...]:
        """Return queries for settings missing from the status, as alternatives that need different grants."""
        if self.mariadb:
            return ()
        newer = ", Tls_ciphersuites, Master_compression_algorithm, Master_zstd_compression_level"
        columns = f"Channel_name AS CHANNEL_NAME, Heartbeat{newer if self.since >= (8, 0, 19) else ''}"
        return (
            (
                "SELECT * FROM performance_schema.replication_connection_configuration",
                "SELECT * FROM performance_schema.replication_applier_configuration",
            ),
            (f"SELECT {columns} FROM mysql.slave_master_info",),
        )

    @property
    def workers(self) -> str:
        """Return the name of the MySQL variable that sets the number of parallel applier threads."""
        return f"{'replica' if self.since >= (8, 4) else 'slave'}_parallel_workers"

    @property
    def skip_transaction_statement(self) -> str:
        """Return the statement that makes the SQL thread skip one transaction on start (non-GTID only)."""
        renamed = not self.mariadb and self.since >= (8, 4)
        return f"SET GLOBAL sql_{'replica' if renamed else 'slave'}_skip_counter = 1"

    @property
    def wipe_binary_logs(self) -> str:
        """Return the statement that deletes all binary logs and clears the executed GTID set."""
        return "RESET BINARY LOGS AND GTIDS" if self.since >= (8, 4) and not self.mariadb else "RESET MASTER"

    def relay_log_events(self, file_literal: str, position: int, *, skip: int, limit: int) -> str:
        place = f"EVENTS IN {file_literal} FROM {position:d} LIMIT {skip:d}, {limit:d}"
        return self._for_channel("SHOW RELAYLOG", f" {place}")

    def sessions_query(self, states: Iterable[str]) -> str:
        """Return a query for the sessions in these states. MariaDB lists them all: see ``dump_threads``."""
        if self.mariadb:
            return "SHOW PROCESSLIST"
        listed = ", ".join(f"'{state}'" for state in states)
        columns = "ID AS Id, STATE AS State, TIME AS Time"
        return f"SELECT {columns} FROM information_schema.processlist WHERE STATE IN ({listed})"

    def dump_threads(self, *, performance_schema: bool) -> str:
        """Return a query for the ``Host`` (``address:port``), ``User`` and ``Command`` of the dump threads.

        On MySQL, the result includes the event scheduler if its queue is empty, and the replication workers
        that wait for a lock. On MariaDB, it includes all sessions, because ``information_schema.processlist``
        needs a temporary Aria table, and reading it has crashed MariaDB 10.11.18.
        """
        if self.mariadb:
            return "SHOW PROCESSLIST"
        table = (
            "performance_schema.processlist"
            if performance_schema and self.since >= _PROCESSLIST_TABLE
            else "information_schema.processlist"
        )
        return (
            "SELECT HOST AS Host, USER AS User, COMMAND AS Command, "
            f"IF(COMMAND LIKE 'Binlog Dump%', '', STATE) AS State FROM {table} "
            "WHERE COMMAND LIKE 'Binlog Dump%' "
            "OR (USER = 'event_scheduler' AND STATE = 'Waiting on empty queue') "
            "OR (USER = 'system user' AND STATE LIKE 'Waiting for % lock')"
        )


_MYSQL_FILTERS = (
    "SELECT FILTER_NAME AS Variable_name, FILTER_RULE AS Value FROM performance_schema."
    "replication_applier_global_filters {} UNION ALL SELECT FILTER_NAME, FILTER_RULE FROM performance_schema."
    "replication_applier_filters WHERE CHANNEL_NAME = '' AND CONFIGURED_BY = 'STARTUP_OPTIONS_FOR_CHANNEL' "
    "UNION ALL SELECT 'performance_schema', IF(@@global.performance_schema, 'ON', 'OFF')"
)
_MEMBER_ROLES_SINCE = (8, 0, 2)
_ASSIGN_GTIDS_SINCE = (8, 0, 23)
_PROCESSLIST_TABLE = (8, 0, 23)  # added in 8.0.22; reading it does not block other sessions
_COMMON = {
    "server_id": "@@global.server_id",
    "read_only": "@@global.read_only",
    "binlog_format": "@@global.binlog_format",
    "event_scheduler": "@@global.event_scheduler",
}
_ORACLE = {
    **_COMMON,
    "super_read_only": "@@global.super_read_only",
    "gtid_mode": "@@global.gtid_mode",
    "gtid_executed": "@@global.gtid_executed",
    "gtid_purged": "@@global.gtid_purged",
}
_MARIADB = {
    **_COMMON,
    "gtid_binlog_state": "@@global.gtid_binlog_state",
    "gtid_slave_pos": "@@global.gtid_slave_pos",
    "gtid_domain_id": "@@global.gtid_domain_id",
}
_MARIADB_LEVELS = {  # the enum values are converted to 0 or 1
    **_MARIADB,
    "read_only": "@@global.read_only <> 'OFF'",
    "super_read_only": "@@global.read_only = 'NO_LOCK_NO_ADMIN'",
}
_SYSTEM_OFFSET = "TIMESTAMPDIFF(MINUTE, {0}, CONVERT_TZ({0}, '+00:00', 'SYSTEM'))"
_SETTINGS = {
    "hostname": "@@global.hostname",
    "report_host": "@@global.report_host",
    "version": "@@global.version",
    "version_comment": "@@global.version_comment",
    "log_bin": "@@global.log_bin",
    "binlog_row_image": "@@global.binlog_row_image",
    "relay_log_recovery": "@@global.relay_log_recovery",
    "sync_relay_log": "@@global.sync_relay_log",
    "sync_binlog": "@@global.sync_binlog",
    "server_time": "UNIX_TIMESTAMP()",
    # Fixed dates, so that the result does not depend on the season of the poll.
    "january_offset": _SYSTEM_OFFSET.format("'2026-01-15 12:00:00'"),
    "july_offset": _SYSTEM_OFFSET.format("'2026-07-15 12:00:00'"),
}
_ORACLE_SETTINGS = {**_SETTINGS, "server_uuid": "@@global.server_uuid"}
_MARIADB_EXECUTED = "CONCAT_WS(',', @@global.gtid_binlog_state, @@global.gtid_slave_pos)"
_OLD_UPDATES = {"log_replica_updates": "@@global.log_slave_updates"}
_NEW_UPDATES = {"log_replica_updates": "@@global.log_replica_updates"}

_MYSQL_57 = Dialect(
    name="MySQL 5.7",
    mariadb=False,
    since=(5, 7),
    replica="SLAVE",
    change_source="CHANGE MASTER TO",
    source_option="MASTER_",
    binary_log_status="SHOW MASTER STATUS",
    registered_replicas="SHOW SLAVE HOSTS",
    variables=_ORACLE,
    settings={**_ORACLE_SETTINGS, **_OLD_UPDATES},
    super_read_only=True,
)
# 8.0.23 has all the new syntax except for two statements that were renamed in 8.2.
_MYSQL_8023 = replace(
    _MYSQL_57,
    name="MySQL 8.0.23",
    since=(8, 0, 23),
    replica="REPLICA",
    change_source="CHANGE REPLICATION SOURCE TO",
    source_option="SOURCE_",
    registered_replicas="SHOW REPLICAS",
)
_MARIADB_104 = replace(
    _MYSQL_57,
    name="MariaDB 10.4",
    mariadb=True,
    since=(10, 4),
    variables=_MARIADB,
    settings={**_SETTINGS, **_OLD_UPDATES},
    super_read_only=False,
    executed=_MARIADB_EXECUTED,
    privileges_ignoring_read_only=("READ_ONLY ADMIN", "SUPER"),
    guard="SET @orchestray_guard =",
)
_MARIADB_105 = replace(_MARIADB_104, name="MariaDB 10.5", since=(10, 5), replica="REPLICA")
_MARIADB_1011 = replace(
    _MARIADB_105, name="MariaDB 10.11", since=(10, 11), privileges_ignoring_read_only=("READ_ONLY ADMIN",)
)

_MYSQL_84 = replace(
    _MYSQL_8023,
    name="MySQL 8.4",
    since=(8, 4),
    binary_log_status="SHOW BINARY LOG STATUS",
    settings={**_ORACLE_SETTINGS, **_NEW_UPDATES},
)
_MARIADB_12 = replace(
    _MARIADB_1011,
    name="MariaDB 12.0.1",
    since=(12, 0, 1),
    variables=_MARIADB_LEVELS,
    read_only_levels=True,
    privileges_ignoring_read_only=(),
)

DIALECTS: tuple[Dialect, ...] = (
    replace(_MYSQL_84, name="MySQL 26.7", since=(26, 7)),
    _MYSQL_84,
    replace(_MYSQL_8023, name="MySQL 8.0.27", since=(8, 0, 27)),
    _MYSQL_8023,
    replace(_MYSQL_57, name="MySQL 8.0.19", since=(8, 0, 19)),
    replace(_MYSQL_57, name="MySQL 8.0", since=_MEMBER_ROLES_SINCE),
    _MYSQL_57,
    # A global default_master_connection would redirect statements that name no connection.
    replace(_MARIADB_12, name="MariaDB 13.0", since=(13,), channel=""),
    _MARIADB_12,
    replace(_MARIADB_1011, name="MariaDB 11.0", since=(11,)),
    _MARIADB_1011,
    _MARIADB_105,
    _MARIADB_104,
)
"""All dialects, newest first within each flavour. A server uses the first one that its version supports."""


def dialect_for(version_text: str) -> Dialect:
    """Return the dialect for a version string. Old or unparsable versions get their flavour's oldest one."""
    mariadb = "mariadb" in version_text.lower()
    numbers = Version.parse(version_text).numbers
    candidates = [dialect for dialect in DIALECTS if dialect.mariadb == mariadb]
    return next((dialect for dialect in candidates if dialect.since <= numbers), candidates[-1])


def modern_columns(row: Mapping[str, Any]) -> dict[str, Any]:
    """Return a status row with its columns renamed to their MySQL 8.4 names."""
    return dict(zip(_modern_column_names(tuple(row)), row.values(), strict=True))


@cache
def _modern_column_names(names: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(map(modern_column_name, names))


@cache
def modern_column_name(name: str) -> str:
    for old, new in (
        ("Master_", "Source_"),
        ("_Master", "_Source"),
        ("Slave_", "Replica_"),
        ("Get_master_", "Get_Source_"),
    ):
        name = name.replace(old, new)
    return name
