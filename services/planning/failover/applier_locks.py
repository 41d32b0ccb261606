"""Decides which client is proved to hold the lock that an SQL thread waits for."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

_WRITES = ("SHARED_WRITE", "SHARED_WRITE_LOW_PRIO")
_CONFLICTS = {
    "INTENTION_EXCLUSIVE": ("SHARED",),
    "SHARED_READ_ONLY": _WRITES,
    "SHARED_UPGRADABLE": ("SHARED_UPGRADABLE",),
    "SHARED_NO_WRITE": (*_WRITES, "SHARED_UPGRADABLE", "SHARED_NO_WRITE"),
    "SHARED_NO_READ_WRITE": (
        *_WRITES, "SHARED_READ", "SHARED_READ_ONLY", "SHARED_UPGRADABLE", "SHARED_NO_WRITE",
        "SHARED_NO_READ_WRITE",
    ),
}  # fmt: skip
"""The server's matrix for metadata locks, without EXCLUSIVE. It is symmetric, so each pair is listed once."""
_MARIADB_BACKUP = re.compile(r"BACKUP_(FTWRL|START|FLUSH|WAIT|BLOCK)")

_NAME = r"`?([\w$-]+)`?"
_TABLE = re.compile(rf"(?:{_NAME}\.)?{_NAME}")
_COMMENT = re.compile(r"/\*.*?\*/", re.DOTALL)
_ALTERING = re.compile(
    r"\s*(?:ALTER\s+(?:ONLINE\s+|IGNORE\s+)*TABLE(?:\s+IF\s+EXISTS)?|(?:CREATE|DROP)\s[^(]*?\bINDEX\s.*?\sON)"
    r"\s+([\w$`.-]+)",
    re.IGNORECASE | re.DOTALL,
)
_REPLACING = re.compile(
    r"\s*(?:(?:DROP|RENAME|OPTIMIZE)\s+TABLES?(?:\s+IF\s+EXISTS)?|TRUNCATE(?:\s+TABLE)?)\s+(.+)",
    re.IGNORECASE | re.DOTALL,
)
_MAX_TABLES = 8


def locks_conflict(wanted: str, held: str) -> bool:
    """Return whether one metadata lock excludes another on the same object. Both are a ``LOCK_TYPE``."""
    is_listed = held in _CONFLICTS.get(wanted, ()) or wanted in _CONFLICTS.get(held, ())
    return is_listed or "EXCLUSIVE" in (wanted, held) or bool(_MARIADB_BACKUP.match(held))


def is_backup_lock(object_type: str, lock_type: str) -> bool:
    """Return whether a metadata lock is a backup lock or a global read lock."""
    is_global = object_type in ("GLOBAL", "COMMIT") or object_type.startswith("BACKUP")
    return is_global and (lock_type == "SHARED" or bool(_MARIADB_BACKUP.match(lock_type)))


def changed_tables(statement: str, schema: str) -> list[tuple[str, str]]:
    """Return the tables that a DDL statement locks exclusively, or none if that is unclear.

    The names have only letters, digits and ``_$-``, so they need no escaping.
    """
    statement = _COMMENT.sub(" ", statement)
    found = _ALTERING.match(statement) or _REPLACING.match(statement)
    words = [word for word in found[1].replace(",", " ").split() if word.upper() != "TO"] if found else []
    names = [_TABLE.fullmatch(word if "." in word else f"{schema}.{word}") for word in words]
    tables = [(name[1], name[2]) for name in names if name is not None]
    return tables if len(tables) == len(names) <= _MAX_TABLES else []


@dataclass(frozen=True, slots=True)
class Client:
    id: int
    active_seconds: int | None
    """The age of its InnoDB transaction or running statement, or None if it has neither."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LockClues:
    """What MariaDB shows without the Performance Schema, while an SQL thread waits for a table's lock."""

    waited: float
    statement: str
    """The statement of the SQL thread."""
    clients: Sequence[Client]
    changes_innodb_tables: bool
    """Whether the statement is DDL on InnoDB tables. A transaction on other tables is invisible."""
    has_table_locks: bool
    """Whether an idle client may hold a table by LOCK TABLES or HANDLER."""
    has_flushed: bool
    """Whether any FLUSH statement has run since the server started."""


def holder_by_elimination(clues: LockClues) -> int | None:
    """Return the only client that can hold the lock, unless it may hold a global read lock too."""
    # Under a global read lock, an ALTER would wait for that lock first. Other statements need not.
    if clues.has_flushed and not _ALTERING.match(_COMMENT.sub(" ", clues.statement)):
        return None
    suspects = clues.clients
    if len(suspects) > 1:
        if clues.has_table_locks or not clues.changes_innodb_tables:
            return None
        suspects = [  # the ages are in whole seconds
            client
            for client in suspects
            if client.active_seconds is not None and client.active_seconds + 1 >= clues.waited
        ]
    return suspects[0].id if len(suspects) == 1 else None
