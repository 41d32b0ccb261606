"""Reads a server's tables, plugins and storage settings for the checks that precede a rebuild.

information_schema.TABLES hides tables on which the account has no privilege. PROCESS is enough to list all
InnoDB tables, however, and the Performance Schema lists the files of other tables that mysqld has accessed.
"""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import PurePosixPath

from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login, Row
from services.mysql.errors import StatementError
from services.mysql.literals import quoted_file
from services.mysql.privileges import SHOW_GRANTS, is_granted, sees_all_tables
from services.planning.rejoin.copy_checks import Catalog

SCHEMA_QUERIES = (SHOW_GRANTS, "SHOW DATABASES")
_SYSTEM_SCHEMAS = frozenset({"mysql", "sys", "information_schema", "performance_schema"})
IN_USER_SCHEMA = f"TABLE_SCHEMA NOT IN {tuple(sorted(_SYSTEM_SCHEMAS))}"
_SHOW_ALL_SCHEMAS = ("SHOW DATABASES", "SHOW VIEW", "SELECT", "EVENT")

_CONNECT_SECONDS = 5.0
_READ_SECONDS = 30.0
_SETTINGS = (
    "SELECT @@version AS version, @@lower_case_table_names AS lower_case, @@hostname AS host, "
    "@@global.max_allowed_packet AS packet, @@datadir AS datadir"
)
_PLUGINS = (
    "SELECT PLUGIN_NAME AS name, PLUGIN_TYPE AS type FROM information_schema.PLUGINS WHERE PLUGIN_STATUS = "
    "'ACTIVE' AND PLUGIN_TYPE IN ('STORAGE ENGINE', 'KEYRING', 'ENCRYPTION') AND PLUGIN_LIBRARY IS NOT NULL"
)
_TABLES = (
    "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) AS name, ENGINE AS engine FROM information_schema.TABLES "
    "WHERE TABLE_TYPE <> 'VIEW' AND TABLE_SCHEMA NOT IN ('information_schema', 'performance_schema')"
)
_FRESH_STATISTICS = "SET SESSION information_schema_stats_expiry = 0"
_ROW_COUNTS = (
    "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) AS name, TABLE_ROWS AS count "
    "FROM information_schema.TABLES WHERE ENGINE IN ('MyISAM', 'ARCHIVE')"
)
_WITHOUT_OWN_ROWS = frozenset({"BLACKHOLE", "FEDERATED", "MRG_MYISAM"})
_TRANSACTIONAL = "SELECT ENGINE AS engine FROM information_schema.ENGINES WHERE TRANSACTIONS = 'YES'"
_LOG_TABLES = frozenset({"mysql.general_log", "mysql.slow_log"})
_INTERNAL = re.compile(r"/(#sql|fts_[0-9a-f]{16}_)", re.IGNORECASE)
_TABLE_FILES = (
    "SELECT FILE_NAME AS file FROM performance_schema.file_instances "
    "WHERE FILE_NAME REGEXP '[.](MYD|MAD|CSV|ARZ|sdi)$'"
)
_TRACKS_FILES = (
    "SELECT VARIABLE_VALUE AS lost FROM performance_schema.global_status "
    "WHERE VARIABLE_NAME = 'Performance_schema_file_instances_lost' AND EXISTS (SELECT 1 FROM "
    "performance_schema.setup_instruments WHERE NAME = 'wait/io/file/sql/SDI' AND ENABLED = 'YES')"
)
_LOG_WRITES = (
    "SELECT FILE_NAME AS file, SUM_NUMBER_OF_BYTES_WRITE AS written FROM "
    "performance_schema.file_summary_by_instance WHERE EVENT_NAME = 'wait/io/file/sql/binlog'"
)
_UP_SINCE_CLONE = (
    "SELECT END_TIME FROM performance_schema.clone_status WHERE STATE = 'Completed' AND "
    "@@log_error_verbosity > 1 AND END_TIME >= (SELECT MAX(LOGGED) FROM performance_schema.error_log WHERE "
    "ERROR_CODE = 'MY-010116')"  # logged when mysqld starts
)
_NOT_CLONED = (
    "SELECT DATA AS message FROM performance_schema.error_log WHERE ERROR_CODE = 'MY-013461' AND LOGGED >= "
    "(SELECT BEGIN_TIME FROM performance_schema.clone_status)"
)
_ENCRYPTED = (
    "SELECT @@innodb_redo_log_encrypt OR @@innodb_undo_log_encrypt OR EXISTS (SELECT 1 FROM "
    "information_schema.INNODB_TABLESPACES WHERE ENCRYPTION = 'Y') AS is_encrypted, @@innodb_directories AS "
    "directories, @@innodb_data_home_dir AS home, @@innodb_undo_directory AS undo_directory"
)
_KEYRING = "SELECT STATUS_KEY AS name, STATUS_VALUE AS value FROM performance_schema.keyring_component_status"
_FILES = (
    "SELECT FILE_NAME AS file, FILE_TYPE AS type FROM information_schema.FILES WHERE FILE_TYPE = 'UNDO LOG' "
    "OR (FILE_NAME LIKE '/%.ibd' AND TABLESPACE_NAME <> 'mysql')"
)
_TLS = "SHOW GLOBAL STATUS LIKE 'Ssl_server_not_after'"
_LOADED_EVENTS = (
    "SELECT 1 FROM performance_schema.memory_summary_global_by_event_name WHERE EVENT_NAME = "
    "'memory/sql/Event_basic::mem_root' AND CURRENT_COUNT_USED > 0"
)
_ENABLED_EVENTS = "SELECT 1 FROM information_schema.EVENTS WHERE STATUS = 'ENABLED' LIMIT 1"


