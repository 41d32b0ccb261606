"""Decides from their definitions whether the changes to tables can be undone."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from services.model.plurals import name_list, pluralize
from services.model.row_changes import Image, RowChange, TableName
from services.planning.rejoin.expressions import Expression, session_dependency

_SYSTEM_SCHEMAS = frozenset({"mysql", "sys", "performance_schema", "information_schema"})
_PLAIN_NAME = re.compile(r"[A-Za-z0-9_]+")
"""MySQL 5.7 and MariaDB encode any other character in their list of foreign keys."""
_MAX_SCANNED_ROWS = 5_000_000
"""Without a primary key, each undone row can scan its table. This limits the sum of those scans."""
_USUAL_ROWS = 50
"""A keyless table counts as large if fewer of its rows can be undone."""


@dataclass(frozen=True, slots=True)
class Table:
    kind: str  # TABLE_TYPE
    columns: Mapping[str, str]
    """The DATA_TYPE of each column, by its name in lower case, and in the table's order."""
    has_key: bool
    expressions: tuple[Expression, ...] = ()
    has_unsupported_type: bool = False
    has_unlogged_columns: bool = False
    """Whether updates and deletes may omit its generated or hash columns, as MariaDB 11.8 does."""
    sql_modes: frozenset[str] = frozenset()
    """The modes that are known to affect its expressions."""
    rows: int = 0
    """InnoDB's estimate, which is read only for a table without a key."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignKey:
    """A foreign key that changes child rows."""

    parent: TableName
    columns: tuple[str, ...]
    acts_on_delete: bool
    acts_on_update: bool


def change_problems(
    changes: Sequence[RowChange], tables: Mapping[TableName, Table], keys: Sequence[ForeignKey]
) -> Iterator[str]:
    """Yield why these row changes cannot be undone."""
    by_table: dict[TableName, list[RowChange]] = {}
    for change in changes:
        by_table.setdefault(change.table, []).append(change)
    scanned = 0
    for name, rows in by_table.items():
        if name.schema.lower() in _SYSTEM_SCHEMAS:
            yield f"the transactions change the system table {name}"
        if (table := tables.get(name)) is None:
            yield f"the table {name} is missing, or orchestray's account cannot see it"
            continue
        table = replace(table, sql_modes=table.sql_modes.union(*(row.sql_modes for row in rows)))
        if table.has_key and not _are_consecutive(rows):
            yield f"the logged rows of {name} do not follow from each other, as when a row cascades to itself"
        yield from (f"{name} {problem}" for problem in _definition_problems(name, table))
        yield from _cascade_problems(name, table, [row for row in rows if not row.logs_cascades], keys)
        sought = sum(row.after is not None for row in rows)  # a deleted row is simply inserted again
        scanned += _scanned_rows(table, sought)
        if scanned > _MAX_SCANNED_ROWS:
            yield (
                f"{name} has no primary key, so undoing {pluralize(sought, 'row')} there could scan "
                f"{scanned:,} rows, and the limit is {_MAX_SCANNED_ROWS:,}"
            )


def predict_table_problems(tables: Mapping[TableName, Table], keys: Sequence[ForeignKey]) -> Iterator[str]:
    """Yield the changes that could not be undone. ``keys`` are those whose cascades are not logged."""
    found: dict[str, list[TableName]] = {}
    for name, table in sorted(tables.items()):
        for problem in _definition_problems(name, table):
            found.setdefault(f"changes a table that {problem}", []).append(name)
        if _scanned_rows(table, _USUAL_ROWS) > _MAX_SCANNED_ROWS:
            limit = _MAX_SCANNED_ROWS // max(table.rows, 1)
            amount = f"more than {pluralize(limit, 'row')}" if limit else "a row"
            found.setdefault(
                f"inserts or updates {amount} of a large table that has no primary key", []
            ).append(name)
    for verb, parents in (
        ("deletes rows", {key.parent for key in keys if key.acts_on_delete}),
        ("updates a key", {key.parent for key in keys if key.acts_on_update}),
    ):
        found[f"{verb} of a table from which a foreign key cascades"] = sorted(parents)
    yield from (f"{change}: {name_list(names)}" for change, names in found.items() if names)


def _are_consecutive(rows: Sequence[RowChange]) -> bool:
    """Return False if the same row image is removed, or added, twice in succession."""
    exists: dict[Image, bool] = {}
    for row in rows:
        for image, is_added in ((row.before, False), (row.after, True)):
            if image is not None:
                if exists.get(image) is is_added:
                    return False
                exists[image] = is_added
    return True


def _scanned_rows(table: Table, undone: int) -> int:
    """Bound the rows that an undo reads. The estimate may not include the undone rows yet."""
    return 0 if table.has_key else undone * max(table.rows, undone)


def _definition_problems(name: TableName, table: Table) -> Iterator[str]:
    if not all(map(_PLAIN_NAME.fullmatch, name)):
        yield "has special characters in its name, which can hide its foreign keys"
    if table.kind != "BASE TABLE":
        yield f"is {'a sequence' if table.kind == 'SEQUENCE' else table.kind.lower()}"
        return
    if table.has_unsupported_type:
        yield "has a compressed column, or one in a temporal format from before MySQL 5.6"
    if "fts_doc_id" in table.columns:
        yield "has the column FTS_DOC_ID, whose values InnoDB does not accept twice"
    if table.has_unlogged_columns:
        yield "has a generated column or a hash index, whose values this version may omit from the binary log"
    if table.expressions and table.sql_modes:
        yield f"has an expression that may depend on the session's sql_mode {min(table.sql_modes)}"
    for expression in table.expressions:
        if part := session_dependency(expression, table.columns):
            owner = "a generated column" if expression.column_type else "a functional index"
            yield f"has {owner} that may depend on the session's time zone or settings (it uses {part})"
            return


def _cascade_problems(
    name: TableName, table: Table, rows: Sequence[RowChange], keys: Sequence[ForeignKey]
) -> Iterator[str]:
    """Find unlogged cascades. Their changes are in no event, so the verification would pass."""
    folded = TableName(name.schema.lower(), name.name.lower())
    for key in keys:
        if (key.parent.schema.lower(), key.parent.name.lower()) != folded:
            continue
        if key.acts_on_delete and any(row.after is None for row in rows):
            yield f"the transactions delete rows of {name}, and a foreign key cascades from it"
        if key.acts_on_update and any(_may_change(row, key.columns, list(table.columns)) for row in rows):
            yield f"the transactions update a key of {name}, and a foreign key cascades from it"


def _may_change(row: RowChange, referenced: Sequence[str], names: Sequence[str]) -> bool:
    if row.before is None or row.after is None:
        return False
    wanted = {column.lower() for column in referenced}
    if len(names) != len(row.before) or not wanted or not wanted <= set(names):  # hidden columns
        return True
    return any(
        old != new for name, old, new in zip(names, row.before, row.after, strict=True) if name in wanted
    )
