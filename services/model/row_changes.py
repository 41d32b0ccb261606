"""Transactions of a row-based binary log. Values stay encoded, and are only compared and moved."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

COMPUTING_MODES = {
    "NO_UNSIGNED_SUBTRACTION": 1 << 6,
    "PAD_CHAR_TO_FULL_LENGTH": 1 << 31,
    "TIME_TRUNCATE_FRACTIONAL": 1 << 32,
    "TIME_ROUND_FRACTIONAL": 0,  # only MariaDB has it
}
"""The SQL modes that change the value of an expression, each with its bit in MySQL's events."""

Image = tuple[bytes | None, ...]
"""The fields of one row, in the order of its columns. None is NULL."""


class TableName(NamedTuple):
    schema: str
    name: str

    def __str__(self) -> str:
        return f"{self.schema}.{self.name}"


@dataclass(frozen=True, slots=True)
class RowChange:
    """An insert has no ``before``, and a delete no ``after``."""

    table: TableName
    table_map: bytes
    """The event that describes the table's columns, without its checksum."""
    before: Image | None
    after: Image | None
    logs_cascades: bool = False
    """Whether the event says that any child rows that a foreign key changed are in the log too."""
    sql_modes: frozenset[str] = frozenset()
    """The client's `COMPUTING_MODES`, as far as the log shows them."""


@dataclass(frozen=True, slots=True)
class Transaction:
    gtid: str
    changes: tuple[RowChange, ...]
