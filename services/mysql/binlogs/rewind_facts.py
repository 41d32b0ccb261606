"""Reads what decides whether a server's last transactions can be undone."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial

from services.model.abilities import Feature
from services.model.row_changes import COMPUTING_MODES, TableName
from services.model.versions import Version
from services.mysql.catalog import IN_USER_SCHEMA
from services.mysql.clients.open_transactions import read_open_transactions
from services.mysql.connection import Connection, Row
from services.mysql.dialect import dialect_for
from services.mysql.literals import quoted_text
from services.mysql.privileges import SHOW_GRANTS, account_of, missing_feature_privileges, sees_all_tables
from services.planning.rejoin.expressions import Expression
from services.planning.rejoin.rewind_checks import ServerFacts
from services.planning.rejoin.rewind_tables import ForeignKey, Table

_SECONDS = 30.0
_OTHER_ENGINES = (
    "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) AS name FROM information_schema.TABLES "
    f"WHERE {IN_USER_SCHEMA} AND TABLE_TYPE <> 'VIEW' AND NOT ENGINE <=> 'InnoDB' LIMIT 10"
)
_COLUMNS = (
    "COLUMN_NAME AS name, COLUMN_KEY AS role, DATA_TYPE AS type, COLUMN_TYPE AS whole, "
    "GENERATION_EXPRESSION AS formula"
)
_UNSUPPORTED_TYPE = re.compile(r"(COMPRESSED|mariadb-5\.3|5\.5 binary format) ?\*/$")
_FRESH_STATISTICS = "SET autocommit = 1 /*!80003 , information_schema_stats_expiry = 0 */"
"""MySQL 8 would otherwise return the estimate of up to a day ago."""
_SHORT_ROW_BYTES = 40
_FOREIGN_KEYS = (
    "SELECT ID AS id, FOR_NAME AS child, REF_NAME AS parent, N_COLS AS width, TYPE AS actions "
    "FROM information_schema.{list} WHERE TYPE & 15; "
    "SELECT ID AS id, REF_COL_NAME AS name FROM information_schema.{list}_COLS"
)
"""InnoDB's own list needs only PROCESS, and includes the children that the account cannot see."""
_ON_DELETE, _ON_UPDATE = 1 | 2, 4 | 8  # CASCADE or SET NULL


async def count_open_transactions(connection: Connection) -> int:
    query = partial(connection.query, timeout=_SECONDS)
    transactions, _ = await read_open_transactions(query, needs_all=True)
    return sum(transaction.has_changes or transaction.has_locks for transaction in transactions)


async def read_rewind_facts(connection: Connection, names: Collection[TableName] | None) -> ServerFacts:
    """Read the facts about the server and these tables, or all user tables for None. Raises MySQLError."""
    rows, grants = await connection.query(f"SHOW GLOBAL VARIABLES; {SHOW_GRANTS}", timeout=_SECONDS)
    variables = {str(row["Variable_name"]): str(row["Value"]) for row in rows}
    version, facts = variables["version"], ServerFacts(variables=variables)
    missing = [
        name for feature, name in missing_feature_privileges(version, grants) if feature is Feature.REWIND
    ]
    if missing or not sees_all_tables(grants):
        grant = f"GRANT {', '.join(missing or ['REFERENCES'])} ON *.* TO {account_of(grants)}"
        return replace(facts, missing_grant=grant if missing else f"remove its partial revokes, or {grant}")
    dialect = dialect_for(version)
    innodb = "INNODB" if not dialect.mariadb and dialect.since >= (8,) else "INNODB_SYS"
    foreign = f"{innodb}_FOREIGN"
    queries = dialect.binary_log_status, "XA RECOVER", _OTHER_ENGINES, _FOREIGN_KEYS.format(list=foreign)
    (status,), prepared, others, keys, columns = await connection.query("; ".join(queries), timeout=_SECONDS)
    has_replication_filters = any(
        value
        for name, value in variables.items()
        if name.startswith("replicate_") and name.endswith(("_db", "_table"))
    )
    tables: dict[TableName, Table] = {}
    for condition in [IN_USER_SCHEMA] if names is None else map(_is_table, names):
        tables |= await _read_tables(connection, condition, variables)
    if keyless := [name for name, table in tables.items() if not table.has_key]:
        sizes = await _file_sizes(connection, f"{innodb}_TABLESPACES")
        for name in keyless:
            tables[name] = replace(tables[name], rows=await _estimate_rows(connection, name, sizes[name]))
    return replace(
        facts,
        has_filters=bool(status["Binlog_Do_DB"] or status["Binlog_Ignore_DB"]) or has_replication_filters,
        prepared_xa=len(prepared),
        open_transactions=await count_open_transactions(connection),
        other_engines=tuple(str(row["name"]) for row in others),
        tables=tables,
        foreign_keys=await _foreign_keys(connection, keys, columns),
    )


def _is_table(name: TableName) -> str:
    return f"TABLE_SCHEMA = {quoted_text(name.schema)} AND TABLE_NAME = {quoted_text(name.name)}"


