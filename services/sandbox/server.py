"""Starts, stops, kills, pauses and queries one MySQL or MariaDB server on the loopback interface.

The server's directory contains ``my.cnf``, ``data/``, ``mysql.sock`` and ``error.log``. ``my.cnf`` is written
from ``options`` at each start, so to change a setting, change the option and restart. The ``root`` account
has no password and can log in only through the socket, which only the current user can access.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pymysql
from pymysql.connections import Connection
from pymysql.cursors import DictCursor

from services.host.ports import LOOPBACK, free_port, is_free
from services.host.processes import Process
from services.model.keys import InstanceKey
from services.mysql.protocol.session_state import SessionDriver
from services.sandbox.binaries import Mysqld
from services.sandbox.errors import ServerFailedError
from services.sandbox.flavours import Flavour
from services.sandbox.processes import Child
from services.sandbox.template import copy_template

LONGEST_FOLDER = 95
"""The maximum directory path length in bytes: a socket path is limited to 107, including ``/mysql.sock``."""

OPTIONS_FILE = "my.cnf"
PROCESS_FILE = "process"
"""The file in the server's directory that identifies its process, so that another program can kill it."""

START_SECONDS = 60.0
STOP_SECONDS = 30.0
QUERY_SECONDS = 20.0
_CONNECT_SECONDS = 5
_PORT_TRIES = 5
_LOG_LINES = 40

Rows = list[dict[str, Any]]
Options = Mapping[str, str | None]
"""Options for ``my.cnf``. None writes the option without a value."""


def launch(mysqld: Mysqld, folder: Path, *, die_with_parent: bool) -> Child:
    """Start the server in ``folder`` without waiting for it to accept connections."""
    for leftover in ("mysql.sock", "mysql.sock.lock"):
        (folder / leftover).unlink(missing_ok=True)  # the pid in a stale lock file may have been reused
    child = mysqld.spawn(
        [f"--defaults-file={folder / OPTIONS_FILE}"],
        log=folder / "error.log",
        directory=folder,
        die_with_parent=die_with_parent,
    )
    Process.of(child.pid).write(folder / PROCESS_FILE)  # the pid exists until it is reaped, even after exit
    return child


def disown(child: Child | None) -> None:
    if isinstance(child, subprocess.Popen):
        child.returncode = 0  # Popen warns about a child that was not waited for


