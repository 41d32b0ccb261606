"""A client that reads the master's binary log as CDC tools, gh-ost and mysqlbinlog do. It is not a server."""

from __future__ import annotations

import struct
import threading
from contextlib import ExitStack

import pymysql
from pymysql.constants import COMMAND

from services.sandbox.accounts import Account
from tests.support.waiting import wait_until
from tests.trials.cluster import SETUP_SECONDS, Cluster
from tests.trials.scenario import MASTER, Reader

_SERVER_ID = 5001
_FIRST_EVENT = 4
_RECONNECT_SECONDS = 1


class BinlogReader:
    def __init__(self, cluster: Cluster, kind: Reader, cleanup: ExitStack) -> None:
        self._cluster, self._kind, self._account = cluster, kind, Account.named("cdc")
        is_beside = kind is Reader.BESIDE_REPLICA
        self._host = cluster.hosts["a"] if is_beside else cluster.add_host("reader", cleanup)
        self._name = f"cdc-{cluster.folder.name}.invalid" if kind is Reader.CONTAINER else self._host.address
        self._stopped, self._reading = threading.Event(), threading.Event()
        self._error = ""
        cleanup.callback(self._stopped.set)

    @property
    def hostnames(self) -> set[str]:
        """The names under which a node could mistake it for a server."""
        return {self._name, self._host.address}

    def start(self) -> None:
        cluster, account = self._cluster, self._account
        cluster[cluster.master].execute(
            f"CREATE USER {account.user} IDENTIFIED BY '{account.password}'",
            f"GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {account.user}",
        )
        cluster.catch_up(cluster.servers)
        threading.Thread(target=self._run, daemon=True).start()
        wait_until(self._reading.is_set, SETUP_SECONDS, lambda: f"the binary log reader: {self._error}")

    def _run(self) -> None:
        while not self._stopped.is_set():
            try:
                with self._cluster.connect(MASTER, self._account, self._host) as connection:
                    self._read(connection)
            except (pymysql.Error, OSError) as error:
                self._error = repr(error)
            self._stopped.wait(_RECONNECT_SECONDS)

    def _read(self, connection: pymysql.Connection) -> None:
        connection.query(
            "SET @master_binlog_checksum = @@binlog_checksum, @source_binlog_checksum = @@binlog_checksum,"
            " @mariadb_slave_capability = 4"
        )
        if self._kind is not Reader.UNREGISTERED:
            name, port = self._name.encode(), 0 if self._kind is Reader.PORT_0 else self._cluster[MASTER].port
            packet = struct.pack(f"<IB{len(name)}sBBHII", _SERVER_ID, len(name), name, 0, 0, port, 0, 0)
            connection._execute_command(COMMAND.COM_REGISTER_SLAVE, packet)
            connection._read_packet()
        connection._execute_command(COMMAND.COM_BINLOG_DUMP, struct.pack("<IHI", _FIRST_EVENT, 0, _SERVER_ID))
        while not self._stopped.is_set() and not connection._read_packet().is_eof_packet():
            self._reading.set()
