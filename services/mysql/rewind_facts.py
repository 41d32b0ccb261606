"""Reads what decides whether a server's last transactions can be undone."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from services.model.abilities import Feature
from services.model.row_changes import TableName
from services.model.versions import Version
from services.mysql.connection import Connection, Row
from services.mysql.dialect import dialect_for
from services.mysql.literals import quoted_text
from services.mysql.privileges import SHOW_GRANTS, account_of, missing_feature_privileges, sees_all_tables
from services.planning.rejoin.rewind_checks import ForeignKey, ServerFacts, Table

__all__ = ["count_open_transactions", "read_rewind_facts"]

_SECONDS = 30.0
_OTHER_ENGINES = (
    "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) AS name FROM information_schema.TABLES "
    "WHERE TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') "
    "AND TABLE_TYPE <> 'VIEW' AND NOT ENGINE <=> 'InnoDB' LIMIT 10"
)
_FOREIGN_KEYS = (
    "SELECT ID AS id, REF_NAME AS parent, TYPE AS actions FROM information_schema.{list} WHERE TYPE & 15; "
    "SELECT ID AS id, REF_COL_NAME AS name FROM information_schema.{list}_COLS"
)
"""InnoDB's own list needs only PROCESS, and includes the children that the account cannot see."""
_ON_DELETE, _ON_UPDATE = 1 | 2, 4 | 8  # CASCADE or SET NULL
_OPEN = (
    "SELECT COUNT(*) AS count FROM information_schema.innodb_trx WHERE trx_rows_modified OR trx_lock_structs"
)


async def count_open_transactions(connection: Connection) -> int:
    ((row,),) = await connection.query(_OPEN, timeout=_SECONDS)
    return int(row["count"])


async def read_rewind_facts(connection: Connection, names: Collection[TableName]) -> ServerFacts:
    """Read the facts about the server and these tables. Raises MySQLError."""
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
    foreign = "INNODB_FOREIGN" if not dialect.mariadb and dialect.since >= (8,) else "INNODB_SYS_FOREIGN"
    queries = dialect.binary_log_status, "XA RECOVER", _OTHER_ENGINES, _FOREIGN_KEYS.format(list=foreign)
    (status,), prepared, others, keys, columns = await connection.query("; ".join(queries), timeout=_SECONDS)
    has_replication_filters = any(
        value
        for name, value in variables.items()
        if name.startswith("replicate_") and name.endswith(("_db", "_table"))
    )
    tables = {name: await _read_table(connection, name, version) for name in names}
    return replace(
        facts,
        has_filters=bool(status["Binlog_Do_DB"] or status["Binlog_Ignore_DB"]) or has_replication_filters,
        prepared_xa=len(prepared),
        open_transactions=await count_open_transactions(connection),
        other_engines=tuple(str(row["name"]) for row in others),
        tables={name: table for name, table in tables.items() if table is not None},
        foreign_keys=_foreign_keys(keys, columns),
    )


async def _read_table(connection: Connection, name: TableName, version: str) -> Table | None:
    where = f"WHERE TABLE_SCHEMA = {quoted_text(name.schema)} AND TABLE_NAME = {quoted_text(name.name)}"
    has_functional = not dialect_for(version).mariadb and Version.parse(version).numbers >= (8, 0, 13)
    kinds, columns, indexes = await connection.query(
        f"SELECT TABLE_TYPE AS kind FROM information_schema.TABLES {where}; "
        "SELECT COLUMN_NAME AS name, COLUMN_KEY AS role, DATA_TYPE AS type, GENERATION_EXPRESSION AS formula "
        f"FROM information_schema.COLUMNS {where} ORDER BY ORDINAL_POSITION; "
        f"SELECT {'EXPRESSION' if has_functional else 'NULL'} AS formula "
        f"FROM information_schema.STATISTICS {where}",
        timeout=_SECONDS,
    )
    if len(kinds) != 1 or not columns:
        return None
    return Table(
        _text(kinds[0]["kind"]),
        tuple(_text(column["name"]) for column in columns),
        has_key=any(_text(column["role"]) == "PRI" for column in columns),
        timestamps=tuple(_text(column["name"]) for column in columns if _text(column["type"]) == "timestamp"),
        expressions=tuple(_text(row["formula"]) for row in (*columns, *indexes) if row["formula"]),
    )


def _text(value: object) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)


def _foreign_keys(keys: list[Row], columns: list[Row]) -> tuple[ForeignKey, ...]:
    referenced: dict[str, list[str]] = {}
    for row in columns:
        referenced.setdefault(_text(row["id"]), []).append(_text(row["name"]))
    found = []
    for row in keys:
        # A name that Windows reserves, such as aux, gets this suffix on every platform.
        schema, _, name = _text(row["parent"]).replace("@@@", "").partition("/")
        found.append(
            ForeignKey(
                parent=TableName(schema, name),
                columns=tuple(referenced.get(_text(row["id"]), ())),
                acts_on_delete=bool(int(row["actions"]) & _ON_DELETE),
                acts_on_update=bool(int(row["actions"]) & _ON_UPDATE),
            )
        )
    return tuple(found)
