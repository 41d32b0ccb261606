"""Gives a server an admin port, and fills MariaDB's thread pool with clients that wait for one row."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pymysql

from services.host.ports import free_port
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import connect
from tests.support.waiting import wait_until

SMALL_POOL = {"thread-handling": "pool-of-threads", "thread-pool-size": "1", "thread-pool-max-threads": "10"}
_CLIENTS = 20


def admin_port_options(server: MySQLServer) -> dict[str, str]:
    if server.flavour.name == "mariadb":
        return {"extra-port": str(free_port())}
    return {"admin-address": server.host, "admin-port": str(free_port())}


def add_admin_port(topology: MySQLTopology, options: dict[str, str] | None = None) -> None:
    """Restart the master with an admin port that orchestray's account may use, and with ``options``."""
    master = topology.master
    if master.flavour.name != "mariadb":
        master.execute(f"GRANT SERVICE_CONNECTION_ADMIN ON *.* TO {topology.accounts.orchestray.user}")
    for replica in topology.replicas:
        replica.execute("STOP REPLICA")
    master.options |= admin_port_options(master) | (options or {})
    master.write_configuration()
    master.restart()
    for replica in topology.replicas:
        replica.execute("START REPLICA")
    wait_until(lambda: all(replicates_from(replica, master) for replica in topology.replicas))


@contextmanager
def pile_up(topology: MySQLTopology) -> Iterator[list[int]]:
    """Keep the master's pool full, unless the clients are killed. Each then inserts a row into ``app.t``.

    Yields the rows that were acknowledged, which are complete after the block.
    """
    master, account, acknowledged = topology.master, topology.accounts.application, []
    holder, *clients = (connect(master, account, timeout_seconds=120) for _ in range(_CLIENTS + 1))

    def write(row: int, client: pymysql.Connection) -> None:
        with suppress(pymysql.MySQLError, OSError), client:
            client.query(f"INSERT INTO app.t SELECT {row} FROM app.t WHERE id = 1 FOR UPDATE")
            acknowledged.append(row)

    holder.query("BEGIN")
    holder.query("SELECT id FROM app.t WHERE id = 1 FOR UPDATE")
    threads = [threading.Thread(target=write, args=pair, daemon=True) for pair in enumerate(clients, 100)]
    for thread in threads:
        thread.start()
    try:
        wait_until(lambda: _is_silent(master))
        yield acknowledged
    finally:
        holder.close()
        master.kill()
        for thread in threads:
            thread.join(10)


def _is_silent(server: MySQLServer) -> bool:
    """The pool adds threads slowly, so a short silence does not show that it is full."""
    with socket.create_connection((server.host, server.port), timeout=1.5) as link:
        try:
            link.recv(1)
        except TimeoutError:
            return True
    return False
