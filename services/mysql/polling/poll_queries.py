"""The queries that make up a poll: their statements, how often they run, and whether they may fail."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import lru_cache

from services.model.master_settings import CLOSING_NAMES, VARIABLE_NAMES
from services.mysql.dialect import Dialect
from services.mysql.privileges import SHOW_GRANTS

STRICT_MODE = "pxc_strict_mode"
"""A Percona XtraDB Cluster variable. ENFORCING prohibits GET_LOCK; MASTER is the same but allows it."""
NEWER_SOURCE = "replica_allow_higher_version_source"
CLONE_VARIABLE = "clone_enable_compression"
"""It exists only while the clone plugin is loaded."""
SEMI_SYNC_VARIABLES = r"SHOW GLOBAL VARIABLES LIKE 'rpl\_semi\_sync\_%'"
_PLUGIN_VARIABLES = (
    r"SHOW GLOBAL VARIABLES WHERE Variable_name LIKE 'rpl\_semi\_sync\_%' OR Variable_name IN "
    f"('group_replication_group_name', 'group_replication_single_primary_mode', '{STRICT_MODE}', "
    f"'{NEWER_SOURCE}', '{CLONE_VARIABLE}')"
)
_MARIADB_VARIABLES = (
    r"SHOW GLOBAL VARIABLES WHERE Variable_name LIKE 'rpl\_semi\_sync\_%' "
    "OR Variable_name = 'max_connections'"
)
_APPLIER_NAMES = (
    "replica_parallel_workers", "replica_preserve_commit_order",
    "slave_parallel_workers", "slave_preserve_commit_order", "replicate_events_marked_for_skip",
)  # fmt: skip
_PORT_NAMES = ("admin_address", "admin_port", "extra_port", "thread_handling")
_MASTER_SETTINGS = (
    f"SHOW GLOBAL VARIABLES WHERE Variable_name IN {VARIABLE_NAMES + _APPLIER_NAMES + _PORT_NAMES}"
)
"""Unlike a SELECT, it does not fail on a version that lacks one of the variables."""
CLOSING_SETTINGS_QUERY = f"SHOW GLOBAL VARIABLES WHERE Variable_name IN {CLOSING_NAMES}"
READER_COUNTS = ("Slave_connections", "Slaves_connected", "Threads_connected")
"""The MariaDB status counters that change when a client of the binary log comes or goes."""
REFUSED_CONNECTIONS = "Connection_errors_max_connections"
"""The number of connections refused because of ``max_connections``. Other refusals are not counted."""
GALERA_PROVIDER = "wsrep_provider_name"
_STATUS = (
    r"SHOW GLOBAL STATUS WHERE Variable_name LIKE 'Rpl\_semi\_sync\_%' "
    f"OR Variable_name IN ('Uptime', '{REFUSED_CONNECTIONS}', '{GALERA_PROVIDER}'){{}}"
)
_EVENTS = (
    "SELECT EVENT_SCHEMA AS db, EVENT_NAME AS name FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'"
)
_BLOCKED_HOSTS = (
    "SELECT IP AS address FROM performance_schema.host_cache "
    "WHERE HOST_VALIDATED = 'YES' AND SUM_CONNECT_ERRORS >= @@global.max_connect_errors ORDER BY IP LIMIT 20"
)
_WITH_READERS = (
    f" OR Variable_name IN {READER_COUNTS[:2]} OR (Variable_name = '{READER_COUNTS[2]}' "
    "AND (LENGTH(Value) < 4 OR LPAD(Value, 6, '0') >= LPAD(@@global.max_connections, 6, '0')) "
    "AND CONCAT(@@global.read_only) IN ('0', 'OFF'))"
)
"""A reader that does not register changes only the last counter. That matters on a writable server, and is
worth a process list while the server has fewer than 1,000 sessions. It also shows a full server."""


class Topic(StrEnum):
    """Identifies a poll query by the information that it reads."""

    VARIABLES = "variables"
    CHANNELS = "channels"
    LOG = "log"
    LOG_START = "log start"
    PLUGINS = "plugins"
    SEMI_SYNC = "semi-sync"
    STATUS = "status"
    REGISTERED = "registered"
    DUMPS = "dumps"
    REGISTERED_SINCE = "registered since"
    GROUP = "group"
    SETTINGS = "settings"
    MASTER_SETTINGS = "master settings"
    BLOCKED_HOSTS = "blocked hosts"
    GRANTS = "grants"
    SOURCES = "sources"
    APPLIERS = "appliers"
    EVENTS = "events"
    GALERA = "galera"
    GALERA_STATUS = "Galera status"
    CONNECTION_SETTINGS = "connection settings"
    APPLIER_SETTINGS = "applier settings"
    SERVER_FILTERS = "server filters"
    STARTUP_FILTERS = "startup filters"
    EXTERNAL_POSITIONS = "external positions"
    GROUP_BACKLOG = "group backlog"
    WRITABLE_START = "writable start"


@dataclass(frozen=True, slots=True, eq=False)
class PollQuery:
    topic: Topic
    statement: str
    is_rare: bool = False
    """Whether the query runs only on a new connection and then once a minute, batched with the others."""
    is_vital: bool = False
    """Whether an error fails the poll. Other queries keep their last result, and the error is reported."""
    is_quiet: bool = False
    """Whether errors are expected on some servers and go unreported. See ``PolledServer`` for exceptions."""
    follows_readers: bool = False
    """Whether the query runs only when `READER_COUNTS` change, or together with the once-a-minute queries."""
    fallback: str = ""
    """The statement to use instead if the server rejects ``statement``."""
    result_sets: int = 1

    def as_fallback(self) -> PollQuery:
        # A stored procedure returns an extra status result after its rows.
        number = 2 if self.fallback.startswith("CALL ") else 1
        return replace(self, statement=self.fallback, fallback="", result_sets=number)


@lru_cache(maxsize=64)
def poll_queries(dialect: Dialect, *, performance_schema: bool) -> tuple[PollQuery, ...]:
    """Return the poll queries for a dialect, starting with those that read the replication state."""
    table = (
        PollQuery(Topic.VARIABLES, f"SELECT {_select_list(dialect.variables)}", is_vital=True),
        PollQuery(Topic.CHANNELS, dialect.channels, is_vital=True, fallback=dialect.channels_on_rds),
        PollQuery(Topic.LOG, dialect.binary_log_status, is_vital=True),
        PollQuery(Topic.LOG_START, dialect.binary_log_start, is_quiet=True),
        PollQuery(Topic.PLUGINS, _MARIADB_VARIABLES if dialect.mariadb else _PLUGIN_VARIABLES),
        PollQuery(Topic.REGISTERED, dialect.registered_replicas),  # the process list shows replicas too
        # Runs after REGISTERED, so a replica that connects in between is counted and triggers a search.
        PollQuery(Topic.STATUS, _STATUS.format(_WITH_READERS if dialect.mariadb else "")),
        PollQuery(
            Topic.DUMPS,
            dialect.dump_threads(performance_schema=performance_schema),
            # On MariaDB this query returns all sessions, and there may be thousands.
            follows_readers=dialect.mariadb,
            # On MySQL 9.7, the table in information_schema fails while a statement has binary data or emoji.
            fallback="" if dialect.mariadb or performance_schema else "SHOW PROCESSLIST",
        ),
        # Repeated, so that a replica that connected just before DUMPS does not appear to have no name.
        PollQuery(
            Topic.REGISTERED_SINCE,
            dialect.registered_replicas,
            is_quiet=True,
            follows_readers=dialect.mariadb,
        ),
        PollQuery(Topic.GROUP, dialect.group_members if performance_schema else "", is_quiet=True),
        PollQuery(Topic.SETTINGS, f"SELECT {_select_list(dialect.settings)}", is_rare=True, is_vital=True),
        PollQuery(Topic.MASTER_SETTINGS, _MASTER_SETTINGS, is_rare=True),
        PollQuery(
            Topic.BLOCKED_HOSTS, _BLOCKED_HOSTS if performance_schema else "", is_rare=True, is_quiet=True
        ),
        PollQuery(Topic.GRANTS, SHOW_GRANTS, is_rare=True, is_quiet=True),  # fails with skip-grant-tables
        PollQuery(Topic.SOURCES, dialect.channel_details, is_rare=True, is_quiet=True),
        PollQuery(Topic.APPLIERS, dialect.gtid_assigning_channels, is_rare=True, is_quiet=True),
        PollQuery(Topic.EVENTS, _EVENTS, is_rare=True, is_quiet=True),
    )
    return tuple(query for query in table if query.statement)


@lru_cache(maxsize=256)
def regular_queries(
    queries: tuple[PollQuery, ...], with_readers: bool, with_events: bool, with_settings: bool
) -> tuple[PollQuery, ...]:
    """Return the queries of a poll that omits the rare ones."""
    settings = Topic.MASTER_SETTINGS, Topic.SOURCES, Topic.BLOCKED_HOSTS, Topic.GRANTS
    wanted = {Topic.EVENTS: with_events, **dict.fromkeys(settings, with_settings)}
    return tuple(
        query
        for query in queries
        if (not query.is_rare or wanted.get(query.topic)) and (with_readers or not query.follows_readers)
    )


@lru_cache(maxsize=256)
def batch_statement(queries: tuple[PollQuery, ...]) -> str:
    return "; ".join(query.statement for query in queries)


WRITABLE_START_QUERY = PollQuery(
    Topic.WRITABLE_START,
    "SELECT (NOT @@persisted_globals_load OR NOT SUM(VARIABLE_PATH <> '')) "
    "AND SUM(VARIABLE_NAME = 'read_only' AND VARIABLE_SOURCE = 'COMPILED') AS is_certain "
    "FROM performance_schema.variables_info",
    is_rare=True,
    is_quiet=True,
)
"""A server that has been writable, although ``read_only`` was never set, has started so."""

GALERA_QUERIES = (
    PollQuery(
        Topic.GALERA,
        "SHOW GLOBAL VARIABLES WHERE Variable_name IN "
        "('wsrep_cluster_name', 'wsrep_gtid_mode', 'wsrep_gtid_domain_id', 'wsrep_reject_queries')",
    ),
    PollQuery(
        Topic.GALERA_STATUS,
        "SHOW GLOBAL STATUS WHERE Variable_name IN ('wsrep_cluster_state_uuid', 'wsrep_cluster_status', "
        "'wsrep_local_state', 'wsrep_local_index', 'wsrep_incoming_addresses', 'wsrep_last_committed', "
        "'wsrep_local_recv_queue')",
    ),
)


def external_channel_queries(dialect: Dialect) -> list[PollQuery]:
    """Return the queries for the channel settings that the replica status omits."""
    queries = [
        PollQuery(Topic.SERVER_FILTERS, dialect.server_filters, is_quiet=True),
        # On MariaDB it needs an on-disk temporary table.
        PollQuery(Topic.STARTUP_FILTERS, dialect.startup_filters, is_quiet=True, is_rare=dialect.mariadb),
        PollQuery(Topic.EXTERNAL_POSITIONS, dialect.external_positions),
    ]
    if dialect.channel_tables:
        (connections, appliers), (stored,) = dialect.channel_tables
        queries += [
            PollQuery(Topic.CONNECTION_SETTINGS, connections, is_quiet=True, fallback=stored),
            PollQuery(Topic.APPLIER_SETTINGS, appliers, is_quiet=True),
        ]
    return [query for query in queries if query.statement]


def semi_sync_query(shown: Mapping[str, str]) -> PollQuery:
    """Return a query that selects, as one row, the semi-sync variables that `Topic.PLUGINS` reported.

    SHOW VARIABLES takes ten times as long on MySQL, but is the only way to detect a newly loaded plugin.
    """
    expressions = {
        name: f"IF(@@global.{name}, 'ON', 'OFF')" if value in ("ON", "OFF") else f"@@global.{name}"
        for name, value in shown.items()
        if name.startswith("rpl_semi_sync_") and name.isidentifier()
    }
    return PollQuery(Topic.SEMI_SYNC, f"SELECT {_select_list(expressions or {'no_plugin': '0'})}")


def _select_list(expressions: Mapping[str, str]) -> str:
    return ", ".join(f"{expression} AS {name}" for name, expression in expressions.items())
