"""The clusters that scripts/pictures shows, and what happens to them."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from services.sandbox.accounts import account_statements
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec

_PORT = 3306


@dataclass(frozen=True)
class PicturedCluster:
    alias: str
    spec: TopologySpec

    @property
    def hosts(self) -> list[str]:
        return [f"{self.alias}-db{number}" for number in range(1, self.spec.servers + 1)]


CLUSTERS = (
    PicturedCluster("orders", TopologySpec(replicas=5, below_last=2, semi_sync="lossless")),
    PicturedCluster("inventory", TopologySpec(replicas=3, semi_sync="lossless")),
    PicturedCluster("invoices", TopologySpec(replicas=2, semi_sync="lossless")),
    PicturedCluster("search", TopologySpec(replicas=1)),
    PicturedCluster("users", TopologySpec(replicas=2, semi_sync="lossless")),
)

_CENTERS = "ELT(1 + @@server_id % 3, 'fra1', 'fra2', 'ams1')"
SETTINGS: dict[str, object] = {
    "RecoverMasterClusterFilters": ["*"],
    "DetectClusterAliasQuery": "SELECT SUBSTRING_INDEX(@@report_host, '-db', 1)",
    "DetectDataCenterQuery": f"SELECT {_CENTERS}",
    "InstancePollSeconds": 1,
    "HostnameResolveMethod": "none",
    "PostMasterFailoverProcesses": ["echo told the on-call database team"],
}


def address(host: str) -> str:
    """Return the loopback address of a host name."""
    alias, _, number = host.partition("-db")
    cluster = next(at for at, pictured in enumerate(CLUSTERS, 1) if pictured.alias == alias)
    return f"127.0.{cluster}.{number}"


class NamedTopology(MySQLTopology):
    """A topology whose servers each listen on port 3306 of their own host name."""

    def __init__(self, mysqld: Mysqld, folder: Path, cluster: PicturedCluster) -> None:
        super().__init__(mysqld, folder, cluster.spec, die_with_parent=True)
        self._hosts = cluster.hosts

    def _make(self, name: str) -> MySQLServer:
        number = int(name.removeprefix("replica") or 0) if name != "master" else 0
        host = self._hosts[number]
        ip = address(host)
        parts = [int(part) for part in ip.split(".")[2:]]
        options = self._options(is_master=name == "master")
        options |= {"bind-address": ip, "server-id": str(parts[0] * 30 + parts[1])}
        server = MySQLServer(self._mysqld, self.folder / name, options, die_with_parent=True)
        server.host, server.port = host, _PORT  # type: ignore[misc]
        with self._making:
            self._made.append(server)
        server.start()
        flavour = self.flavour
        server.execute(
            *account_statements(self.accounts, flavour.grants, flavour.reads, table=flavour.account_table)
        )
        return server


def cause_problems(topologies: dict[str, MySQLTopology], change: Callable[[str], Any]) -> None:
    """Cause every condition that the pictures show, except dead masters. ``change`` requests a route."""
    orders = topologies["orders"]
    delayed, downtimed, broken = orders.replicas[3], orders.replicas[2], orders.below[0]
    change(f"delay-replication/{delayed.host}/{delayed.port}/3600")
    change(f"register-candidate/{delayed.host}/{delayed.port}/must_not")
    change(f"register-candidate/{orders.replicas[0].host}/{_PORT}/prefer")
    change(f"begin-downtime/{downtimed.host}/{_PORT}?owner=dba&reason=Trying%20new%20disks&duration=2h")
    change(f"tag/{broken.host}/{_PORT}?tag=purpose=reports")
    change(f"register-candidate/{topologies['search'].replicas[0].host}/{_PORT}/must_not")
    new = topologies["users"].replicas[0]
    change(f"graceful-master-takeover/users/{new.host}/{_PORT}")
    broken.execute(
        "SET GLOBAL super_read_only = OFF",
        "SET SESSION sql_log_bin = 0",
        "CREATE TABLE app.line_items (id INT PRIMARY KEY)",
        "SET GLOBAL super_read_only = ON",
    )
    orders.master.execute("CREATE TABLE app.line_items (id INT PRIMARY KEY)")


def wait_until(condition: Callable[[], object], what: str, seconds: float = 60.0) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"pictures: not within {seconds:g} s: {what}")
        time.sleep(0.1)
