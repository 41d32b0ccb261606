"""Normalizes result column values, whose format varies between flavours and versions."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from services.mysql.connection import Row


def decoded_values(row: Row) -> list[Any]:
    """Return a row of a configured query. The driver leaves the values of binary columns as bytes."""
    return [
        value.rstrip(b"\0").decode(errors="replace") if isinstance(value, bytes) else value  # BINARY(n) pads
        for value in row.values()
    ]


def text(value: Any) -> str:
    return "" if value is None else str(value)


def strip_newlines(value: Any) -> str:
    """Remove the line breaks that MySQL inserts into a GTID set."""
    return text(value).replace("\n", "")


def flag(value: Any) -> bool:
    return str(value).upper() in ("1", "ON", "YES")


def named_values(rows: Iterable[Row]) -> dict[str, str]:
    """Convert the rows of SHOW VARIABLES or SHOW STATUS to a dictionary with lowercase names."""
    return {str(row["Variable_name"]).lower(): str(row["Value"]) for row in rows}