async def read_catalog(key: InstanceKey, login: Login, *, for_clone: bool) -> Catalog:
    """Read a server's catalog over a new connection. Raises MySQLError."""
    async with await Connection.open(key, login, timeout=_CONNECT_SECONDS) as connection:
        (settings,), plugins, grants, databases = await connection.query(
            "; ".join((_SETTINGS, _PLUGINS, *SCHEMA_QUERIES)), timeout=_READ_SECONDS
        )
        schemas, sees_all = user_schemas(grants, databases)
        catalog = Catalog(
            key=key,
            is_empty=sees_all and not schemas,
            engines_and_keyrings=frozenset(row["name"] for row in plugins),
            lower_case_table_names=int(settings["lower_case"]),
            max_allowed_packet=int(settings["packet"]),
            has_keyring=any(row["type"] == "KEYRING" for row in plugins),
            host=settings["host"],
        )
        if sees_all_tables(grants):
            catalog = await _with_all_tables(connection, catalog)
        else:
            catalog = await _with_visible_tables(connection, catalog, settings, for_clone=for_clone)
        if catalog.other_tables and not _predates_clone(settings):
            _, counts = await connection.query(f"{_FRESH_STATISTICS}; {_ROW_COUNTS}", timeout=_READ_SECONDS)
            known = {row["name"]: int(row["count"]) for row in counts if row["count"] is not None}
            catalog = replace(catalog, row_counts=known)
        return await _with_clone_details(connection, catalog, settings, grants) if for_clone else catalog


async def read_emptied_tables(key: InstanceKey, login: Login) -> tuple[str, ...] | None:
    """Return the tables that the server's last clone left empty, or None if they cannot be determined."""
    async with await Connection.open(key, login, timeout=_CONNECT_SECONDS) as connection:
        return await _emptied_tables(connection)


async def read_nontransactional_tables(key: InstanceKey, login: Login) -> tuple[frozenset[str], bool]:
    """Return the user tables in which a crash can leave half a statement, and whether the list is complete.

    MEMORY tables are omitted, because every restart empties them. Raises MySQLError.
    """
    async with await Connection.open(key, login, timeout=_CONNECT_SECONDS) as connection:
        grants, engines, tables = await connection.query(
            f"{SHOW_GRANTS}; {_TRANSACTIONAL}; {_TABLES} AND {IN_USER_SCHEMA} AND NOT ENGINE <=> 'InnoDB'",
            timeout=_READ_SECONDS,
        )
        safe = {"MEMORY", *_WITHOUT_OWN_ROWS, *(row["engine"].upper() for row in engines)}
        names = frozenset(row["name"] for row in tables if (row["engine"] or "").upper() not in safe)
        if sees_all_tables(grants):
            return names, True
        files = (PurePosixPath(row["file"]) for row in await _fetch_optional(connection, _TABLE_FILES))
    data = (file for file in files if file.suffix != ".sdi" and file.parent.name not in _SYSTEM_SCHEMAS)
    return names | _table_names([f"{file.parent.name}/{file.stem}" for file in data]), False


def user_schemas(grants: list[Row], databases: list[Row]) -> tuple[list[str], bool]:
    """Return the user schemas in the results of `SCHEMA_QUERIES`, and whether the account sees them all."""
    schemas = sorted({row["Database"] for row in databases} - _SYSTEM_SCHEMAS)
    return schemas, any(is_granted(name, grants) for name in _SHOW_ALL_SCHEMAS)


async def is_known_empty(key: InstanceKey, login: Login) -> bool:
    """Return whether a server certainly has no user schema. Raises MySQLError."""
    async with await Connection.open(key, login, timeout=_CONNECT_SECONDS) as connection:
        results = await connection.query("; ".join(SCHEMA_QUERIES), timeout=_READ_SECONDS)
    schemas, sees_all = user_schemas(*results)
    return sees_all and not schemas


def _predates_clone(settings: Row) -> bool:
    version = str(settings["version"])
    return "mariadb" in version.lower() or version.startswith("5.")


async def _fetch(connection: Connection, query: str) -> list[Row]:
    return (await connection.query(query, timeout=_READ_SECONDS))[0]


