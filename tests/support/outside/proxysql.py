"""A stand-in for ProxySQL 2.7, which neither Debian nor conda-forge packages. It has no TLS.

It speaks the MySQL protocol on an admin port and a client port. The admin interface is SQLite, with tables
for the memory, runtime and disk layers. For each transaction a client gets a connection to an ONLINE server,
or waits for one. It keeps that connection for some statements after an insert id. A SELECT outside a
transaction goes to a reader; a dead reader is shunned and another one is tried. A READ ONLY transaction stays
on one reader, and fails if that row is deleted.

`monitor`, `monitor_galera` and `join` start the monitors and cluster replication.
"""

from __future__ import annotations

import socket
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import chain, count

import pymysql

from scripts.benchmarks.responders import packets
from services.model.keys import InstanceKey
from services.sandbox.accounts import Account
from tests.support.waiting import wait_until

ADMIN = Account("radmin", "the-password-of-the-proxy")
WRITERS, READERS = 10, 20
_WAIT_SECONDS = 10  # mysql-connect_timeout_server_max
_END = b"\xfe\x00\x00\x02\x00"
STICKY = "mysql-auto_increment_delay_multiplex"
_SERVERS = """(hostgroup_id INT NOT NULL, hostname TEXT NOT NULL, port INT NOT NULL, gtid_port INT DEFAULT 0,
    status TEXT DEFAULT 'ONLINE' CHECK (status IN ('ONLINE', 'SHUNNED', 'OFFLINE_SOFT', 'OFFLINE_HARD')),
    weight INT DEFAULT 1, compression INT DEFAULT 0, max_connections INT DEFAULT 1000,
    max_replication_lag INT DEFAULT 0, use_ssl INT DEFAULT 0, max_latency_ms INT DEFAULT 0,
    comment TEXT DEFAULT '', PRIMARY KEY (hostgroup_id, hostname, port))"""
_FOUR_HOSTGROUPS = "(writer_hostgroup, backup_writer_hostgroup, reader_hostgroup, offline_hostgroup, active)"
_TABLES = {
    **{f"{layer}mysql_servers": _SERVERS for layer in ("", "runtime_", "disk_")},
    "runtime_mysql_replication_hostgroups": "(writer_hostgroup, reader_hostgroup)",
    "runtime_mysql_group_replication_hostgroups": _FOUR_HOSTGROUPS,
    "runtime_mysql_galera_hostgroups": _FOUR_HOSTGROUPS,
    "runtime_mysql_aws_aurora_hostgroups": "(writer_hostgroup, reader_hostgroup, active)",
    "runtime_global_variables": "(variable_name PRIMARY KEY, variable_value)",
    "runtime_proxysql_servers": "(hostname, port)",
    "stats_mysql_connection_pool": "(hostgroup, srv_host, srv_port, ConnUsed)",
}
_IN_USE = """(hostgroup_id, hostname, port) IN
    (SELECT hostgroup, srv_host, srv_port FROM stats_mysql_connection_pool WHERE ConnUsed > 0)"""
_DROP_UNUSED = f"DELETE FROM runtime_mysql_servers WHERE status = 'OFFLINE_HARD' AND NOT {_IN_USE}"
_COMMANDS = {
    "LOAD MYSQL SERVERS TO RUNTIME": (
        "UPDATE runtime_mysql_servers SET status = 'OFFLINE_HARD'",
        "REPLACE INTO runtime_mysql_servers SELECT * FROM mysql_servers",
        _DROP_UNUSED,
    ),
    "SAVE MYSQL SERVERS FROM RUNTIME": (
        "DELETE FROM mysql_servers",
        "INSERT INTO mysql_servers SELECT * FROM runtime_mysql_servers",
        "UPDATE mysql_servers SET status = 'ONLINE' WHERE status = 'SHUNNED'",
    ),
    "SAVE MYSQL SERVERS TO DISK": (
        "DELETE FROM disk_mysql_servers",
        "INSERT INTO disk_mysql_servers SELECT * FROM mysql_servers",
    ),
}


