"""Saves round trips to a distant backend by sending writes with unused results along with the next statement.

The server runs the statements of a packet in order and stops at the first error. That error is raised by the
statement that sent the packet. `rows.execute_counted` marks the writes whose row count is needed.
"""

from __future__ import annotations

import contextlib
from typing import Any

import pymysql
from pymysql.constants import SERVER_STATUS

__all__ = ["Driver"]

_PENDING_CHARACTERS_MAX = 256 * 1024


class _Cursor(pymysql.cursors.Cursor):
    lastrowid = 0  # SQLAlchemy reads it after each INSERT, even a deferred one; the store never does

    def execute(self, query: Any, args: Any = None) -> int:
        driver = self.connection
        assert isinstance(driver, Driver)
        if not (driver.may_defer or driver.pending):
            return super().execute(query, args)
        text = self.mogrify(query, args) if isinstance(query, str) else query.decode(driver.encoding)
        driver.pending.append(text)
        if driver.may_defer and sum(map(len, driver.pending)) < _PENDING_CHARACTERS_MAX:
            return 0
        statements, driver.pending = driver.pending, []
        driver.unfinished = len(statements)
        super().execute(";".join(statements))
        for driver.unfinished in range(len(statements) - 1, 0, -1):
            self.nextset()
        driver.unfinished = 0
        return self.rowcount


class Driver(pymysql.connections.Connection):
    """A PyMySQL connection that queues statements in ``pending`` while ``may_defer`` is set.

    After an error, ``unfinished`` counts the failed statement and those that followed it.
    """

    def __init__(self, **options: Any) -> None:
        self.may_defer = False
        self.pending: list[str] = []
        self.unfinished = 0
        super().__init__(cursorclass=_Cursor, **options)

    def commit(self) -> None:
        """Commit the transaction, unless the last packet has already ended it."""
        assert not self.pending, "COMMIT must be sent as a statement, so that it flushes pending statements"
        if self.server_status & SERVER_STATUS.SERVER_STATUS_IN_TRANS:  # type: ignore[attr-defined]
            super().commit()

    def rollback(self) -> None:
        self.pending = []
        super().rollback()

    def close(self) -> None:
        """Close the connection. This is safe to call repeatedly, and on a broken connection."""
        if self.open:
            with contextlib.suppress(pymysql.err.Error, OSError):
                super().close()
