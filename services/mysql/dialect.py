"""The statements of each flavour and version. They are written nowhere else.

A dialect is chosen once per connection from the server's version. Result columns get the names of MySQL 8.4+
(``Source_…``, ``Replica_…``), whatever the server calls them: see ``modern_columns``.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from functools import cache
from typing import Any

from services.model.versions import Version
from services.mysql.channel_options import CHANNEL_OPTIONS
from services.mysql.literals import is_quotable

__all__ = ["DIALECTS", "Dialect", "dialect_for", "modern_columns"]


@dataclass(frozen=True, slots=True)
class Dialect:
    """The statements for one range of versions of one flavour."""

    name: str
    mariadb: bool
    since: tuple[int, ...]
    replica: str  # REPLICA or SLAVE
    change_source: str
    source_option: str  # prefix of the options of CHANGE: SOURCE_ or MASTER_
    binary_log_status: str
    registered_replicas: str
    variables: Mapping[str, str]  # our name -> expression; what may change while a server runs
    settings: Mapping[str, str]  # the same; what changes rarely, or only with a restart
    oracle_gtid: bool
    super_read_only: bool  # there is a variable of this name
    read_only_levels: bool = False
    """``read_only`` is OFF, ON, NO_LOCK, or NO_LOCK_NO_ADMIN, which also applies to privileged accounts."""
    executed: str = "@@global.gtid_executed"
    """The transactions that the server has executed, as an expression with one text."""
    accounts_ignoring_read_only: str = ""
    """A query for the accounts that may write on a read-only server; empty if the server can stop all."""
    guard: str = "DO"
    """What to write before an expression whose error stops the following statements. MariaDB's DO ignores
    errors."""
    channel: str | None = None
    """The channel in statements about replication; None for statements without one. See ``of_channel``."""

    def of_channel(self, name: str) -> Dialect:
        """The same dialect, with the channel ``name`` in all statements about replication.

        Without a name, MySQL starts and stops all channels, and CHANGE is refused or creates another one;
        MariaDB uses the one that has no name. Raises ValueError for a name that could end its literal.
        """
        if not is_quotable(name):
            raise ValueError(f"the replication channel {name!r} has a name that cannot be quoted")
        return replace(self, channel=name)

    def _about(self, verb: str, what: str = "") -> str:
        """A statement for the channel. MySQL has the name at the end, MariaDB after the verb."""
        if self.channel is None:
            return f"{verb}{what}"
        name = f"'{self.channel}'"
        return f"{verb} {name}{what}" if self.mariadb else f"{verb}{what} FOR CHANNEL {name}"

    @property
    def replica_status(self) -> str:
        """The status of the channel. Without a name, MariaDB shows only the connection that has none. With a
        name, the statement shows all channels, because MariaDB returns an error for one that no longer
        exists.
        """
        return f"SHOW {self.replica} STATUS" if self.channel is None else self.channels

    @property
    def channels(self) -> str:
        """The status of all channels; MariaDB calls them connections."""
        many = "REPLICAS" if self.replica == "REPLICA" else "SLAVES"
        return f"SHOW ALL {many} STATUS" if self.mariadb else f"SHOW {self.replica} STATUS"

    @property
    def channels_on_rds(self) -> str:
        """The same on Amazon RDS for MariaDB, where no account gets the privilege for ``channels``."""
        return "CALL mysql.rds_replica_status" if self.mariadb and self.since >= (10, 5) else ""

    @property
    def is_read_only(self) -> str:
        """An expression with the value 0 or 1."""
        return self.variables["read_only"]

    @property
    def stops_privileged(self) -> bool:
        """Whether ``set_read_only`` also stops writes of privileged accounts."""
        return self.super_read_only or self.read_only_levels

    @property
    def set_read_only(self) -> str:
        """Make the server read-only, for privileged accounts too if it can."""
        if self.read_only_levels:
            return "SET GLOBAL read_only = NO_LOCK_NO_ADMIN"
        return f"SET GLOBAL {'super_read_only' if self.super_read_only else 'read_only'} = 1"

    @property
    def allow_privileged_writes(self) -> str:
        """After ``set_read_only``, let privileged accounts write again; "" if they never stopped."""
        if self.read_only_levels:
            return "SET GLOBAL read_only = ON"
        return "SET GLOBAL super_read_only = 0" if self.super_read_only else ""

    def set_writable_if(self, condition: str) -> str:
        """Make the server writable if ``condition`` is true when the statement is executed.

        One statement is enough: switching ``read_only`` off switches ``super_read_only`` off, too. Where
        ``read_only`` is an enum, the value has to be a name: the number 0 would become the text '0', which is
        refused.
        """
        off = "'OFF'" if self.read_only_levels else "0"
        return f"SET GLOBAL read_only = IF({condition}, {off}, @@global.read_only)"

    @property
    def group_members(self) -> str:
        """The members of the server's replication group, as it sees them; "" for versions without roles of
        members."""
        if self.mariadb or self.since < _ROLES_OF_MEMBERS:
            return ""
        return (
            "SELECT MEMBER_ID AS id, MEMBER_HOST AS host, MEMBER_PORT AS port, MEMBER_STATE AS state, "
            "MEMBER_ROLE AS role FROM performance_schema.replication_group_members "
            "WHERE CHANNEL_NAME = 'group_replication_applier'"
        )

    @property
    def channel_details(self) -> str:
        """From MySQL's table of channels, what the status does not show: whether there is an account, and the
        ciphersuites of TLS 1.3. "" on MariaDB, which has no such table.
        """
        if self.mariadb:
            return ""
        suites = "Tls_ciphersuites" if self.since >= (8, 0, 23) else "NULL"
        return (
            "SELECT Channel_name AS Channel_Name, User_name > '' AS has_account, "
            f"{suites} AS Source_TLS_Ciphersuites FROM mysql.slave_master_info"
        )

    @property
    def kept_account(self) -> str:
        """Gives the account by which the channel reads from its source; "" where no table has it."""
        if self.mariadb:
            return ""
        return (
            "SELECT User_name AS user, User_password AS password FROM mysql.slave_master_info "
            f"WHERE Channel_name = '{self.channel or ''}'"
        )

    @property
    def gtid_assigning_channels(self) -> str:
        """Channels that assign GTIDs to anonymous transactions; "" for versions without that."""
        if self.mariadb or self.since < _NUMBERS_ANONYMOUS:
            return ""
        return (
            "SELECT CHANNEL_NAME AS Channel_Name FROM performance_schema.replication_applier_configuration "
            "WHERE ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS_TYPE <> 'OFF'"
        )

    @property
    def received_heartbeats(self) -> str:
        """The heartbeat count of each channel; "" on MariaDB, where ``channels`` has this column."""
        if self.mariadb:
            return ""
        return (
            "SELECT CHANNEL_NAME AS Channel_Name, COUNT_RECEIVED_HEARTBEATS AS Replica_received_heartbeats "
            "FROM performance_schema.replication_connection_status"
        )

    @property
    def binary_log_start(self) -> str:
        """MariaDB has no ``gtid_purged``: the header of its oldest binary log has the same information."""
        return "SHOW BINLOG EVENTS LIMIT 3" if self.mariadb else ""

    @property
    def net_timeout(self) -> str:
        """The variable that limits how long a receiver connects and waits for its source. It is read at
        connect."""
        return "replica_net_timeout" if not self.mariadb and self.since >= (8, 4) else "slave_net_timeout"

    @property
    def stop_receiver(self) -> str:
        return self._about(f"STOP {self.replica}", " IO_THREAD")

    @property
    def start_receiver(self) -> str:
        return self._about(f"START {self.replica}", " IO_THREAD")

    @property
    def start_applier(self) -> str:
        return self._about(f"START {self.replica}", " SQL_THREAD")

    @property
    def stop_applier(self) -> str:
        return self._about(f"STOP {self.replica}", " SQL_THREAD")

    @property
    def start_replica(self) -> str:
        return self._about(f"START {self.replica}")

    def start_until(self, file_literal: str, position: int) -> str:
        """Replicate up to a place in the source's binary log, and stop."""
        option = self.source_option
        until = f" UNTIL {option}LOG_FILE={file_literal}, {option}LOG_POS={position:d}"
        return self._about(f"START {self.replica}", until)

    @property
    def stop_replica(self) -> str:
        return self._about(f"STOP {self.replica}")

    @property
    def reset_replica_all(self) -> str:
        return self._about(f"RESET {self.replica}", " ALL")

    @property
    def by_gtid(self) -> dict[str, str]:
        """The option that makes a channel find its position by GTID."""
        return {"USE_GTID": "slave_pos"} if self.mariadb else {"AUTO_POSITION": "1"}

    def change_options(self, options: Mapping[str, str]) -> str:
        """CHANGE for the channel, from names without ``SOURCE_`` and their literals.

        Options that this dialect lacks are omitted. MySQL keeps the relay log if one thread is running.
        MariaDB requires both threads to be stopped, and always deletes it.
        """
        verb, _, to = self.change_source.rpartition(" ")
        stated = (
            f"{self._option(name)}={literal}" for name, literal in options.items() if self._accepts(name)
        )
        return self._about(verb, f" {to} {', '.join(stated)}")

    def _accepts(self, name: str) -> bool:
        option = CHANNEL_OPTIONS.get(name)
        return option is None or self.since >= (option.mariadb if self.mariadb else option.mysql)

    def _option(self, name: str) -> str:
        if name.startswith("RELAY_LOG_") or (name in CHANNEL_OPTIONS and CHANNEL_OPTIONS[name].is_of_applier):
            return name
        return (
            f"GET_{self.source_option}PUBLIC_KEY" if name == "GET_PUBLIC_KEY" else self.source_option + name
        )

    @property
    def channel_tables(self) -> tuple[tuple[str, ...], ...]:
        """Queries for the settings that the status omits. Alternatives, because each needs its own grant."""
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
        """MySQL's variable with the number of threads that execute transactions side by side."""
        return f"{'replica' if self.since >= (8, 4) else 'slave'}_parallel_workers"

    @property
    def skip_one(self) -> str:
        """Have the applier skip one transaction when it is started next; only without GTID."""
        renamed = not self.mariadb and self.since >= (8, 4)
        return f"SET GLOBAL sql_{'replica' if renamed else 'slave'}_skip_counter = 1"

    @property
    def wipe_binary_logs(self) -> str:
        """Delete all binary logs; no transaction has been executed then."""
        return "RESET BINARY LOGS AND GTIDS" if self.since >= (8, 4) and not self.mariadb else "RESET MASTER"

    def relay_log_events(self, file_literal: str, position: int, *, skip: int, limit: int) -> str:
        """The events of a relay log from a position on."""
        place = f"EVENTS IN {file_literal} FROM {position:d} LIMIT {skip:d}, {limit:d}"
        return self._about("SHOW RELAYLOG", f" {place}")

    def sessions_in(self, states: Iterable[str]) -> str:
        """``Id``, ``State`` and ``Time`` of the sessions in these states; on MariaDB of all, for the reason
        below."""
        if self.mariadb:
            return "SHOW PROCESSLIST"
        listed = ", ".join(f"'{state}'" for state in states)
        columns = "ID AS Id, STATE AS State, TIME AS Time"
        return f"SELECT {columns} FROM information_schema.processlist WHERE STATE IN ({listed})"

    def dump_threads(self, *, performance_schema: bool) -> str:
        """The clients that read the binary log: ``Host``, which is ``address:port`` of the client, and
        ``User``. On MySQL also the event scheduler, if it has no event to run.

        On MariaDB the result has all sessions, with their ``Command``: reading
        ``information_schema.processlist`` needs a temporary Aria table there, and has crashed a 10.11.18.
        """
        if self.mariadb:
            return "SHOW PROCESSLIST"
        table = (
            "performance_schema.processlist"
            if performance_schema and self.since >= _PROCESSLIST_TABLE
            else "information_schema.processlist"
        )
        return (
            f"SELECT HOST AS Host, USER AS User, COMMAND AS Command FROM {table} WHERE COMMAND LIKE "
            "'Binlog Dump%' OR (USER = 'event_scheduler' AND STATE = 'Waiting on empty queue')"
        )


