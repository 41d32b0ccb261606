"""Maps MySQL and MariaDB errors to StoreErrors by error number, never by message text."""

from __future__ import annotations

import re
from typing import Any

from services.mysql.errors import CLEARTEXT_REFUSED
from services.store.errors import (
    StoreAccessError,
    StoreBusyError,
    StoreConflictError,
    StoreError,
    StoreFullError,
    StoreReadOnlyError,
    StoreRefusedError,
    StoreSchemaError,
    StoreTimeoutError,
    StoreUnavailableError,
)

_DEADLOCK = 1213
CONFLICTS = frozenset({_DEADLOCK, 1297, 3101})
"""Errors after which the whole transaction was rolled back and can be retried: a deadlock, a certification
failure (1213 on Galera, 3101 on Group Replication), or a temporary NDB error (1297)."""

LOST = frozenset({0, 1053, 1317, 1927, 2006, 2013, 2014, 2055, 3169, 4031})
"""The session was closed by a network error, shutdown, timeout or KILL. Its transaction is rolled back."""

READ_ONLY = frozenset({1290, 1792, 1836, 3100})
"""The server rejects writes. Error 3100 comes from a Group Replication member that is not online."""

NOT_READY = frozenset({1047, 3032, 3781, 3782, 3783, 3797})
"""The server is not an active cluster member: it has no quorum (Galera, 1047), was expelled and is in offline
mode (Group Replication, 3032), or is a new primary that has not caught up yet (3781 to 3783, 3797)."""

LOCK_WAIT = 1205
"""NDB also reports this at COMMIT, and when a data node is merely slow. It has then rolled back too."""

DONE_ALREADY = frozenset({1050, 1060, 1061, 1091})
"""DDL errors which mean that the table, column or index already exists or was already dropped."""

CONCURRENT_DDL = frozenset({1062, 1146, 1296, 1412, 1684})
"""Errors from concurrent store creation: another node won, or its table has not reached this SQL node."""

NO_SUCH_DATABASE = frozenset({1044, 1049})
"""Error 1044 is also returned when the database does not exist and the account has no privileges on it."""

_ACCESS = frozenset({1045, 1142, 1143, 1227, 1251, 1698, 1820, 3118, 3955})
_FULL = frozenset({1021, 1114})
_SCHEMA = frozenset({1054, 1146})
_TOO_LONG = frozenset({1153, 1406})
_UNREACHABLE = frozenset({2002, 2003, 2005})
_ERROR_DURING_COMMIT, _ENGINE_DEADLOCK = 1180, 149  # "Got error 149 … during COMMIT"
_COMMIT_UNKNOWN = frozenset({_ERROR_DURING_COMMIT})
_TLS_REQUIRED = 3159
_UNKNOWN_ENGINE = 1286

_TEXTS: dict[int, tuple[type[StoreError], str]] = {
    LOCK_WAIT: (StoreBusyError, "another process kept the store {path} locked for too long ({error})"),
    **dict.fromkeys(
        NOT_READY,
        (StoreUnavailableError, "the store {path} is currently not part of its cluster's majority ({error})"),
    ),
    _UNKNOWN_ENGINE: (
        StoreSchemaError,
        "the store {path} does not support the engine set in MySQLOrchestratorTableEngine ({error})",
    ),
    CLEARTEXT_REFUSED: (StoreAccessError, "cannot log in to the store {path}: {error}"),
    _TLS_REQUIRED: (
        StoreAccessError,
        "the store {path} requires TLS: set MySQLOrchestratorUseMutualTLS and the certificate and key files",
    ),
    **dict.fromkeys(
        CONFLICTS, (StoreConflictError, "another process wrote to the store {path} first ({error})")
    ),
    **dict.fromkeys(
        READ_ONLY,
        (StoreReadOnlyError, "the store {path} is read-only ({error}): make it writable, or use its master"),
    ),
    **dict.fromkeys(
        _ACCESS,
        (
            StoreAccessError,
            "the store {path} denied access ({error}): check MySQLOrchestratorUser, its password and grants",
        ),
    ),
    **dict.fromkeys(
        NO_SUCH_DATABASE,
        (
            StoreAccessError,
            (
                "the store {path} does not exist or is not accessible ({error}): create the database, and "
                "grant ALL PRIVILEGES on it (MySQLOrchestratorDatabase, MySQLOrchestratorUser)"
            ),
        ),
    ),
    **dict.fromkeys(
        _FULL, (StoreFullError, "the store {path} is out of space ({error}): free space on its disk")
    ),
    **dict.fromkeys(
        _SCHEMA,
        (StoreSchemaError, "the store {path} lacks a table or column ({error}): restart the node to add it"),
    ),
    **dict.fromkeys(_TOO_LONG, (StoreRefusedError, "a value is too long for the store {path} ({error})")),
    **dict.fromkeys(
        _UNREACHABLE,
        (
            StoreUnavailableError,
            (
                "the store {path} is unreachable ({error}): start it, or check MySQLOrchestratorHost and "
                "MySQLOrchestratorPort"
            ),
        ),
    ),
    **dict.fromkeys(LOST, (StoreUnavailableError, "the connection to the store {path} was lost ({error})")),
}
_DEFAULT_ERROR = (StoreUnavailableError, "the store {path} failed: {error}")


def error_number(error: BaseException | None) -> int:
    """Return the MySQL error number of a driver exception, or 0 if it is not a server error.

    If InnoDB rolls back a transaction in favour of another member's, a COMMIT that is already on its way
    fails with a storage engine error. That error is reported as a deadlock, which is its real cause.
    """
    number = _raw_number(error)
    if number == _ERROR_DURING_COMMIT:
        engine_code = re.search(r"\d+", _error_message(error))
        return _DEADLOCK if engine_code and int(engine_code[0]) == _ENGINE_DEADLOCK else number
    return number


def _raw_number(error: BaseException | None) -> int:
    number: Any = error.args[0] if error is not None and error.args else 0
    return number if isinstance(number, int) else 0


def _error_message(error: BaseException | None) -> str:
    arguments = error.args if error is not None else ()
    return str(arguments[1]) if len(arguments) > 1 else str(error or "")


def from_mysql(error: BaseException | None, path: str, *, committing: bool = False) -> StoreError:
    """Convert a driver exception from the store at ``path`` into a StoreError.

    ``committing`` means that COMMIT was sent, so the outcome is unknown if the connection was lost.
    """
    number = error_number(error)
    if committing and number in LOST | _COMMIT_UNKNOWN:
        return StoreTimeoutError(
            f"the connection to the store {path} was lost during a commit ({_format_error(error)}): the "
            "change may or may not have been written"
        )
    kind, text = _TEXTS.get(number, _DEFAULT_ERROR)
    return kind(text.format(path=path, error=_format_error(error)))


def _format_error(error: BaseException | None) -> str:
    """Format the server's message and error number. It may contain the user name, but never the password."""
    message, number = _error_message(error), _raw_number(error)
    return f"{message} [error {number}]" if number else message or "the connection is closed"
