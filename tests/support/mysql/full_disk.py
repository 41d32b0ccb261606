"""A separate file system for a server's binary logs, small enough to fill. It needs root."""

from __future__ import annotations

import os
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pymysql

from services.sandbox.accounts import Account
from services.sandbox.server import MySQLServer
from tests.support.folders import short_directory
from tests.support.mysql.servers import connect
from tests.support.waiting import MARGIN

_MEBIBYTES = 3
_COMMAND_SECONDS = 10


def why_no_disk() -> str:
    """Return why no file system can be mounted here, or an empty string if one can."""
    if os.geteuid() != 0:
        return "file systems are mounted as root only"
    folder = short_directory()
    try:
        with _mounted(folder):
            return ""
    except subprocess.SubprocessError as error:
        return f"no file system can be mounted here: {error}"
    finally:
        folder.rmdir()


@contextmanager
def small_disk(server: MySQLServer, option: str = "log-bin") -> Iterator[Path]:
    """Restart the server with its binary or relay logs on a small file system. Kill it after the block."""
    folder, base = short_directory(), Path(server.variable(f"{option.replace('-', '_')}_basename")).name
    with _mounted(folder):
        server.stop()
        index = server.data_directory / f"{base}.index"
        names = [Path(line).name for line in index.read_text().splitlines()]
        for name in names:
            (folder / name).write_bytes((server.data_directory / name).read_bytes())
        (folder / index.name).write_text("".join(f"{folder / name}\n" for name in names))
        server.options[option] = str(folder / base)
        server.start()
        try:
            yield folder
        finally:
            server.kill()
    folder.rmdir()


@contextmanager
def _mounted(folder: Path) -> Iterator[None]:
    _run("mount", "-t", "tmpfs", "-o", f"size={_MEBIBYTES}m", "tmpfs", str(folder))
    try:
        yield
    finally:
        _run("umount", "--lazy", str(folder))


def _run(*command: str) -> None:
    subprocess.run(command, check=True, capture_output=True, timeout=_COMMAND_SECONDS * MARGIN)


class Writers:
    """Clients that write until the disk is full and then block. ``written`` holds the acknowledged rows."""

    def __init__(self, server: MySQLServer, account: Account, number: int = 2) -> None:
        self.written: set[int] = set()
        self._threads = [
            threading.Thread(target=self._write, args=(server, account, first), daemon=True)
            for first in range(1000, 1000 * (number + 1), 1000)
        ]
        for thread in self._threads:
            thread.start()

    def _write(self, server: MySQLServer, account: Account, first: int) -> None:
        with (
            suppress(pymysql.MySQLError, OSError),
            connect(server, account, timeout_seconds=120) as session,
            session.cursor() as cursor,
        ):
            for row in range(first, first + 100):
                cursor.execute("INSERT INTO app.big VALUES (%s, REPEAT('x', 200000))", (row,))
                self.written.add(row)

    @property
    def are_waiting(self) -> bool:
        return any(thread.is_alive() for thread in self._threads)
