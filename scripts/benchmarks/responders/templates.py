"""The real servers whose replies the responders replay: a master and two replicas of each flavour.

Their names, ids and positions are distinctive, so that ``replies.py`` can find them in any reply.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pymysql
from pymysql.constants import CLIENT

from scripts.benchmarks.responders.members import ROLES, Identity
from scripts.benchmarks.responders.packets import cells, column_name, framed, status_of_end, status_of_ok
from services.mysql.dialect import modern_columns
from services.sandbox.accounts import Account, Accounts
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec

_MORE_RESULTS = 0x0008
_SECONDS = 20.0
_FIRST_ID = 3_900_000_001
_WRITTEN = 300_000
"""The number of bytes to write, so that binary log positions differ from all other numbers."""


@dataclass(frozen=True, slots=True)
class Result:
    """The reply to one statement. ``head`` has the packets before the rows, and ``end`` the one after.

    A reply without rows has only ``head``.
    """

    head: tuple[bytes, ...]
    columns: tuple[str, ...] = ()
    rows: tuple[tuple[bytes | None, ...], ...] = ()
    end: bytes = b""


@dataclass(frozen=True, slots=True)
class Template:
    """A running server of one role, with the values that identify it and its neighbours in replies."""

    flavour: str
    role: str
    version: str
    address: tuple[str, int]
    account: Account
    replication_account: Account
    own: Identity
    master: Identity
    replica: Identity
    """The replica that represents all simulated replicas."""
    others: tuple[Identity, ...]
    """The template's other replicas, which simulated masters do not list."""
    dumps: Mapping[Identity, str]
    """The address from which each replica reads the master's binary log."""
    positions: frozenset[int]

    def ask(self, session: tuple[bytes, ...], command: bytes) -> list[Result]:
        """Run a command on a new connection, after replaying the commands of its session.

        Raises OSError or pymysql.Error.
        """
        with socket.create_connection(self.address, _SECONDS) as stream:
            driver = pymysql.connect(
                user=self.account.user, password=self.account.password, charset="utf8mb4", autocommit=True,
                client_flag=CLIENT.MULTI_STATEMENTS, ssl_disabled=True, defer_connect=True,
            )  # fmt: skip
            driver.connect(stream)
            stream.settimeout(_SECONDS)
            found: list[Result] = []
            with stream.makefile("rb") as reader:

                def packet() -> bytes:
                    length = int.from_bytes(reader.read(4)[:3], "little")
                    return reader.read(length)

                for payload in (*session, command):
                    stream.sendall(framed([payload]))
                    found = _results(packet)
            driver.close()
        return found


Templates = Mapping[tuple[str, str], Template]
"""The templates, by flavour and role."""


def _results(packet: Callable[[], bytes]) -> list[Result]:
    found = []
    while True:
        first = packet()
        if first[0] in (0x00, 0xFF):
            found.append(Result((first,)))
            status = 0 if first[0] else status_of_ok(first)
        else:
            definitions = [packet() for _ in range(first[0])]
            head = (first, *definitions, packet())
            rows = []
            while not ((last := packet())[0] == 0xFE and len(last) < 9) and last[0] != 0xFF:
                rows.append(tuple(cells(last)))
            found.append(Result(head, tuple(map(column_name, definitions)), tuple(rows), last))
            status = 0 if last[0] == 0xFF else status_of_end(last)
        if not status & _MORE_RESULTS:
            return found


def start_templates(mysqld: Mysqld, folder: Path, accounts: Accounts) -> tuple[MySQLTopology, Templates]:
    """Start the servers; the caller stops the topology."""
    options = {"performance-schema": "ON"} if mysqld.flavour.name == "mysql" else {}  # MySQL's default
    spec = TopologySpec(replicas=len(ROLES) - 1, semi_sync="lossless", options=options)
    topology = MySQLTopology(mysqld, folder, spec, die_with_parent=True)
    topology.accounts = accounts
    topology.start()
    try:
        # A MariaDB replica that stops kills its former connection by id, which a restarted master reuses.
        for replica in topology.replicas:
            replica.execute("STOP REPLICA")
        for number, server in enumerate(topology.servers):
            name = f"fleet-template-{mysqld.flavour.name}-{number}"
            server.options |= {"server-id": str(_FIRST_ID + number), "report-host": name}
            server.restart()
        _write_filler(topology)
        return topology, _build_templates(topology)
    except BaseException:
        topology.stop()
        raise


def _write_filler(topology: MySQLTopology) -> None:
    """Write filler data, wait until all replicas have it, and stop the last replica's SQL thread."""
    master = topology.master
    master.execute(
        "CREATE TABLE app.filling (id INT PRIMARY KEY, text LONGTEXT)",
        f"INSERT INTO app.filling VALUES (1, REPEAT('x', {_WRITTEN}))",
    )
    variable, deadline = topology.flavour.executed, time.monotonic() + _SECONDS
    while any(server.variable(variable) != master.variable(variable) for server in topology.replicas):
        if time.monotonic() > deadline:
            raise TimeoutError(f"the templates do not replicate:\n{topology.error_logs()}")
        time.sleep(0.05)
    topology.replicas[-1].execute("STOP REPLICA SQL_THREAD")


def _build_templates(topology: MySQLTopology) -> Templates:
    known = [_identity(server) for server in topology.servers]
    master, replica, *others = known
    dumps = _dumps(topology)
    positions = frozenset().union(*map(_positions, topology.servers))
    templates = {}
    for role, server, own in zip(ROLES, topology.servers, known, strict=True):
        templates[topology.flavour.name, role] = Template(
            flavour=topology.flavour.name,
            role=role,
            version=str(server.variable("version")),
            address=(server.host, server.port),
            account=topology.accounts.orchestray,
            replication_account=topology.accounts.replication,
            own=own,
            master=master,
            replica=replica,
            others=tuple(others),
            dumps=dict(zip((replica, *others), dumps, strict=True)),
            positions=positions,
        )
    return templates


def _dumps(topology: MySQLTopology) -> list[str]:
    """Return the addresses of the replicas' dump threads, once those from before the restart are gone."""
    deadline = time.monotonic() + _SECONDS
    while time.monotonic() < deadline:
        sessions = topology.master.query("SHOW PROCESSLIST")
        found = [str(row["Host"]) for row in sessions if str(row["Command"]).startswith("Binlog Dump")]
        if len(found) == len(topology.replicas):
            return found
        time.sleep(0.05)
    raise TimeoutError(f"the template's master has other dump threads than its replicas: {found}")


def _identity(server: MySQLServer) -> Identity:
    has_uuid = bool(server.query("SHOW GLOBAL VARIABLES LIKE 'server_uuid'"))
    return Identity(
        host=server.variable("report_host"),
        port=server.port,
        hostname=server.variable("hostname"),
        server_id=int(server.variable("server_id")),
        uuid=server.variable("server_uuid") if has_uuid else "",
    )


def _positions(server: MySQLServer) -> frozenset[int]:
    is_mysql = server.query("SHOW GLOBAL VARIABLES LIKE 'gtid_mode'")
    rows: list[dict[str, Any]] = server.query("SHOW BINARY LOG STATUS" if is_mysql else "SHOW MASTER STATUS")
    found = {int(rows[0]["Position"])}
    for row in map(modern_columns, server.query("SHOW REPLICA STATUS")):
        names = ("Read_Source_Log_Pos", "Exec_Source_Log_Pos", "Relay_Log_Pos")
        found |= {int(row[name]) for name in names}
    return frozenset(position for position in found if position > _WRITTEN)