class MySQLServer:
    """One database server. The constructor creates its data directory, and ``start`` starts its process.

    Every call blocks and has a timeout. Failures raise ServerFailedError with the end of the error log.
    Only processes that this object started are signalled.
    """

    host = LOOPBACK

    def __init__(
        self, mysqld: Mysqld, folder: Path, options: Options | None = None, *, die_with_parent: bool
    ) -> None:
        if len(os.fsencode(folder)) > LONGEST_FOLDER:
            raise ServerFailedError(
                f"{folder} is too long for a socket path (at most {LONGEST_FOLDER} bytes); shorten TMPDIR"
            )
        self.folder = folder
        self.data_directory = folder / "data"
        self.socket_path = folder / "mysql.sock"
        self.configuration_file = folder / OPTIONS_FILE
        self.error_log = folder / "error.log"
        self.general_log_file = folder / "general.log"
        self.port = free_port()
        self.options: dict[str, str | None] = dict(options or {})
        self.process: Process | None = None
        self._mysqld = mysqld
        self._child: Child | None = None
        self._die_with_parent = die_with_parent
        self._started_once = False
        folder.mkdir(mode=0o700, parents=True)
        copy_template(mysqld, self.data_directory)

    def __repr__(self) -> str:
        return f"MySQLServer({self.key})"

    @property
    def key(self) -> InstanceKey:
        """The address at which orchestray and the other servers reach this server."""
        return InstanceKey(self.host, self.port)

    @property
    def name(self) -> str:
        return self.folder.name

    @property
    def pid(self) -> int:
        """The pid of the server. Raises ServerFailedError if the server is not running."""
        return self._require_process().pid

    @property
    def is_running(self) -> bool:
        """Whether the server process is alive, even if it is paused."""
        return self.process is not None and self.process.is_alive

    # ---- process control

    def start(self, timeout_seconds: float = START_SECONDS) -> None:
        """Start the server and wait until it is reachable. The first start changes port if that is taken."""
        if self.is_running:
            raise ServerFailedError(f"{self.key} is already running")
        self._wait_for_exit(timeout_seconds)  # reap a process that was killed externally
        tries = 1 if self._started_once else _PORT_TRIES
        for remaining in reversed(range(tries)):
            try:
                self._start(timeout_seconds)
            except ServerFailedError:
                if remaining == 0 or is_free(self.port):
                    raise
                self.port = free_port()
            else:
                self._started_once = True
                return

    def stop(self, timeout_seconds: float = STOP_SECONDS) -> None:
        """Shut down the server if it is running, and kill it if the shutdown times out."""
        if (
            self._signal(signal.SIGCONT)
            and self._signal(signal.SIGTERM)
            and self._wait_for_exit(timeout_seconds)
        ):
            return
        self.kill()

    def signal_kill(self) -> None:
        """Send SIGKILL without waiting for the process to exit."""
        self._signal(signal.SIGKILL)

    def kill(self, timeout_seconds: float = STOP_SECONDS) -> None:
        """Send SIGKILL if the server is running, and wait for the process to exit."""
        self.signal_kill()
        if not self._wait_for_exit(timeout_seconds):
            raise ServerFailedError(f"{self.key} ({self.process}) is alive {timeout_seconds} s after SIGKILL")

    def pause(self) -> None:
        """Send SIGSTOP and wait for it to take effect. Connections stay open, but get no response."""
        process = self._require_process()
        self._signal(signal.SIGSTOP)
        if not process.wait_paused(STOP_SECONDS):
            raise ServerFailedError(f"{self.key} (pid {process.pid}) did not pause after SIGSTOP")

    def resume(self) -> None:
        self._require_process()
        self._signal(signal.SIGCONT)

    def restart(self, timeout_seconds: float = START_SECONDS) -> None:
        """Restart the server with the same data and port, and the current ``options``."""
        self.stop()
        self.start(timeout_seconds)

    def use(self, mysqld: Mysqld) -> None:
        """Switch to another server binary at the next start, which upgrades the data directory."""
        self._mysqld = mysqld

    @property
    def flavour(self) -> Flavour:
        return self._mysqld.flavour

    def write_configuration(self) -> None:
        """Write ``my.cnf`` from ``options``; a running server reads it at its next start."""
        self.configuration_file.write_text(self._render_configuration())
        self.configuration_file.chmod(0o600)

    def abandon(self) -> None:
        """Let the server keep running after this process exits, without a ResourceWarning."""
        disown(self._child)

    # ---- queries

    @contextmanager
    def root(self, timeout_seconds: float = QUERY_SECONDS) -> Iterator[Connection[DictCursor]]:
        """Open a root connection through the socket. The timeout applies to each response."""
        connection: Any = SessionDriver(
            user="root",
            cursorclass=DictCursor,
            read_timeout=timeout_seconds,
            write_timeout=timeout_seconds,
            ssl_disabled=True,  # TLS would add 40 ms
            defer_connect=True,
        )
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as stream:  # PyMySQL's would leak if refused
            stream.settimeout(_CONNECT_SECONDS)
            stream.connect(str(self.socket_path))
            connection.connect(stream)
            try:
                yield connection
            finally:
                connection.close()

    def query(self, sql: str, arguments: Any = None, *, timeout_seconds: float = QUERY_SECONDS) -> Rows:
        """Run one statement as root and return its rows. PyMySQL errors are passed on."""
        with self.root(timeout_seconds) as connection, connection.cursor() as cursor:
            cursor.execute(sql, arguments)
            return list(cursor.fetchall())

    def execute(self, *statements: str, timeout_seconds: float = QUERY_SECONDS) -> None:
        """Run statements one after another in one session, as root."""
        with self.root(timeout_seconds) as connection, connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)

    def variable(self, name: str) -> str:
        """Return a global variable as a string, such as ``"0"`` for ``read_only``."""
        rows = self.query(f"SELECT @@GLOBAL.{name} AS value")
        return str(rows[0]["value"]) if rows else ""

    def status(self, name: str) -> str:
        """Return a global status variable as a string, or "" if it does not exist."""
        rows = self.query("SHOW GLOBAL STATUS WHERE Variable_name = %s", (name,))
        return str(rows[0]["Value"]) if rows else ""

    def log_tail(self, lines: int = _LOG_LINES) -> str:
        try:
            text = self.error_log.read_text(errors="replace")
        except FileNotFoundError:
            return "(no error log)"
        return "\n".join(text.splitlines()[-lines:])

    # ---- internals

    def _start(self, timeout_seconds: float) -> None:
        self.write_configuration()
        self._child = launch(self._mysqld, self.folder, die_with_parent=self._die_with_parent)
        self.process = Process.of(self._child.pid)
        deadline = time.monotonic() + timeout_seconds
        while not self._is_reachable():
            code = self._child.poll()
            if code is not None:
                raise ServerFailedError(f"{self.key} exited with code {code} at startup:\n{self.log_tail()}")
            if time.monotonic() > deadline:
                self.kill()
                raise ServerFailedError(f"{self.key} is not up after {timeout_seconds} s:\n{self.log_tail()}")
            time.sleep(0.02)

    def _is_reachable(self) -> bool:
        try:
            self.query("SELECT 1", timeout_seconds=_CONNECT_SECONDS)
        except pymysql.MySQLError, OSError:
            return False
        return True

    def _render_configuration(self) -> str:
        settings: dict[str, str | None] = {
            **self._mysqld.settings,
            **({"user": "root"} if os.geteuid() == 0 else {}),
            "datadir": str(self.data_directory),
            "tmpdir": str(self.folder),  # not shared: at startup, a server deletes all temporary tables in it
            "socket": str(self.socket_path),
            "pid-file": str(self.folder / "mysqld.pid"),
            "general-log-file": str(self.general_log_file),
            "bind-address": self.host,
            "port": str(self.port),
            "report-host": self.host,
            "report-port": str(self.port),
            "server-id": str(self.port),
            **self._mysqld.flavour.settings,
            **self.options,
        }
        lines = (name if value is None else f'{name} = "{value}"' for name, value in settings.items())
        return "\n".join(["[mysqld]", *lines, ""])

    def _require_process(self) -> Process:
        if self.process is None or not self.process.is_alive:
            raise ServerFailedError(f"{self.key} is not running:\n{self.log_tail()}")
        return self.process

    def _signal(self, number: signal.Signals) -> bool:
        return self.process is not None and self.process.signal(number)

    def _wait_for_exit(self, timeout_seconds: float) -> bool:
        if self._child is None:
            return True
        try:
            self._child.wait(timeout_seconds)
        except subprocess.TimeoutExpired:
            return False
        return True
