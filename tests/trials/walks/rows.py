"""The tables of a walk, and how to find their rows in a server, a log file or saved transactions.

Every row has a number that is unique in the walk, and is stored as a text that can be found in any file.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import pymysql

from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer

WRITTEN = "app.written"
MYISAM = "app.legacy"
UNLOGGED = "scratch.notes"
FOREIGN = "other.things"
_ROW = re.compile(rb"row:(\d+);")
_NO_SUCH_TABLE = (1049, 1146)
_READ_SECONDS = 3


def create(table: str) -> list[str]:
    engine = "MyISAM" if table == MYISAM else "InnoDB"
    return [
        f"CREATE DATABASE IF NOT EXISTS {table.partition('.')[0]}",
        f"CREATE TABLE {table} (id VARCHAR(20) PRIMARY KEY) ENGINE = {engine}",
    ]


def insert(table: str, rows: Iterable[int]) -> str:
    return f"INSERT INTO {table} VALUES " + ", ".join(f"('row:{row};')" for row in rows)


def in_tables(
    server: MySQLServer, tables: Iterable[str] = (WRITTEN, MYISAM, UNLOGGED, FOREIGN)
) -> frozenset[int]:
    found = []
    with server.root(_READ_SECONDS) as connection, connection.cursor() as cursor:
        cursor.execute("SET SESSION group_concat_max_len = 10000000, lock_wait_timeout = 1")
        for table in tables:
            try:
                cursor.execute(f"SELECT GROUP_CONCAT(id) AS ids FROM {table}")
            except pymysql.Error as error:
                if error.args[0] not in _NO_SUCH_TABLE:
                    raise
            else:
                found.append(cursor.fetchone()["ids"] or "")
    return _in_text("".join(found).encode())


def in_logs(server: MySQLServer, log: str) -> frozenset[int]:
    """Return the rows in the server's ``binlog`` or ``relay`` files. The server need not run."""
    found: frozenset[int] = frozenset()
    for file in server.data_directory.glob(f"{log}.0*"):
        with suppress(FileNotFoundError):  # purged meanwhile
            found |= _in_text(file.read_bytes())
    return found


def in_saved_transactions(folder: Path, mysqld: Mysqld) -> frozenset[int]:
    """Return the rows that the server's own mysqlbinlog shows. A file that it rejects is no copy."""
    found: frozenset[int] = frozenset()
    for file in folder.rglob("*.binlog"):
        command = [*_mysqlbinlog(mysqld), "--no-defaults", "--verbose", str(file)]
        done = subprocess.run(command, capture_output=True, timeout=60, check=False)
        if done.returncode == 0:
            found |= _in_text(done.stdout)
    return found


def _mysqlbinlog(mysqld: Mysqld) -> list[str]:
    if mysqld.flavour.name == "mariadb":
        return ["mariadb-binlog"]
    folder = mysqld.path.resolve().parent
    for loader in folder.glob("root/usr/lib/*/ld-linux*"):  # unpacked by scripts/install-mysql
        libraries = f"{loader.parent}:{loader.parent}/mysql/private:{folder}/root/usr/lib/mysql/private"
        return [str(loader), "--library-path", libraries, str(folder / "root/usr/bin/mysqlbinlog")]
    return [str(folder / "mysqlbinlog") if (folder / "mysqlbinlog").exists() else "mysqlbinlog"]


def _in_text(text: bytes) -> frozenset[int]:
    return frozenset(map(int, _ROW.findall(text)))
