"""Helpers to start real servers, read their general logs, and wait for conditions."""

from __future__ import annotations

import asyncio
import inspect
import math
import os
import re
import secrets
import shutil
import tempfile
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

import pymysql
from pymysql.cursors import DictCursor

from services.sandbox.accounts import Account
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer, Options
from services.sandbox.template import copy_template
from services.sandbox.topology import MySQLTopology, TopologySpec, new_folder

__all__ = [
    "LoggedStatement",
    "Stage",
    "StandaloneServer",
    "connect",
    "general_log",
    "remove_folders_of_killed_runs",
    "server_directory",
    "short_directory",
    "start_general_log",
    "wait_until",
    "wait_until_async",
]

T = TypeVar("T")
_PAUSE_SECONDS = 0.02
_MEMORY = Path("/dev/shm")
_MEMORY_NEEDED = 6 * 2**30
_FOLDER_PREFIX = "orc-"


def _pause(began: float) -> float:
    """Return the next pause. Longer waits poll less often, to leave CPU for the awaited processes."""
    return min(max(_PAUSE_SECONDS, (time.monotonic() - began) / 10), 5 * _PAUSE_SECONDS)


def wait_until(
    condition: Callable[[], T | None], timeout_seconds: float = 10, describe: str | Callable[[], object] = ""
) -> T:
    """Call ``condition`` until it returns a true value, and return that value. Fail after the timeout.

    ``describe`` is the failure message, or a function that returns it.
    """
    deadline = time.monotonic() + timeout_seconds
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > deadline:
            raise AssertionError(_failure(condition, timeout_seconds, describe, value))
        time.sleep(_pause(deadline - timeout_seconds))


async def wait_until_async(
    condition: Callable[[], T | Awaitable[T | None] | None],
    timeout_seconds: float = 10,
    describe: str | Callable[[], object] = "",
) -> T:
    """Like ``wait_until``, but let the event loop run. ``condition`` may be a coroutine function."""
    deadline = time.monotonic() + timeout_seconds
    while True:
        given = condition()
        value = await asyncio.wait_for(given, timeout_seconds) if inspect.isawaitable(given) else given
        if value:
            return value
        if time.monotonic() > deadline:
            raise AssertionError(_failure(condition, timeout_seconds, describe, value))
        await asyncio.sleep(_pause(deadline - timeout_seconds))


def _failure(condition: object, timeout_seconds: float, describe: object, value: object) -> str:
    text = describe() if callable(describe) else describe
    name = getattr(condition, "__qualname__", condition)
    return f"not within {timeout_seconds} s: {text or name}; last value: {value!r}"


def short_directory() -> Path:
    """Create a private folder with a path short enough for Unix sockets, which pytest's are not.

    Its name contains our pid, so that a later run can remove the folders of runs that were killed.
    """
    return new_folder(f"{_FOLDER_PREFIX}{os.getpid()}-")


def server_directory() -> Path:
    """Like ``short_directory``, but in memory if there is room: servers start and commit faster there."""
    if not os.access(_MEMORY, os.W_OK) or shutil.disk_usage(_MEMORY).free < _MEMORY_NEEDED:
        return short_directory()
    return Path(tempfile.mkdtemp(prefix=f"{_FOLDER_PREFIX}{os.getpid()}-", dir=_MEMORY))


def remove_folders_of_killed_runs() -> None:
    """Remove the folders of test processes that no longer exist. Their servers died with them."""
    pattern = f"{_FOLDER_PREFIX}*-*"
    for folder in (*Path(tempfile.gettempdir()).glob(pattern), *_MEMORY.glob(pattern)):
        pid = folder.name.removeprefix(_FOLDER_PREFIX).partition("-")[0]
        if pid.isdigit() and not Path(f"/proc/{pid}").exists():
            shutil.rmtree(folder, ignore_errors=True)