_ROLES_OF_MEMBERS = (8, 0, 2)
_NUMBERS_ANONYMOUS = (8, 0, 23)
_PROCESSLIST_TABLE = (8, 0, 23)  # there since 8.0.22; reading it stops no other session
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
}
_MARIADB_LEVELS = {  # as numbers: the names are no booleans
    **_MARIADB,
    "read_only": "@@global.read_only <> 'OFF'",
    "super_read_only": "@@global.read_only = 'NO_LOCK_NO_ADMIN'",
}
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
}
_ORACLE_SETTINGS = {**_SETTINGS, "server_uuid": "@@global.server_uuid"}
_MARIADB_EXECUTED = "CONCAT_WS(',', @@global.gtid_binlog_state, @@global.gtid_slave_pos)"
_MARIADB_UNBOUND = (
    "SELECT DISTINCT GRANTEE AS account, CURRENT_USER() AS ours FROM information_schema.USER_PRIVILEGES "
    "WHERE PRIVILEGE_TYPE IN ('READ_ONLY ADMIN') ORDER BY GRANTEE"
)
_MARIADB_UNBOUND_OLD = _MARIADB_UNBOUND.replace("IN (", "IN ('SUPER', ")  # 10.11 split the other from it
_OLD_UPDATES = {"log_replica_updates": "@@global.log_slave_updates"}
_NEW_UPDATES = {"log_replica_updates": "@@global.log_replica_updates"}