async def _read_tables(
    connection: Connection, condition: str, variables: Mapping[str, str]
) -> dict[TableName, Table]:
    """Read the definitions of the InnoDB tables that meet the condition. No table's rows are read."""
    mariadb, numbers = dialect_for(variables["version"]).mariadb, Version.parse(variables["version"]).numbers
    release, omits_generated = () if mariadb else numbers, mariadb and numbers >= (11,)

    async def select(columns: str, view: str, more: str) -> dict[TableName, list[Row]]:
        (rows,) = await connection.query(
            f"SELECT TABLE_SCHEMA AS db, TABLE_NAME AS tbl, {columns} FROM information_schema.{view} "
            f"WHERE {condition} {more}",
            timeout=_SECONDS,
        )
        grouped = defaultdict[TableName, list[Row]](list)
        for row in rows:
            grouped[TableName(_text(row["db"]), _text(row["tbl"]))].append(row)
        return grouped

    kinds = await select("TABLE_TYPE AS kind", "TABLES", "AND ENGINE = 'InnoDB'")
    columns, indexes = await select(_COLUMNS, "COLUMNS", "ORDER BY ORDINAL_POSITION"), {}
    if release >= (8, 0, 13):
        indexes = await select("EXPRESSION AS formula, '' AS type", "STATISTICS", "AND EXPRESSION <> ''")
    hashed = await select("1", "STATISTICS", "AND INDEX_TYPE = 'HASH'") if omits_generated else {}
    tables = {}
    for name in kinds.keys() & columns.keys():
        own = columns[name]
        has_key = any(_text(column["role"]) == "PRI" for column in own)
        formulas = [row for row in (*own, *indexes.get(name, ())) if row["formula"]]
        tables[name] = Table(
            _text(kinds[name][0]["kind"]),
            {_text(column["name"]).lower(): _text(column["type"]) for column in own},
            has_key,
            tuple(_expression(row, is_escaped=release >= (8,), is_mariadb=mariadb) for row in formulas),
            has_unsupported_type=any(_UNSUPPORTED_TYPE.search(_text(column["whole"])) for column in own),
            has_unlogged_columns=omits_generated and bool(formulas or name in hashed),
            sql_modes=frozenset(variables["sql_mode"].split(",")).intersection(COMPUTING_MODES),
        )
    return tables


def _expression(row: Row, *, is_escaped: bool, is_mariadb: bool) -> Expression:
    """Undo what MySQL 8 does to the text: it escapes it once more, and encodes it as UTF-8 twice."""
    text = _text(row["formula"])
    if is_escaped:
        text = re.sub(r"\\([\\'])", r"\1", text)
        with suppress(UnicodeError):
            text = text.encode("latin-1").decode()
    return Expression(text, _text(row["type"]), is_mariadb)


async def _file_sizes(connection: Connection, view: str) -> Counter[tuple[str, ...]]:
    """Return the bytes in the files of each table that has its own, by schema and name."""
    (rows,) = await connection.query(
        f"SELECT NAME, FILE_SIZE FROM information_schema.{view}", timeout=_SECONDS
    )
    sizes = Counter[tuple[str, ...]]()
    for row in rows:
        sizes[tuple(_text(row["NAME"]).partition("#")[0].split("/"))] += int(row["FILE_SIZE"] or 0)
    return sizes


async def _estimate_rows(connection: Connection, name: TableName, file_bytes: int) -> int:
    """Return InnoDB's estimate, plus the rows in any part of the file that outdated statistics omit."""
    *_, rows = await connection.query(
        f"{_FRESH_STATISTICS}; SELECT TABLE_ROWS AS count, 2 * (DATA_LENGTH + INDEX_LENGTH + DATA_FREE) "
        f"AS explained FROM information_schema.TABLES WHERE {_is_table(name)}",
        timeout=_SECONDS,
    )
    return sum(
        int(row["count"] or 0) + max(0, file_bytes - int(row["explained"] or 0)) // _SHORT_ROW_BYTES
        for row in rows
    )


def _text(value: object) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)


async def _foreign_keys(
    connection: Connection, keys: list[Row], columns: list[Row]
) -> tuple[ForeignKey, ...]:
    referenced: dict[str, list[str]] = {}
    for row in columns:
        referenced.setdefault(_text(row["id"]), []).append(_text(row["name"]))
    found = []
    for row in keys:
        names, acts_on_update = referenced.get(_text(row["id"]), []), bool(int(row["actions"]) & _ON_UPDATE)
        if acts_on_update and len(names) != int(row["width"]):  # MariaDB 12.1: other tables use the ID too
            names = await _referenced_columns(connection, _table_of(row["child"]), _text(row["id"]))
        found.append(
            ForeignKey(
                parent=_table_of(row["parent"]),
                columns=tuple(names),
                acts_on_delete=bool(int(row["actions"]) & _ON_DELETE),
                acts_on_update=acts_on_update,
            )
        )
    return tuple(found)


def _table_of(innodb_name: object) -> TableName:
    # A name that Windows reserves, such as aux, gets this suffix on every platform.
    schema, _, name = _text(innodb_name).replace("@@@", "").partition("/")
    return TableName(schema, name)


async def _referenced_columns(connection: Connection, child: TableName, constraint: str) -> list[str]:
    """Return no columns if InnoDB has encoded the child's name. Every update then counts as cascading."""
    (rows,) = await connection.query(
        "SELECT REFERENCED_COLUMN_NAME AS name FROM information_schema.KEY_COLUMN_USAGE "
        f"WHERE {_is_table(child)} AND CONSTRAINT_NAME = {quoted_text(constraint)} "
        "AND REFERENCED_COLUMN_NAME IS NOT NULL",
        timeout=_SECONDS,
    )
    return [_text(row["name"]) for row in rows]