class Stage:
    """Starts the servers of a test, stops them afterwards, and provides their error logs for a failure."""

    def __init__(self, mysqld: Mysqld) -> None:
        self._mysqld = mysqld
        self._logs: list[Callable[[], str]] = []
        self._cleanups = ExitStack()

    def topology(self, spec: TopologySpec) -> MySQLTopology:
        topology = MySQLTopology(self._mysqld, server_directory(), spec, die_with_parent=True)
        self._logs.append(topology.error_logs)
        self._cleanups.callback(topology.stop)
        return topology.start()

    def server(self, options: Options | None = None) -> StandaloneServer:
        folder = server_directory()
        self._cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
        server = StandaloneServer(self._mysqld, folder / "server", options)
        self._logs.append(lambda: f"--- {server.key}\n{server.log_tail()}")
        self._cleanups.callback(server.destroy)
        return server.set_up()

    def error_logs(self) -> str:
        return "\n".join(log() for log in self._logs)

    def clear(self) -> None:
        """Stop all servers, even if stopping one of them fails."""
        self._cleanups.close()


def connect(
    server: MySQLServer, account: Account, *, timeout_seconds: float = 10
) -> pymysql.connections.Connection[DictCursor]:
    """Open a TCP connection with autocommit. The caller must close it, for example by using ``with``."""
    return pymysql.connect(
        host=server.host,
        port=server.port,
        user=account.user,
        password=account.password,
        autocommit=True,
        ssl_disabled=True,  # takes 40 ms otherwise
        cursorclass=DictCursor,
        connect_timeout=math.ceil(timeout_seconds),
        read_timeout=timeout_seconds,
        write_timeout=timeout_seconds,
    )


class StandaloneServer(MySQLServer):
    """A single server with a ``tester`` account that has all privileges over TCP, from any address."""

    user = "tester"

    def __init__(self, mysqld: Mysqld, folder: Path, options: Options | None = None) -> None:
        super().__init__(mysqld, folder, options, die_with_parent=True)
        self.password = secrets.token_urlsafe(12)

    @property
    def account(self) -> Account:
        return Account(self.user, self.password)

    def set_up(self) -> StandaloneServer:
        """Start the server for the first time, and create the ``tester`` account."""
        self.start()
        self.execute(
            "SET SESSION sql_log_bin = 0",
            f"CREATE USER '{self.user}'@'%' IDENTIFIED BY '{self.password}'",
            f"GRANT ALL PRIVILEGES ON *.* TO '{self.user}'@'%' WITH GRANT OPTION",
        )
        return self

    def empty(self) -> None:
        """Kill the server and reset its data directory. Call ``set_up`` next."""
        self.kill()
        shutil.rmtree(self.data_directory)
        copy_template(self._mysqld, self.data_directory)

    def destroy(self) -> None:
        """Kill the server and remove its folder."""
        self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)


@dataclass(frozen=True, slots=True)
class LoggedStatement:
    """An entry of a general log. ``time`` is in UTC on MySQL, and in whole seconds on MariaDB."""

    time: str
    connection_id: int
    command: str  # Connect, Query, Quit, ...
    text: str


_ENTRY = re.compile(
    r"^(\d{4}-\d\d-\d\dT[\d:.]+Z|\d{6} [ \d]\d:\d\d:\d\d|\t)\t\s*(\d+) (\w[\w ]*?)(?:\t(.*))?$"
)
"""Matches a general log entry. MariaDB omits the time if it equals that of the previous entry."""


def start_general_log(server: MySQLServer) -> None:
    """Make the server log every statement to a file from now on, and discard earlier entries."""
    server.execute("SET GLOBAL log_output = 'FILE'", "SET GLOBAL general_log = OFF")
    with suppress(FileNotFoundError):
        server.general_log_file.unlink()
    server.execute("SET GLOBAL general_log = ON")


def general_log(server: MySQLServer, containing: str = "") -> list[LoggedStatement]:
    """Return the entries logged since ``start_general_log``, in order. This also works on a stopped server.

    An entry is written before its statement runs. ``containing`` filters by text, ignoring case.
    """
    entries: list[LoggedStatement] = []
    for line in server.general_log_file.read_text(errors="replace").splitlines():
        match = _ENTRY.match(line)
        if match:
            time = match[1] if match[1] != "\t" or not entries else entries[-1].time
            entries.append(LoggedStatement(time, int(match[2]), match[3], match[4] or ""))
        elif entries:  # a statement of several lines
            last = entries[-1]
            entries[-1] = LoggedStatement(last.time, last.connection_id, last.command, f"{last.text}\n{line}")
    return [entry for entry in entries if containing.lower() in entry.text.lower()]