def _old(name: str, *, mariadb: bool, since: tuple[int, ...], replica: str = "SLAVE") -> Dialect:
    unbound = _MARIADB_UNBOUND if since >= (10, 11) else _MARIADB_UNBOUND_OLD
    return Dialect(
        name=name,
        mariadb=mariadb,
        since=since,
        replica=replica,
        change_source="CHANGE MASTER TO",
        source_option="MASTER_",
        binary_log_status="SHOW MASTER STATUS",
        registered_replicas="SHOW SLAVE HOSTS",
        variables=_MARIADB if mariadb else _ORACLE,
        settings={**(_SETTINGS if mariadb else _ORACLE_SETTINGS), **_OLD_UPDATES},
        oracle_gtid=not mariadb,
        super_read_only=not mariadb,
        executed=_MARIADB_EXECUTED if mariadb else "@@global.gtid_executed",
        accounts_ignoring_read_only=unbound if mariadb else "",
        guard="SET @orchestray_guard =" if mariadb else "DO",
    )


DIALECTS: tuple[Dialect, ...] = (
    Dialect(
        name="MySQL 8.4",
        mariadb=False,
        since=(8, 4),
        replica="REPLICA",
        change_source="CHANGE REPLICATION SOURCE TO",
        source_option="SOURCE_",
        binary_log_status="SHOW BINARY LOG STATUS",
        registered_replicas="SHOW REPLICAS",
        variables=_ORACLE,
        settings={**_ORACLE_SETTINGS, **_NEW_UPDATES},
        oracle_gtid=True,
        super_read_only=True,
    ),
    Dialect(
        # 8.0.23 has all the new words but the two that came with 8.2.
        name="MySQL 8.0.23",
        mariadb=False,
        since=(8, 0, 23),
        replica="REPLICA",
        change_source="CHANGE REPLICATION SOURCE TO",
        source_option="SOURCE_",
        binary_log_status="SHOW MASTER STATUS",
        registered_replicas="SHOW REPLICAS",
        variables=_ORACLE,
        settings={**_ORACLE_SETTINGS, **_OLD_UPDATES},
        oracle_gtid=True,
        super_read_only=True,
    ),
    _old("MySQL 8.0.19", mariadb=False, since=(8, 0, 19)),
    _old("MySQL 8.0", mariadb=False, since=_ROLES_OF_MEMBERS),
    _old("MySQL 5.7", mariadb=False, since=(5, 7)),
    replace(
        _old("MariaDB 12.0.1", mariadb=True, since=(12, 0, 1), replica="REPLICA"),
        variables=_MARIADB_LEVELS,
        read_only_levels=True,
        accounts_ignoring_read_only="",
    ),
    _old("MariaDB 11.0", mariadb=True, since=(11,), replica="REPLICA"),
    _old("MariaDB 10.11", mariadb=True, since=(10, 11), replica="REPLICA"),
    _old("MariaDB 10.5", mariadb=True, since=(10, 5), replica="REPLICA"),
    _old("MariaDB 10.4", mariadb=True, since=(10, 4)),
)
"""Newest first within a flavour. A server gets the first one whose ``since`` is not above its version."""


def dialect_for(version_text: str) -> Dialect:
    """The dialect of a server. An older or unreadable version gets the oldest of its flavour."""
    mariadb = "mariadb" in version_text.lower()
    numbers = Version.parse(version_text).numbers
    ours = [dialect for dialect in DIALECTS if dialect.mariadb == mariadb]
    return next((dialect for dialect in ours if dialect.since <= numbers), ours[-1])


def modern_columns(row: Mapping[str, Any]) -> dict[str, Any]:
    """A status row with the column names of MySQL 8.4+."""
    return {_modern(name): value for name, value in row.items()}


@cache
def _modern(name: str) -> str:
    for old, new in (
        ("Master_", "Source_"),
        ("_Master", "_Source"),
        ("Slave_", "Replica_"),
        ("Get_master_", "Get_Source_"),
    ):
        name = name.replace(old, new)
    return name
