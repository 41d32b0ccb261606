"""A stand-in for ProxySQL, which neither Debian nor conda-forge has: both of its ports, by MySQL's protocol.

As its manual describes it: the admin interface is SQLite, with tables in memory, in the runtime and on disk.
A client gets a connection to an ONLINE server of its hostgroup for each transaction, and waits while there is
none. There is no monitor, no query rule and no TLS.
"""

from __future__ import annotations

import socket
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import count

import pymysql

from scripts.benchmarks.responders import packets
from services.sandbox.accounts import Account
from services.topology.keys import InstanceKey
from tests.support.mysql.servers import wait_until

__all__ = ["ADMIN", "READERS", "WRITERS", "Clients", "ProxySQLStandIn", "writing_through"]

ADMIN = Account("radmin", "the-password-of-the-proxy")
WRITERS, READERS = 10, 20
_WAIT_SECONDS = 10  # mysql-connect_timeout_server_max
_END = b"\xfe\x00\x00\x02\x00"
_SERVERS = """(hostgroup_id INT NOT NULL, hostname TEXT NOT NULL, port INT NOT NULL, gtid_port INT DEFAULT 0,
    status TEXT DEFAULT 'ONLINE' CHECK (status IN ('ONLINE', 'SHUNNED', 'OFFLINE_SOFT', 'OFFLINE_HARD')),
    weight INT DEFAULT 1, max_connections INT DEFAULT 1000, use_ssl INT DEFAULT 0, comment TEXT DEFAULT '',
    PRIMARY KEY (hostgroup_id, hostname, port))"""
_COPIES = {
    "LOAD MYSQL SERVERS TO RUNTIME": (
        "runtime_mysql_servers",
        "mysql_servers WHERE status <> 'OFFLINE_HARD'",
    ),
    "SAVE MYSQL SERVERS FROM RUNTIME": ("mysql_servers", "runtime_mysql_servers"),
    "SAVE MYSQL SERVERS TO DISK": ("disk_mysql_servers", "mysql_servers"),
}


class ProxySQLStandIn:
    """Clients log in with ``account``, as on the servers, and get the hostgroup WRITERS."""

    def __init__(self, account: Account = ADMIN) -> None:
        self.account = account
        self.statements: list[str] = []
        self.answers = threading.Event()
        self.answers.set()
        self._changed = threading.Condition()
        self._tables = sqlite3.connect(":memory:", check_same_thread=False, isolation_level=None)
        for layer in ("", "runtime_", "disk_"):
            self.sql(f"CREATE TABLE {layer}mysql_servers {_SERVERS}")
        self.sql("CREATE TABLE runtime_mysql_replication_hostgroups (writer_hostgroup, reader_hostgroup)")
        self.sql(f"CREATE TABLE stats_mysql_connection_pool AS SELECT {WRITERS} AS hostgroup, 0 AS ConnUsed")
        self._open: list[tuple[socket.socket, threading.Thread]] = []
        self.address = f"127.0.0.1:{self._listen(self._admin)}"
        self.port = self._listen(self._client)

    def __enter__(self) -> ProxySQLStandIn:
        return self

    def __exit__(self, *_: object) -> None:
        self.answers.set()
        for one, thread in self._open:
            with suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)
            thread.join(2 * _WAIT_SECONDS)
        self._tables.close()

    def connect(self) -> pymysql.Connection:
        return _connect(self.port, self.account)

    def fill(self, writer: InstanceKey, *readers: InstanceKey, first: int = WRITERS) -> None:
        rows = [(first, writer), *((first + READERS - WRITERS, one) for one in readers)]
        values = ", ".join(f"({group}, '{key.hostname}', {key.port})" for group, key in rows)
        self.change(f"INSERT INTO mysql_servers (hostgroup_id, hostname, port) VALUES {values}")

    def change(self, statement: str) -> None:
        with self._changed:
            self.sql(statement)
            self.sql("LOAD MYSQL SERVERS TO RUNTIME")

    def servers(self, hostgroup: int = WRITERS, column: str = "status", layer: str = "runtime_") -> dict:
        query = f"SELECT hostname, port, {column} FROM {layer}mysql_servers WHERE hostgroup_id = {hostgroup}"
        return {InstanceKey(host, port): value for host, port, value in self.sql(query)[1]}

    def sql(self, statement: str) -> tuple[list[str], list[tuple]]:
        with self._changed:
            if statement in _COPIES:
                target, source = _COPIES[statement]
                self._tables.execute(f"DELETE FROM {target}")
                statement = f"INSERT INTO {target} SELECT * FROM {source}"
                self._changed.notify_all()
            cursor = self._tables.execute(statement)
            return [column[0] for column in cursor.description or ()], cursor.fetchall()

    def _listen(self, serve: Callable[[socket.socket], None]) -> int:
        def accept(listening: socket.socket) -> None:
            while True:
                self._in_thread(serve, listening.accept()[0])

        listening = socket.create_server(("127.0.0.1", 0))
        self._in_thread(accept, listening)
        return listening.getsockname()[1]

    def _in_thread(self, serve: Callable[[socket.socket], None], served: socket.socket) -> None:
        def run() -> None:
            with served, suppress(OSError):
                serve(served)

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        self._open.append((served, thread))

    def _admin(self, caller: socket.socket) -> None:
        for statement in _statements(caller, ADMIN):
            self.answers.wait(60)
            self.statements.append(statement)
            try:
                reply = _result(*self.sql(" ".join(statement.split())))
            except sqlite3.Error as error:
                reply = [packets.error(1045, f"ProxySQL Admin Error: {error}", "28000")]
            caller.sendall(packets.framed(reply, 1))

    def _client(self, caller: socket.socket) -> None:
        pool: dict[InstanceKey, pymysql.Connection] = {}
        used = None
        try:
            for statement in _statements(caller, self.account):
                try:
                    used = used or self._take(pool)
                    used.query(statement)
                    reply, goes_on = packets.OK, used.server_status & 1  # in a transaction
                except pymysql.Error as error:
                    reply, goes_on = packets.error(error.args[0], str(error)), False
                    _close(pool)
                if used is not None and not goes_on:
                    used = None
                    self._count(-1)
                caller.sendall(packets.framed([reply], 1))
        finally:
            self._count(0 if used is None else -1)
            _close(pool)

    def _take(self, pool: dict[InstanceKey, pymysql.Connection]) -> pymysql.Connection:
        deadline = time.monotonic() + _WAIT_SECONDS
        while time.monotonic() < deadline:
            with self._changed:
                usable = self.servers(column="status = 'ONLINE' AND weight > 0")
                key = next((key for key, is_usable in usable.items() if is_usable), None)
                if key in pool:
                    self._count(1)
                    return pool[key]
                self._changed.wait(0.1 if key is None else 0.001)
            if key is not None:
                _close(pool)  # those to a server that has left the hostgroup
                with suppress(pymysql.Error):
                    pool[key] = _connect(key.port, self.account)
        raise pymysql.OperationalError(
            9001, f"Max connect timeout reached while reaching hostgroup {WRITERS}"
        )

    def _count(self, more: int) -> None:
        self.sql(f"UPDATE stats_mysql_connection_pool SET ConnUsed = ConnUsed + {more}")