async def _fetch_optional(connection: Connection, query: str) -> list[Row]:
    """Run a query. Return no rows if this version lacks the table or the account cannot read it."""
    try:
        return await _fetch(connection, query)
    except StatementError:
        return []


async def _with_all_tables(connection: Connection, catalog: Catalog) -> Catalog:
    engines = {row["name"]: (row["engine"] or "").upper() for row in await _fetch(connection, _TABLES)}
    innodb = frozenset(name for name, engine in engines.items() if engine == "INNODB")
    others = {name for name, engine in engines.items() if engine not in _WITHOUT_OWN_ROWS}
    return replace(
        catalog,
        innodb_tables=innodb,
        other_tables=frozenset(others - innodb - _LOG_TABLES),
        knows_other_tables=True,
    )


async def _with_visible_tables(
    connection: Connection, catalog: Catalog, settings: Row, *, for_clone: bool
) -> Catalog:
    view = "INNODB_SYS_TABLES" if _predates_clone(settings) else "INNODB_TABLES"
    innodb = [row["NAME"] for row in await _fetch(connection, f"SELECT NAME FROM information_schema.{view}")]
    files = [
        re.sub(r"(_\d+\.sdi|\.\w+)$", "", "/".join(PurePosixPath(row["file"]).parts[-2:]))
        for row in await _fetch_optional(connection, _TABLE_FILES)
        if "/performance_schema/" not in row["file"]
    ]
    others, is_known = _table_names(files) - _LOG_TABLES, False
    if for_clone and [row["lost"] for row in await _fetch_optional(connection, _TRACKS_FILES)] == ["0"]:
        emptied = await _emptied_tables(connection)
        others |= frozenset(emptied or ())
        is_known = emptied is not None or await _has_run_since_first_transaction(connection)
    return replace(
        catalog, innodb_tables=_table_names(innodb), other_tables=others, knows_other_tables=is_known
    )


def _table_names(paths: list[str]) -> frozenset[str]:
    """Convert ``schema/table#p#partition`` paths to ``schema.table``, omitting internal InnoDB tables."""
    names = (
        path.split("#")[0].replace("/", ".") for path in paths if "/" in path and not _INTERNAL.search(path)
    )
    return frozenset(re.sub("@([0-9a-f]{4})", lambda code: chr(int(code[1], 16)), name) for name in names)


async def _emptied_tables(connection: Connection) -> tuple[str, ...] | None:
    if not await _fetch_optional(connection, _UP_SINCE_CLONE):
        return None
    messages = [row["message"] for row in await _fetch(connection, _NOT_CLONED)]
    return tuple(re.sub(r"^.*?: | is not cloned.*", "", message) for message in messages)


async def _has_run_since_first_transaction(connection: Connection) -> bool:
    """Return whether this mysqld process wrote an entire binary log whose ``Previous_gtids`` is empty.

    If so, the process created the files of every replicated table.
    """
    logs = await _fetch_optional(connection, "SHOW BINARY LOGS")
    written = {
        PurePosixPath(row["file"]).name: int(row["written"])
        for row in await _fetch_optional(connection, _LOG_WRITES)
    }
    first = next((log["Log_name"] for log in logs if written.get(log["Log_name"], 0) >= log["File_size"]), "")
    if not first:
        return False
    events = await _fetch_optional(connection, f"SHOW BINLOG EVENTS IN {quoted_file(first)} LIMIT 3")
    return any(event["Event_type"] == "Previous_gtids" and not event["Info"] for event in events)


async def _with_clone_details(
    connection: Connection, catalog: Catalog, settings: Row, grants: list[Row]
) -> Catalog:
    (innodb,), files, tls = await connection.query(f"{_ENCRYPTED}; {_FILES}; {_TLS}", timeout=_READ_SECONDS)
    keyring = {row["name"]: row["value"] for row in await _fetch_optional(connection, _KEYRING)}
    has_component = keyring.get("Component_status") == "Active" and keyring.get("Read_only") != "Yes"
    directories = (settings["datadir"], innodb["home"], innodb["undo_directory"], innodb["directories"])
    sees_events = is_granted("EVENT", grants)
    return replace(
        catalog,
        is_encrypted=bool(innodb["is_encrypted"]),
        has_keyring=catalog.has_keyring or has_component,
        has_tls=any(row["Value"] for row in tls),
        external_files=tuple(
            row["file"]
            for row in files
            if row["type"] != "UNDO LOG" and not row["file"].startswith(settings["datadir"])
        ),
        directories=tuple(path for paths in directories for path in (paths or "").split(";") if path),
        undo_files=tuple(row["file"] for row in files if row["type"] == "UNDO LOG"),
        has_enabled_events=bool(
            await _fetch_optional(connection, _ENABLED_EVENTS if sees_events else _LOADED_EVENTS)
        ),
        may_alter_events=sees_events
        and any(is_granted(name, grants) for name in ("SET_ANY_DEFINER", "SET_USER_ID", "SUPER")),
    )
