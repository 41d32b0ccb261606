"""Makes MariaDB 11.8 refuse what version 12 refuses, for orchestray's sessions in this process.

``read_only = NO_LOCK_NO_ADMIN`` becomes ``read_only = 1`` and a mark in an unused variable. While the mark
is set, a session gives up the role that holds READ_ONLY ADMIN, so the server itself refuses its writes.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

import pytest

from services.mysql import dialect
from services.mysql.session import FencedSession
from services.sandbox.server import MySQLServer

_MARK = "slave_transaction_retry_interval"
_IS_HIGHEST = f"@@global.read_only AND @@global.{_MARK} = 1"
_LEVELS = {
    "SET GLOBAL read_only = NO_LOCK_NO_ADMIN": f"SET GLOBAL read_only = 1, GLOBAL {_MARK} = 1",
    "SET GLOBAL read_only = ON": f"SET GLOBAL read_only = 1, GLOBAL {_MARK} = 0",
}
_BIND = f"EXECUTE IMMEDIATE IF({_IS_HIGHEST}, 'SET ROLE NONE', 'SET ROLE unbound')"
_REFUSE_WITH_READERS = (
    "BEGIN NOT ATOMIC IF (SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS "
    "WHERE VARIABLE_NAME = 'Slaves_connected') > 0 THEN SIGNAL SQLSTATE 'HY000' "
    "SET MYSQL_ERRNO = 4243, MESSAGE_TEXT = 'the binlog is in use'; END IF; END"
)


def imitate_mariadb_12(monkeypatch: pytest.MonkeyPatch) -> None:
    real = dialect.dialect_for("12.3.1-MariaDB")
    variables = {**real.variables, "read_only": "@@global.read_only", "super_read_only": _IS_HIGHEST}
    monkeypatch.setattr(dialect, "DIALECTS", (replace(real, since=(11, 8), variables=variables),))
    guarded = FencedSession._with_guards

    def translated(*arguments) -> list[str]:
        return [part for text in guarded(*arguments) for part in _translate(text)]

    monkeypatch.setattr(FencedSession, "_with_guards", translated)


def _translate(text: str) -> Iterator[str]:
    for level, imitation in _LEVELS.items():
        text = text.replace(level, imitation)
    for statement in re.split(r"; (?=SET GLOBAL)", text.replace("'OFF', @@", "0, @@")):
        if "RESET MASTER" in statement or "SET GLOBAL gtid_binlog_state" in statement:
            yield _REFUSE_WITH_READERS
        yield from ("SET ROLE unbound" if "SET GLOBAL read_only" in statement else _BIND, statement)


def bind_account(server: MySQLServer, user: str) -> None:
    server.execute(
        "SET sql_log_bin = 0",
        "CREATE ROLE unbound",
        "GRANT READ_ONLY ADMIN ON *.* TO unbound",
        f"REVOKE READ_ONLY ADMIN ON *.* FROM {user}",
        f"GRANT unbound TO {user}",
        f"SET DEFAULT ROLE unbound FOR {user}",
    )


def set_highest_level(server: MySQLServer) -> None:
    server.execute(_LEVELS["SET GLOBAL read_only = NO_LOCK_NO_ADMIN"])


def read_only_level(server: MySQLServer) -> str:
    (row,) = server.query(f"SELECT @@global.read_only + ({_IS_HIGHEST}) AS level")
    return ("OFF", "ON", "NO_LOCK_NO_ADMIN")[row["level"]]
