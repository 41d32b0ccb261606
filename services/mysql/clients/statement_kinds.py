"""Classifies process list statements, which may be truncated, as reads or writes."""

from __future__ import annotations

import re
from itertools import pairwise

STATEMENT_TAG = "/* orchestray term="
"""How each of orchestray's changing statements begins."""

_TOKEN = re.compile(
    r"""/\*M?!\d*                                   # an executable comment: its content counts
    | /\*.*?(?:\*/|\Z) | (?:--\s|\#)[^\n]*          # comments
    | '(?:[^'\\]|\\.?)*'? | "(?:[^"\\]|\\.?)*"?
    | [.@][\w$]+                                    # a qualified name or a variable is never a keyword
    | ([\w$]+ | `[^`]*`? | \()""",
    re.VERBOSE | re.DOTALL,
)
_DESCRIBING = frozenset({"SHOW", "EXPLAIN", "DESC", "DESCRIBE", "CHECKSUM", "HELP"})
_READING = frozenset({"SELECT", "WITH", "TABLE", "VALUES", "DO", "SET"})
_WRITING = frozenset({"UPDATE", "DELETE", "INSERT", "REPLACE", "ALTER", "CREATE", "DROP", "LOAD", "CALL"})
_FUNCTIONS = frozenset({"INSERT", "REPLACE"})
_MAX_CHARACTERS = 100_000
_REPLICATION = re.compile(
    r"\s*(?:SET\s+(?:GLOBAL\s+|@@global\.)gtid_slave_pos|CHANGE\s+MASTER|RESET\s+(?:SLAVE|REPLICA))\b",
    re.IGNORECASE,
)
_ACCOUNTS = re.compile(r"\s*(?:GRANT|REVOKE|(?:CREATE|ALTER|DROP)\s+USER|SET\s+PASSWORD)\b", re.IGNORECASE)


def changes_accounts(statement: str) -> bool:
    return bool(_ACCOUNTS.match(statement))


def changes_replication(statement: str) -> bool:
    """Return whether a MariaDB statement sets a replica's source or position."""
    return bool(_REPLICATION.match(statement))


def is_read(statement: str) -> bool:
    """Return whether a statement is certainly a read. ``SELECT … FOR UPDATE`` is not: it blocks read_only."""
    words = [word.upper() for word in _TOKEN.findall(statement[:_MAX_CHARACTERS]) if word]
    first = next((word for word in words if word != "("), "")
    if first not in _READING:
        return first in _DESCRIBING
    return not any(
        word in _WRITING and not (word in _FUNCTIONS and following == "(")
        for word, following in pairwise([*words, ""])
    )


def is_foreign_write(statement: str, *, waits_for_read_lock: bool) -> bool:
    """Return whether a session of orchestray's own user writes data for another program."""
    first = next((word.upper() for word in _TOKEN.findall(statement[:_MAX_CHARACTERS]) if word), "")
    is_write = first in _WRITING or first == "COMMIT" or waits_for_read_lock
    return is_write and not statement.startswith(STATEMENT_TAG)
