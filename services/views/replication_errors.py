"""Errors of replication in a few words; the server's own text is shown beside them."""

from __future__ import annotations

import re

from services.model.channel import Channel
from services.model.instance import Instance

__all__ = ["applier_error", "receiver_error"]

_APPLIER = {
    1007: "the database already exists",
    1008: "the database does not exist",
    1032: "a row is missing",
    1050: "the table already exists",
    1051: "the table does not exist",
    1054: "a column is missing",
    1062: "duplicate key",
    1146: "the table does not exist",
    1205: "it waited too long for a lock",
    1213: "a deadlock",
    1236: "its source has purged the binary logs that it needs",
    1396: "a user already exists, or does not exist",
    1451: "a foreign key forbids it",
    1452: "a foreign key forbids it",
    1594: "its relay log cannot be read",
    1677: "a column has another type",
    1950: "the order of GTIDs is wrong",
    3100: "a hook of replication failed",
}
_RECEIVER = {
    1045: "the account is refused",
    1130: "the host is not allowed to connect",
    1158: "the network failed",
    1236: "the source has purged the binary logs that it needs",
    1593: "both have the same server id",
    2002: "the source is unreachable",
    2003: "the source is unreachable",
    2005: "the name of the source does not resolve",
    2013: "the connection was lost",
    2026: "TLS fails",
    2061: "the account needs TLS or the source's public key",
    13114: "the source has purged the binary logs that it needs",
}
_TABLE = re.compile(r"on table [`'\"]?(?:[^\s.;`'\"]+[`'\"]?\.)?[`'\"]?([^\s.;`'\"]+)")
_KEY_OF_TABLE = re.compile(r"for key '([^'.]+)\.[^']+'")
_ERROR_CODE = re.compile(r"(?:Error_code: (?:MY-)?|error )0*(\d{4,5})")
_OTHER = "an error"


def applier_error(server: Instance | Channel) -> str:
    """``duplicate key in line_items``; empty if there is no error."""
    return _in_words(server.last_sql_error, server.last_sql_errno, _APPLIER)


def receiver_error(server: Instance | Channel) -> str:
    return _in_words(server.last_io_error, server.last_io_errno, _RECEIVER)


def _in_words(text: str, number: int | None, known: dict[int, str]) -> str:
    if not text:
        return ""
    if not number:
        found = _ERROR_CODE.search(text)
        number = int(found[1]) if found else 0
    words = known.get(number, f"error {number}" if number else _OTHER)
    table = _TABLE.search(text) or _KEY_OF_TABLE.search(text)
    return f"{words} in {table[1]}" if table and number in (1032, 1054, 1062, 1451, 1452, 1677) else words
