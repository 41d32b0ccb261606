"""Opens and configures sessions on a MySQL or MariaDB backend, in addition to ``session_state``.

- ``wait_timeout`` limits how long locks are held. A process that is paused or disconnected during a write
  keeps its locks until the server closes its session.
- The isolation level is REPEATABLE READ, because weaker levels cannot write with ``binlog_format=STATEMENT``.
  NDB supports only READ COMMITTED.
- A strict ``sql_mode`` prevents truncation. No statement uses the server's time zone or clock.
- Aborting a session from another thread shuts down its socket, so that its own thread returns at once.
"""

from __future__ import annotations

import contextlib
import math
import socket
import time
from typing import Any

import pymysql
from pymysql.constants import CLIENT, SERVER_STATUS

from services.mysql.login import TlsFiles, tls_context
from services.mysql.protocol.session_state import SessionDriver
from services.store.backend import MySQLBackend
from services.store.backend_server import BackendServer, identify_server
from services.store.errors import StoreError

LOCK_WAIT_SECONDS = 2
"""How long a write waits for another process's write."""
WRITER_IDLE_SECONDS = 3
READER_IDLE_SECONDS = 60
_IDLE_MARGIN_SECONDS = 1.0
"""A session is not reused once it is this close to its idle timeout."""
_SETTINGS = (
    "SET SESSION sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', "
    "default_storage_engine = {engine}, innodb_lock_wait_timeout = {lock_wait}, "
    "lock_wait_timeout = {lock_wait}, wait_timeout = {idle}, foreign_key_checks = 1, unique_checks = 1",
    "SET SESSION TRANSACTION ISOLATION LEVEL {isolation}",
)
_IDS_IN_ORDER = "SET SESSION ndb_autoincrement_prefetch_sz = 1"
"""Without this setting, each SQL node allocates ids from its own range, but journals are read in id order."""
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


class Driver(SessionDriver):
    """A PyMySQL connection that queues statements in ``pending`` while ``may_defer`` is set.

    After an error, ``unfinished`` counts the failed statement and those that followed it.

    To save round trips, writes with unused results are sent along with the next statement. The server stops
    at the first error, which the statement that sent the packet raises. `rows.execute_counted` marks the
    writes whose row count is needed.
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


class Session:
    """A backend session. Raises MySQLError, OSError for unusable TLS files, or errors of `identify_server`.

    ``round_trip_seconds`` is measured with statements, so that it includes the latency behind a proxy.
    """

    server: BackendServer

    def __init__(self, backend: MySQLBackend, *, idle_seconds: int, database: str | None) -> None:
        self.used_at = self._began = time.monotonic()
        self._backend = backend
        self._idle_seconds = idle_seconds
        self._aborted = False
        self.round_trip_seconds = math.inf
        files = backend.tls or (TlsFiles(verify=False) if backend.prefers_tls else None)
        tls: dict[str, Any] = {"ssl": tls_context(files)} if files else {"ssl_disabled": True}
        self.driver: Any = Driver(
            host=backend.host,
            port=backend.port,
            user=backend.user,
            password=backend.password.reveal(),
            allows_cleartext=backend.allows_cleartext,
            is_tls_optional=backend.tls is None,
            database=database,
            autocommit=False,
            # With FOUND_ROWS, an UPDATE reports the matched rows, as in SQLite.
            client_flag=CLIENT.FOUND_ROWS,
            connect_timeout=max(1, backend.connect_timeout_seconds),
            read_timeout=backend.connect_timeout_seconds,  # a hung server accepts but sends no handshake
            write_timeout=backend.read_timeout_seconds,
            program_name="orchestray",
            defer_connect=True,
            **tls,
        )

    def connect(self, lock_wait_seconds: int = LOCK_WAIT_SECONDS) -> None:
        backend = self._backend
        try:
            self._log_in()
            if self._aborted:  # aborted before there was a socket to shut down
                self.driver._sock.shutdown(socket.SHUT_RDWR)
            self.driver._read_timeout = self._backend.read_timeout_seconds
            with self.driver.cursor() as cursor:
                for setting in (*_SETTINGS, *([_IDS_IN_ORDER] if backend.engine == "NDB" else [])):
                    began = time.monotonic()
                    cursor.execute(
                        setting.format(
                            lock_wait=lock_wait_seconds,
                            idle=self._idle_seconds,
                            engine=backend.engine,
                            isolation=backend.isolation,
                        )
                    )
                    self.round_trip_seconds = min(self.round_trip_seconds, time.monotonic() - began)
                self.server = identify_server(cursor, backend.name)
        except BaseException:
            self.driver._force_close()
            raise

    def _log_in(self) -> None:
        """A node without its store performs no failover, so TLS that is only preferred may fail."""
        try:
            self.driver.connect()
        except pymysql.err.OperationalError:
            if self._aborted or self._backend.tls or not self.driver.has_unfinished_handshake:
                raise
            self.driver.ssl = False
            self.driver.connect()

    @property
    def is_stale(self) -> bool:
        """Return whether the session is near or past its idle timeout, or has exceeded its lifetime."""
        now, lifetime = time.monotonic(), self._backend.lifetime_seconds
        idle_for = now - self.used_at
        return idle_for > self._idle_seconds - _IDLE_MARGIN_SECONDS or 0 < lifetime < now - self._began

    def abort(self) -> None:
        """Make a statement that is running in another thread fail at once. The session cannot be reused."""
        self._aborted = True
        raw = self.driver._sock
        if raw is not None:
            with contextlib.suppress(OSError):
                raw.shutdown(socket.SHUT_RDWR)


def server_of(backend: MySQLBackend) -> BackendServer | None:
    """Identify the backend's server without selecting a database. Blocks, and returns None on failure."""
    try:
        session = Session(backend, idle_seconds=READER_IDLE_SECONDS, database=None)
        session.connect()
    except pymysql.err.MySQLError, OSError, StoreError:
        return None
    session.driver.close()
    return session.server
