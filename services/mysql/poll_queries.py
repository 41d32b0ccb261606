"""The queries of a poll, as a table: the statement, how often it runs, and whether it may be refused."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import Enum

from services.mysql.dialect import Dialect
from services.mysql.privileges import SHOW_GRANTS

__all__ = [
    "GALERA_PROVIDER",
    "READER_COUNTS",
    "REFUSED_CONNECTIONS",
    "SEMI_SYNC_VARIABLES",
    "STRICT_MODE",
    "PollQuery",
    "Topic",
    "poll_queries",
    "semi_sync_query",
]

STRICT_MODE = "pxc_strict_mode"
"""Percona XtraDB Cluster's. ENFORCING refuses GET_LOCK, MASTER is the same without that."""
SEMI_SYNC_VARIABLES = r"SHOW GLOBAL VARIABLES LIKE 'rpl\_semi\_sync\_%'"
_PLUGIN_VARIABLES = (
    r"SHOW GLOBAL VARIABLES WHERE Variable_name LIKE 'rpl\_semi\_sync\_%' OR Variable_name IN "
    f"('group_replication_group_name', 'group_replication_single_primary_mode', '{STRICT_MODE}')"
)
READER_COUNTS = ("Slave_connections", "Slaves_connected")
"""MariaDB: how often replicas have connected since the start, and how many are connected now."""
REFUSED_CONNECTIONS = "Connection_errors_max_connections"
"""How often the server has refused one because all were in use. It stands still on others."""
GALERA_PROVIDER = "wsrep_provider_name"
_STATUS = (
    r"SHOW GLOBAL STATUS WHERE Variable_name LIKE 'Rpl\_semi\_sync\_%' "
    f"OR Variable_name IN ('Uptime', '{REFUSED_CONNECTIONS}', '{GALERA_PROVIDER}'{{}})"
)
_EVENTS = (
    "SELECT EVENT_SCHEMA AS db, EVENT_NAME AS name FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'"
)
_WITH_READERS = "".join(f", '{name}'" for name in READER_COUNTS)


class Topic(str, Enum):
    """The subject of a query."""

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
    GRANTS = "grants"
    SOURCES = "sources"
    APPLIERS = "appliers"
    EVENTS = "events"


@dataclass(frozen=True, slots=True)
class PollQuery:
    topic: Topic
    statement: str
    is_rare: bool = False
    """Runs on a new connection and then once a minute, in the same round trip as the rest."""
    is_vital: bool = False
    """If it is refused, the poll has failed. If another query is refused, its last result stays, and the
    refusal is reported."""
    is_quiet: bool = False
    """A refusal is normal on some servers and is not reported; ``PolledServer`` has the exceptions."""
    follows_readers: bool = False
    """Runs only when `READER_COUNTS` show that a replica has connected or gone, and with the rare ones."""
    fallback: str = ""
    """Replaces the statement if this is refused."""
    result_sets: int = 1

    def as_fallback(self) -> PollQuery:
        # A procedure returns its status after its rows.
        number = 2 if self.fallback.startswith("CALL ") else 1
        return replace(self, statement=self.fallback, fallback="", result_sets=number)


def poll_queries(dialect: Dialect, *, performance_schema: bool) -> tuple[PollQuery, ...]:
    """All queries for a server of this dialect, those that replication changes first."""
    table = (
        PollQuery(Topic.VARIABLES, f"SELECT {_selected(dialect.variables)}", is_vital=True),
        PollQuery(Topic.CHANNELS, dialect.channels, is_vital=True, fallback=dialect.channels_on_rds),
        PollQuery(Topic.LOG, dialect.binary_log_status, is_vital=True),
        PollQuery(Topic.LOG_START, dialect.binary_log_start, is_quiet=True),
        PollQuery(Topic.PLUGINS, SEMI_SYNC_VARIABLES if dialect.mariadb else _PLUGIN_VARIABLES),
        PollQuery(Topic.REGISTERED, dialect.registered_replicas),  # the process list shows replicas too
        # after the former: who connects in between is counted, and so looked for
        PollQuery(Topic.STATUS, _STATUS.format(_WITH_READERS if dialect.mariadb else "")),
        PollQuery(
            Topic.DUMPS,
            dialect.dump_threads(performance_schema=performance_schema),
            # There it returns all sessions, of which a server may have thousands.
            follows_readers=dialect.mariadb,
        ),
        # again: a replica that connects between these two must not look as if it had no name
        PollQuery(
            Topic.REGISTERED_SINCE,
            dialect.registered_replicas,
            is_quiet=True,
            follows_readers=dialect.mariadb,
        ),
        PollQuery(Topic.GROUP, dialect.group_members if performance_schema else "", is_quiet=True),
        PollQuery(Topic.SETTINGS, f"SELECT {_selected(dialect.settings)}", is_rare=True, is_vital=True),
        PollQuery(Topic.GRANTS, SHOW_GRANTS, is_rare=True, is_quiet=True),  # refused without grant tables
        PollQuery(Topic.SOURCES, dialect.channel_details, is_rare=True, is_quiet=True),
        PollQuery(Topic.APPLIERS, dialect.gtid_assigning_channels, is_rare=True, is_quiet=True),
        PollQuery(Topic.EVENTS, _EVENTS, is_rare=True, is_quiet=True),
    )
    return tuple(query for query in table if query.statement)


def semi_sync_query(shown: Mapping[str, str]) -> PollQuery:
    """Reads the semi-sync variables among those that `Topic.PLUGINS` has ``shown``, as one row.

    MySQL needs ten times as long for SHOW VARIABLES, but only that finds a plugin that was loaded since.
    """
    expressions = {
        name: f"IF(@@global.{name}, 'ON', 'OFF')" if value in ("ON", "OFF") else f"@@global.{name}"
        for name, value in shown.items()
        if name.startswith("rpl_semi_sync_") and name.isidentifier()
    }
    return PollQuery(Topic.SEMI_SYNC, f"SELECT {_selected(expressions or {'no_plugin': '0'})}")


def _selected(expressions: Mapping[str, str]) -> str:
    return ", ".join(f"{expression} AS {name}" for name, expression in expressions.items())
