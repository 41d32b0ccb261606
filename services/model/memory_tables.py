"""A server's MEMORY tables. A restart empties them, and the server logs that when it first opens each."""

from __future__ import annotations

from dataclasses import dataclass

from services.model.row_changes import TableName

RECONCILE_MEMORY_TABLES = "reconcile-memory-tables"


@dataclass(frozen=True, slots=True)
class MemoryTables:
    tables: tuple[TableName, ...] = ()
    is_complete: bool = True
    """Whether the account sees all tables."""
    can_open_unlogged: bool = False
    """Whether the account can keep the emptying out of the binary log, which only MariaDB allows."""
    marks_emptying: bool = True
    """Whether a comment tells the server's own statement from a client's."""


@dataclass(frozen=True, slots=True)
class MemoryLoss:
    """What a restart has done to a replica or an old master through its MEMORY tables."""

    tables: tuple[TableName, ...]
    gtids: str = ""
    """Its errant transactions, if all of them only empty these tables, or set a local account's password."""
    error: str = ""
    """The error of its SQL thread, if that is about the rows of one of these tables."""


def quoted_table(table: TableName) -> str:
    """Quote a name for a message, in which backticks already enclose the statement."""
    return ".".join(part if part.isidentifier() else f"`{part.replace('`', '``')}`" for part in table)
