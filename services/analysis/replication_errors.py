"""Puts the errors of replication threads into a few words."""

from __future__ import annotations

import re
from collections.abc import Mapping

from services.model.channel import Channel
from services.model.instance import Instance

_APPLIER_ERRORS = {
    1007: "the database already exists",
    1008: "the database does not exist",
    1032: "a row is missing",
    1050: "the table already exists",
    1051: "the table does not exist",
    1054: "a column is missing",
    1062: "duplicate key",
    1114: "the table or the disk is full",
    1146: "the table does not exist",
    1205: "lock wait timeout",
    1213: "deadlock",
    1396: "a user already exists, or does not exist",
    1451: "foreign key violation",
    1452: "foreign key violation",
    1594: "its relay log cannot be read",
    1677: "column type mismatch",
    1950: "out-of-order GTID",
    3100: "a replication hook failed",
    13146: "column type mismatch",
}
_RECEIVER_ERRORS = {
    1045: "access denied for the replication account",
    1130: "the host is not allowed to connect",
    1158: "network error",
    1236: "the source cannot send the binary logs that it needs",
    1593: "a fatal error",
    2002: "the source is unreachable",
    2003: "the source is unreachable",
    2005: "the name of the source does not resolve",
    2013: "the connection was lost",
    2026: "TLS connection error",
    2061: "the account needs TLS or the source's public key",
    13114: "the source cannot send the binary logs that it needs",
    13117: "a fatal error",
}
_EQUAL_IDS = re.compile(r"have equal \w+ server (id|UUID)s")
_DATA_ERRORS = frozenset(
    {1007, 1008, 1032, 1050, 1051, 1054, 1062, 1146, 1396, 1451, 1452, 1677, 1950, 13146}
)
_TABLE = re.compile(r"on table [`'\"]?(?:[^\s.;`'\"]+[`'\"]?\.)?[`'\"]?([^\s.;`'\"]+)")
_KEY_OF_TABLE = re.compile(r"for key '([^'.]+)\.[^']+'")
_ERROR_CODE = re.compile(r"(?:Error_code: (?:MY-)?|error )0*(\d{4,5})")


def applier_error(server: Instance | Channel) -> str:
    """Summarise the SQL thread's error, such as ``duplicate key in line_items``, or return ""."""
    return _summarize_error(server.last_sql_error, server.last_sql_errno, _APPLIER_ERRORS)


def receiver_error(server: Instance | Channel) -> str:
    if equal := _EQUAL_IDS.search(server.last_io_error):
        return f"source and replica have the same server_{equal[1].lower()}"
    return _summarize_error(server.last_io_error, server.last_io_errno, _RECEIVER_ERRORS)


def _summarize_error(text: str, number: int | None, known: Mapping[int, str]) -> str:
    if not text:
        return ""
    if not number:
        match = _ERROR_CODE.search(text)
        number = int(match[1]) if match else 0
    words = known.get(number, f"error {number}" if number else "an error")
    table = _TABLE.search(text) or _KEY_OF_TABLE.search(text)
    return f"{words} in {table[1]}" if table and number in (1032, 1054, 1062, 1451, 1452, 1677) else words


def means_different_data(channel: Instance | Channel) -> bool:
    """Return whether the SQL thread's error shows that the replica's data differs from its source's."""
    return channel.last_sql_errno in _DATA_ERRORS