def _connect(port: int, account: Account) -> pymysql.Connection:
    login = {"user": account.user, "password": account.password, "ssl_disabled": True}
    return pymysql.connect(host="127.0.0.1", port=port, autocommit=True, read_timeout=30, **login)


def _close(pool: dict[InstanceKey, pymysql.Connection]) -> None:
    while pool:
        with suppress(pymysql.Error):
            pool.popitem()[1].close()


def _statements(caller: socket.socket, account: Account) -> Iterator[str]:
    """Those of a caller that has logged in, until it leaves."""
    with caller.makefile("rb") as stream:

        def packet() -> bytes:
            return stream.read(int.from_bytes(stream.read(4)[:3], "little"))

        caller.sendall(packets.framed([packets.greeting("8.0.11", 1)]))
        login = packet()
        if not login or packets.login_of(login) != (account.user, packets.scramble(account.password)):
            caller.sendall(packets.framed([packets.error(1045, "ProxySQL Error: Access denied")], 2))
            return
        caller.sendall(packets.framed([packets.OK], 2))
        while (command := packet())[:1] == b"\x03":
            if command.startswith(b"\x03SET NAMES"):
                caller.sendall(packets.framed([packets.OK], 1))
            else:
                yield command[1:].decode()


def _result(names: list[str], rows: list[tuple]) -> list[bytes]:
    """Every column is a text."""

    def texts(*values: object) -> bytes:
        return b"".join(packets.length(len(one)) + one for one in (str(value).encode() for value in values))

    kind = b"\x0c\x21\x00\xff\x00\x00\x00\xfd" + bytes(5)
    columns = [texts("def", "", "", "", name, name) + kind for name in names]
    return (
        [packets.length(len(names)), *columns, _END, *(texts(*row) for row in rows), _END]
        if names
        else [packets.OK]
    )


class Clients:
    """What clients that write transactions through proxies have seen. They try nothing again."""

    def __init__(self) -> None:
        self.acknowledged: list[int] = []
        self.errors: list[str] = []
        self.longest_pause = 0.0
        self.stop = threading.Event()

    def go_on(self) -> None:
        """Wait for some more writes."""
        enough = len(self.acknowledged) + 40
        wait_until(lambda: len(self.acknowledged) > enough, 30, lambda: self.errors)

    def write(self, proxy: ProxySQLStandIn, rows: Iterator[int]) -> None:
        with proxy.connect() as connection:
            last = time.monotonic()
            while not self.stop.wait(0.002):
                row = next(rows)
                try:
                    for statement in ("BEGIN", f"INSERT INTO app.acknowledged VALUES ({row})", "COMMIT"):
                        connection.query(statement)
                except pymysql.Error as error:
                    self.errors.append(str(error))
                else:
                    self.acknowledged.append(row)
                    self.longest_pause = max(self.longest_pause, time.monotonic() - last)
                    last = time.monotonic()


@contextmanager
def writing_through(*proxies: ProxySQLStandIn) -> Iterator[Clients]:
    """One client for each."""
    clients, rows = Clients(), count(time.time_ns())
    threads = [threading.Thread(target=clients.write, args=(one, rows), daemon=True) for one in proxies]
    for thread in threads:
        thread.start()
    try:
        yield clients
    finally:
        clients.stop.set()
        for thread in threads:
            thread.join(40)