class ProxySQLStandIn:
    """A fake ProxySQL. Clients log in with ``account``, as on the servers, and use hostgroup `WRITERS`."""

    def __init__(self, account: Account = ADMIN) -> None:
        self.account = account
        self.statements: list[str] = []
        self.responsive = threading.Event()
        self.responsive.set()
        self._changed = threading.Condition()
        self._tables = sqlite3.connect(":memory:", check_same_thread=False, isolation_level=None)
        for table, columns in _TABLES.items():
            self.sql(f"CREATE TABLE {table} {columns}")
        self.set_variable(STICKY, 5)
        self._reads = count()
        self._loaded_at = 0.0
        self._stopped = threading.Event()
        self._periodic: list[threading.Thread] = []
        self._open: list[tuple[socket.socket, threading.Thread]] = []
        self.address = f"127.0.0.1:{self._listen(self._admin)}"
        self.port = self._listen(self._client)

    def __enter__(self) -> ProxySQLStandIn:
        return self

    def __exit__(self, *_: object) -> None:
        self.responsive.set()
        self._stopped.set()
        for thread in self._periodic:
            thread.join(_WAIT_SECONDS)
        for sock, thread in self._open:
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
            thread.join(2 * _WAIT_SECONDS)
        self._tables.close()

    def connect(self) -> pymysql.Connection:
        return _connect(self.port, self.account)

    def fill(self, writer: InstanceKey, *readers: InstanceKey, first: int = WRITERS) -> None:
        """Set the proxy up as the documentation says."""
        self.set_variable(STICKY, 0)
        rows = [(first, writer), *((first + READERS - WRITERS, reader) for reader in readers)]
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
            for step in _COMMANDS.get(statement, (statement,)):
                cursor = self._tables.execute(step)
            if statement.startswith("LOAD"):
                self._loaded_at = time.monotonic()
                self._changed.notify_all()
            return [column[0] for column in cursor.description or ()], cursor.fetchall()

    def set_variable(self, name: str, value: object) -> None:
        self.sql(f"REPLACE INTO runtime_global_variables VALUES ('{name}', '{value}')")

    def count_in_use(self, key: InstanceKey, more: int, hostgroup: int = WRITERS) -> None:
        server = f"hostgroup = {hostgroup} AND srv_host = '{key.hostname}' AND srv_port = {key.port}"
        with self._changed:
            if not self.sql(f"SELECT 1 FROM stats_mysql_connection_pool WHERE {server}")[1]:
                values = f"{hostgroup}, '{key.hostname}', {key.port}, 0"
                self.sql(f"INSERT INTO stats_mysql_connection_pool VALUES ({values})")
            self.sql(f"UPDATE stats_mysql_connection_pool SET ConnUsed = ConnUsed + {more} WHERE {server}")
            self.sql(_DROP_UNUSED)

    def monitor(self, seconds: float, read_only: Callable[[InstanceKey], bool | None] | None = None) -> None:
        """Move servers between WRITERS and READERS in the runtime, by their ``read_only``.

        After three timeouts (None) in a row, a server counts as read-only.
        """
        timeouts: dict[InstanceKey, int] = {}

        def check() -> None:
            in_service = {
                key
                for hostgroup in (WRITERS, READERS)
                for key, status in self.servers(hostgroup).items()
                if not status.startswith("OFFLINE")
            }
            for key in in_service:
                found = (read_only or self._read_only)(key)
                timeouts[key] = timeouts.get(key, 0) + 1 if found is None else 0
                if found is not None or timeouts[key] >= 3:
                    self.follow_read_only(key, read_only=found is not False)

        self.sql(f"INSERT INTO runtime_mysql_replication_hostgroups VALUES ({WRITERS}, {READERS})")
        self._every(seconds, check)

    def monitor_galera(self, writers: int, seconds: float) -> None:
        """Allow one writer in this hostgroup, by shunning the others in the runtime only.

        A load undoes that until the next check.
        """

        def check() -> None:
            rows = f"hostgroup_id = {writers} AND status IN ('ONLINE', 'SHUNNED')"
            best = f"(SELECT MAX(port) FROM runtime_mysql_servers WHERE {rows})"
            status = f"IIF(port = {best}, 'ONLINE', 'SHUNNED')"
            self.sql(f"UPDATE runtime_mysql_servers SET status = {status} WHERE {rows}")

        hostgroups = ", ".join(str(writers + offset) for offset in range(4))
        self.sql(f"INSERT INTO runtime_mysql_galera_hostgroups VALUES ({hostgroups}, 1)")
        check()
        self._every(seconds, check)

    def join(self, peer: ProxySQLStandIn, seconds: float = 1.0) -> None:
        """Copy the peer's servers once it has had newer ones in three checks, as a cluster member does."""
        differences = 0

        def check() -> None:
            nonlocal differences
            differences = differences + 1 if peer._loaded_at > self._loaded_at else 0
            if differences < 3 or peer._stopped.is_set():
                return
            loaded_at, rows = peer._loaded_at, peer.sql("SELECT * FROM runtime_mysql_servers")[1]
            with self._changed:
                self.sql("DELETE FROM mysql_servers")
                self._tables.executemany(f"INSERT INTO mysql_servers VALUES ({', '.join('?' * 12)})", rows)
                self.sql("LOAD MYSQL SERVERS TO RUNTIME")
                self.sql("SAVE MYSQL SERVERS TO DISK")
                self._loaded_at = loaded_at

        for member in (self, peer):
            self.sql(
                "INSERT INTO runtime_proxysql_servers VALUES ('{}', {})".format(*member.address.split(":"))
            )
        self._every(seconds, check)

    def _every(self, seconds: float, check: Callable[[], None]) -> None:
        def run() -> None:
            while not self._stopped.wait(seconds):
                check()

        self._periodic.append(threading.Thread(target=run, daemon=True))
        self._periodic[-1].start()

    def _read_only(self, key: InstanceKey) -> bool | None:
        with suppress(pymysql.Error), _connect(key.port, self.account) as connection:
            cursor = connection.cursor()
            cursor.execute("SELECT @@global.read_only")
            return cursor.fetchone()[0] not in (0, "OFF")
        return None

    def follow_read_only(self, key: InstanceKey, *, read_only: bool) -> None:
        source, target = (WRITERS, READERS) if read_only else (READERS, WRITERS)
        server = f"hostname = '{key.hostname}' AND port = {key.port} AND hostgroup_id ="
        with self._changed:
            if self.servers(source).get(key, "OFFLINE_HARD") == "OFFLINE_HARD":
                return
            if self.servers(target).get(key, "OFFLINE_HARD") == "OFFLINE_HARD":
                (row,) = self.sql(f"SELECT * FROM runtime_mysql_servers WHERE {server} {source}")[1]
                copy = f"REPLACE INTO runtime_mysql_servers VALUES ({', '.join('?' * 12)})"
                self._tables.execute(copy, (target, *row[1:]))
            if read_only:
                self.sql(f"UPDATE runtime_mysql_servers SET status = 'OFFLINE_HARD' WHERE {server} {source}")
                self.sql(_DROP_UNUSED)
            self._changed.notify_all()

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
            self.responsive.wait(60)
            self.statements.append(statement)
            try:
                reply = _result(*self.sql(" ".join(statement.split())))
            except sqlite3.Error as error:
                reply = [packets.error(1045, f"ProxySQL Admin Error: {error}", "28000")]
            caller.sendall(packets.framed(reply, 1))

    def _client(self, caller: socket.socket) -> None:
        pool: dict[InstanceKey, pymysql.Connection] = {}
        used, kept_for = None, 0
        try:
            statements = _statements(caller, self.account)
            for statement in statements:
                if used is None and statement.endswith("READ ONLY"):
                    self._serve_read_transaction(caller, chain([statement], statements))
                    continue
                if used is None and statement.startswith("SELECT"):
                    caller.sendall(packets.framed(self._read(statement), 1))
                    continue
                try:
                    used = used or self._acquire_writer(pool)
                    if self.servers().get(used, "OFFLINE_HARD") == "OFFLINE_HARD":
                        raise pymysql.OperationalError(2013, "Lost connection to MySQL server during query")
                    pool[used].query(statement)
                    kept_for = self._sticky_statements() if pool[used].insert_id() else max(kept_for - 1, 0)
                    reply, goes_on = packets.OK, kept_for or pool[used].server_status & 1  # in a transaction
                except pymysql.Error as error:
                    reply, goes_on, kept_for = packets.error(error.args[0], str(error)), False, 0
                    _close(pool)
                if used is not None and not goes_on:
                    self.count_in_use(used, -1)
                    used = None
                caller.sendall(packets.framed([reply], 1))
        finally:
            if used is not None:
                self.count_in_use(used, -1)
            _close(pool)

    def _serve_read_transaction(self, caller: socket.socket, statements: Iterator[str]) -> None:
        with self._changed:
            online = [key for key, status in self.servers(READERS).items() if status == "ONLINE"]
            key = online[next(self._reads) % len(online)]
            self.count_in_use(key, 1, READERS)
        try:
            with _connect(key.port, self.account) as connection, connection.cursor() as cursor:
                for statement in statements:
                    if self.servers(READERS).get(key, "OFFLINE_HARD") == "OFFLINE_HARD":
                        raise ConnectionAbortedError  # the proxy repeats no statement of a transaction
                    cursor.execute(statement)
                    names = [column[0] for column in cursor.description or ()]
                    caller.sendall(packets.framed(_result(names, cursor.fetchall()), 1))
                    if not connection.server_status & 1:
                        return
        finally:
            self.count_in_use(key, -1, READERS)

    def _read(self, statement: str) -> list[bytes]:
        deadline = time.monotonic() + _WAIT_SECONDS
        while time.monotonic() < deadline:
            with self._changed:
                online = [key for key, status in self.servers(READERS).items() if status == "ONLINE"]
                if not online:
                    self._changed.wait(0.1)
                    self.sql("UPDATE runtime_mysql_servers SET status = 'ONLINE' WHERE status = 'SHUNNED'")
                    continue
                key = online[next(self._reads) % len(online)]
                self.count_in_use(key, 1, READERS)
            try:
                with _connect(key.port, self.account) as connection, connection.cursor() as cursor:
                    cursor.execute(statement)
                    return _result([column[0] for column in cursor.description], cursor.fetchall())
            except pymysql.Error as error:
                if error.args[0] < 2000:
                    return [packets.error(error.args[0], str(error))]
                row = f"hostgroup_id = {READERS} AND port = {key.port} AND status = 'ONLINE'"
                self.sql(f"UPDATE runtime_mysql_servers SET status = 'SHUNNED' WHERE {row}")
            finally:
                self.count_in_use(key, -1, READERS)
        return [packets.error(9001, f"Max connect timeout reached while reaching hostgroup {READERS}")]

    def _sticky_statements(self) -> int:
        query = f"SELECT variable_value FROM runtime_global_variables WHERE variable_name = '{STICKY}'"
        return int(self.sql(query)[1][0][0])

    def _acquire_writer(self, pool: dict[InstanceKey, pymysql.Connection]) -> InstanceKey:
        deadline = time.monotonic() + _WAIT_SECONDS
        while time.monotonic() < deadline:
            with self._changed:
                usable = self.servers(column="status = 'ONLINE' AND weight > 0")
                key = next((key for key, is_usable in usable.items() if is_usable), None)
                if key in pool:
                    self.count_in_use(key, 1)
                    return key
                self._changed.wait(0.1 if key is None else 0.001)
            if key is not None:
                _close(pool)  # these connections go to a server that has left the hostgroup
                with suppress(pymysql.Error):
                    pool[key] = _connect(key.port, self.account)
        raise pymysql.OperationalError(
            9001, f"Max connect timeout reached while reaching hostgroup {WRITERS}"
        )


