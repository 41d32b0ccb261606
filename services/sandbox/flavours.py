"""The settings, syntax and privileges that differ between MariaDB and MySQL versions in a sandbox."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from services.mysql.privileges import MARIADB_PRIVILEGES, MYSQL_57_PRIVILEGES, MYSQL_PRIVILEGES, MYSQL_READS

_LONGEST_SEMI_SYNC_TIMEOUT = 2**64 - 1  # milliseconds; verified to work on MySQL 9.7 and MariaDB 10.11


@dataclass(frozen=True, slots=True)
class Flavour:
    """The settings and SQL for one server type. Semi-sync is lossless: AFTER_SYNC, one replica, no timeout.

    ``change_source`` is a template with the placeholders ``host``, ``port``, ``user`` and ``password``.
    """

    name: str
    title: str
    minimum_version: tuple[int, int]
    settings: Mapping[str, str | None]  # written to every my.cnf
    semi_sync: Mapping[str, str | None]
    semi_sync_source: str  # the option that is ON only on the master
    semi_sync_clients: str
    read_only: str  # the option that makes replicas read-only
    change_source: str
    start_replica: str
    net_timeout: str  # the option for how many seconds a replica waits for a silent source
    executed: str  # the global variable with the executed GTID set
    grants: tuple[str, ...]
    reads: tuple[str, ...] = ()  # tables on which SELECT is granted
    healing_settings: Mapping[str, str | None] = field(default_factory=dict)
    healing_grants: tuple[str, ...] = ()
    account_table: str = ""
    """The table for the replication credentials, if the server does not store them in a system table."""
    has_old_words: bool = False
    """Whether statements and variables use the terms master and slave."""

    def to_dialect(self, text: str) -> str:
        """Translate a MySQL 8.4 statement or option to this flavour's syntax."""
        return _to_legacy_terms(text) if self.has_old_words else text

    @property
    def account_query(self) -> str:
        """The value for ``ReplicationCredentialsQuery``."""
        return f"SELECT user, password FROM {self.account_table}" if self.account_table else ""  # noqa: S608


def _to_legacy_terms(text: str) -> str:
    words = {"source": "master", "replica": "slave", "SOURCE": "MASTER", "REPLICA": "SLAVE"}
    text = text.replace("REPLICATION SOURCE", "SOURCE")
    return re.sub(f"({'|'.join(words)})(?![a-zA-Z])", lambda word: words[word[0]], text)


_LOW_MEMORY_SETTINGS: dict[str, str | None] = {
    "relay-log": "relay",
    "skip-name-resolve": "ON",  # also restricts root@localhost to the socket
    "event-scheduler": "OFF",
    "performance-schema": "OFF",
    "innodb-buffer-pool-size": "8M",
    "innodb-flush-method": "fsync",
    "innodb-use-native-aio": "OFF",  # the default fs.aio-max-nr is too low for many servers on one host
}

MYSQL = Flavour(
    name="mysql",
    title="MySQL",
    minimum_version=(8, 4),  # the first version that supports all the syntax used here
    settings={
        "gtid-mode": "ON",
        "enforce-gtid-consistency": "ON",
        "secure-file-priv": "NULL",
        # With everything off that replication does not need, a server uses 210 MB and starts in 0.6 s.
        **_LOW_MEMORY_SETTINGS,
        "mysqlx": "OFF",
        "innodb-log-buffer-size": "256K",
    },
    semi_sync={
        "plugin-load-add": "semisync_source.so;semisync_replica.so",
        "rpl-semi-sync-replica-enabled": "ON",
        "rpl-semi-sync-source-wait-point": "AFTER_SYNC",
        "rpl-semi-sync-source-wait-for-replica-count": "1",
        "rpl-semi-sync-source-timeout": str(_LONGEST_SEMI_SYNC_TIMEOUT),
    },
    semi_sync_source="rpl-semi-sync-source-enabled",
    semi_sync_clients="Rpl_semi_sync_source_clients",
    read_only="super-read-only",
    change_source=(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{host}', SOURCE_PORT = {port}, SOURCE_AUTO_POSITION = 1,"
        " SOURCE_USER = '{user}', SOURCE_PASSWORD = '{password}',"
        " GET_SOURCE_PUBLIC_KEY = 1, SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 86400"
    ),
    start_replica="START REPLICA",
    net_timeout="replica-net-timeout",
    executed="gtid_executed",
    grants=tuple(privilege.name for privilege in MYSQL_PRIVILEGES),
    healing_settings={"plugin-load-add": "semisync_source.so;semisync_replica.so;mysql_clone.so"},
    healing_grants=(
        "CLONE_ADMIN",
        "BACKUP_ADMIN",
        "SHOW VIEW",
        "BINLOG_ADMIN",
        "XA_RECOVER_ADMIN",
        "REFERENCES",
    ),
    reads=(MYSQL_READS, "mysql.slave_master_info"),
)

