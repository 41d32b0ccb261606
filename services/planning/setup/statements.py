"""The statements of a setup plan. Decisions use their kinds, and their SQL is rendered last."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import Enum
from typing import NamedTuple


class Sql(Enum):
    """A kind of statement. The value is its template, and a call fills that in."""

    SET = "SET {} {} = {}"
    RESET_PERSISTED = "RESET PERSIST IF EXISTS {}"
    UNLOCK = "SET GLOBAL super_read_only = OFF"
    LOCK = "SET GLOBAL super_read_only = ON"
    STOP = "STOP {}"
    START = "START {}"
    STOP_RECEIVER = "STOP {} IO_THREAD"
    START_RECEIVER = "START {} IO_THREAD"
    CHANGE_SOURCE = "CHANGE {} TO {}"
    INSTALL_PLUGIN = "INSTALL PLUGIN {} SONAME '{}.so'"
    CREATE_USER = "CREATE USER IF NOT EXISTS {} PASSWORD EXPIRE NEVER"
    ALTER_USER = "ALTER USER {}"
    GRANT = "GRANT {}"
    REVOKE = "REVOKE {}"
    DROP = "DROP {} IF EXISTS {}"

    def __call__(self, *arguments: str) -> Statement:
        return Statement(self, arguments)


_INVERSES = {Sql.STOP: Sql.START, Sql.STOP_RECEIVER: Sql.START_RECEIVER, Sql.UNLOCK: Sql.LOCK}
STARTS = (Sql.START, Sql.START_RECEIVER)


class Statement(NamedTuple):
    kind: Sql
    arguments: tuple[str, ...]

    def __str__(self) -> str:
        return self.kind.value.format(*self.arguments)


def inverses(statements: Sequence[Statement]) -> list[Statement]:
    """Return the statements that end what these suspend, in the order in which to run them."""
    return [_INVERSES[kind](*arguments) for kind, arguments in reversed(statements) if kind in _INVERSES]


def still_owed(owed: Iterable[Statement], done: Iterable[Statement]) -> list[Statement]:
    """Return the inverses that remain to be run. Starting both threads also starts the IO thread."""
    kinds = {statement.kind for statement in done}
    kinds |= {Sql.START_RECEIVER} if Sql.START in kinds else set()
    return [statement for statement in owed if statement.kind not in kinds]