def _connect(port: int, account: Account) -> pymysql.Connection:
    login = {"user": account.user, "password": account.password, "ssl_disabled": True}
    return pymysql.connect(host="127.0.0.1", port=port, autocommit=True, read_timeout=30, **login)


def _close(pool: dict[InstanceKey, pymysql.Connection]) -> None:
    while pool:
        with suppress(pymysql.Error):
            pool.popitem()[1].close()


def _statements(caller: socket.socket, account: Account) -> Iterator[str]:
    """Authenticate a client, and yield its statements until it disconnects."""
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
    """Encode a result set in which every column is text."""

    def texts(*values: object) -> bytes:
        return b"".join(
            packets.length(len(data)) + data for data in (str(value).encode() for value in values)
        )

    kind = b"\x0c\x21\x00\xff\x00\x00\x00\xfd" + bytes(5)
    columns = [texts("def", "", "", "", name, name) + kind for name in names]
    return (
        [packets.length(len(names)), *columns, _END, *(texts(*row) for row in rows), _END]
        if names
        else [packets.OK]
    )


class Clients:
    """Clients that write transactions through proxies, without retries, and record the outcomes."""

    def __init__(self, table: str) -> None:
        self._table = table
        self.acknowledged: list[int] = []
        self.errors: list[str] = []
        self.longest_pause = 0.0
        self.stop = threading.Event()

    def wait_for_writes(self) -> None:
        """Wait until more than 40 further writes are acknowledged."""
        enough = len(self.acknowledged) + 40
        wait_until(lambda: len(self.acknowledged) > enough, 30, lambda: self.errors)

    def write(self, proxy: ProxySQLStandIn, rows: Iterator[int]) -> None:
        with proxy.connect() as connection:
            last = time.monotonic()
            while not self.stop.wait(0.002):
                row = next(rows)
                try:
                    for statement in ("BEGIN", f"INSERT INTO {self._table} VALUES ({row})", "COMMIT"):
                        connection.query(statement)
                except pymysql.Error as error:
                    self.errors.append(str(error))
                else:
                    self.acknowledged.append(row)
                    self.longest_pause = max(self.longest_pause, time.monotonic() - last)
                    last = time.monotonic()


@contextmanager
def writing_through(*proxies: ProxySQLStandIn, table: str = "app.acknowledged") -> Iterator[Clients]:
    """Run one writing client for each proxy during the block."""
    clients, rows = Clients(table), count(time.time_ns())
    threads = [threading.Thread(target=clients.write, args=(proxy, rows), daemon=True) for proxy in proxies]
    for thread in threads:
        thread.start()
    try:
        yield clients
    finally:
        clients.stop.set()
        for thread in threads:
            thread.join(40)