MARIADB = Flavour(
    name="mariadb",
    title="MariaDB",
    minimum_version=(10, 5),  # the first version that has the granted privileges
    settings={
        "log-bin": "binlog",
        "log-slave-updates": "ON",
        "gtid-strict-mode": "ON",
        "binlog-format": "ROW",
        # With these settings, a server uses 70 MB of memory.
        **_LOW_MEMORY_SETTINGS,
        "innodb-log-file-size": "8M",
        "key-buffer-size": "1M",
        "aria-pagecache-buffer-size": "1M",
    },
    semi_sync={
        "rpl-semi-sync-slave-enabled": "ON",
        "rpl-semi-sync-master-wait-point": "AFTER_SYNC",
        "rpl-semi-sync-master-timeout": str(_LONGEST_SEMI_SYNC_TIMEOUT),
    },
    semi_sync_source="rpl-semi-sync-master-enabled",
    semi_sync_clients="Rpl_semi_sync_master_clients",
    read_only="read-only",
    change_source=(
        "CHANGE MASTER TO MASTER_HOST = '{host}', MASTER_PORT = {port}, MASTER_USE_GTID = slave_pos,"
        " MASTER_USER = '{user}', MASTER_PASSWORD = '{password}', MASTER_CONNECT_RETRY = 1"
    ),
    start_replica="START SLAVE",
    net_timeout="slave-net-timeout",
    executed="gtid_current_pos",
    grants=tuple(privilege.name for privilege in MARIADB_PRIVILEGES),
    healing_grants=("SHOW VIEW", "REPLICATION SLAVE", "BINLOG REPLAY", "REFERENCES"),
    account_table="sandbox.replication_account",
    has_old_words=True,
)

# MySQL 8.0 uses the older semi-sync plugins here, as most 8.0 installations do.
_MYSQL_80 = replace(
    MYSQL,
    minimum_version=(8, 0),
    semi_sync={
        _to_legacy_terms(name): _to_legacy_terms(value or "") for name, value in MYSQL.semi_sync.items()
    },
    semi_sync_source=MARIADB.semi_sync_source,
    semi_sync_clients=MARIADB.semi_sync_clients,
    change_source=_to_legacy_terms(MYSQL.change_source),
    start_replica=MARIADB.start_replica,
    net_timeout=MARIADB.net_timeout,
    healing_settings={"plugin-load-add": "semisync_master.so;semisync_slave.so;mysql_clone.so"},
    has_old_words=True,
)

_MYSQL_57 = replace(
    _MYSQL_80,
    minimum_version=(5, 7),
    settings={
        **{name: value for name, value in MYSQL.settings.items() if name != "mysqlx"},
        "log-bin": "binlog",
        "log-slave-updates": "ON",
        "master-info-repository": "TABLE",
        "relay-log-info-repository": "TABLE",
        "innodb-log-buffer-size": "1M",
    },
    change_source=_MYSQL_80.change_source.replace(" GET_MASTER_PUBLIC_KEY = 1,", ""),
    grants=tuple(privilege.name for privilege in MYSQL_57_PRIVILEGES),
    healing_settings={"plugin-load-add": "semisync_master.so;semisync_slave.so"},
    healing_grants=("SHOW VIEW", "REFERENCES"),
)

FLAVOURS: Mapping[str, Flavour] = {flavour.name: flavour for flavour in (MYSQL, MARIADB)}


def mysql_flavour(series: tuple[int, int]) -> Flavour:
    return next((flavour for flavour in (MYSQL, _MYSQL_80) if series >= flavour.minimum_version), _MYSQL_57)
