"""Several MariaDB clusters that one node monitors, and that can fail together."""

from __future__ import annotations

import shutil
import sqlite3
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from services.sandbox.accounts import Accounts
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.folders import short_directory
from tests.support.nodes.node import Node, settings_of

_STARTED_AT_ONCE = 4
_MIB_PER_SERVER = 100


@dataclass(frozen=True)
class ManyClusters:
    node: Node
    topologies: Sequence[MySQLTopology]

    @staticmethod
    def kill_together(servers: Sequence[MySQLServer]) -> None:
        for server in servers:
            server.signal_kill()
        for server in servers:
            server.kill()

    @staticmethod
    def writable(topologies: Sequence[MySQLTopology]) -> list[list[MySQLServer]]:
        """Return the running, writable servers of each cluster."""
        return [
            [
                server
                for server in topology.servers
                if server.is_running and server.variable("read_only") == "0"
            ]
            for topology in topologies
        ]

    def started(self) -> Counter[int]:
        """Count the running and the finished recoveries by the port of the failed server."""
        return self._count_ports("SELECT port FROM recoveries")

    def ended(self) -> Counter[int]:
        """Count the finished recoveries by the port of the failed server."""
        return self._count_ports("SELECT port FROM recoveries WHERE ended_at <> ''")

    def _count_ports(self, query: str) -> Counter[int]:
        with closing(sqlite3.connect(f"file:{self.node.database}?mode=ro", uri=True)) as store:
            return Counter(port for (port,) in store.execute(query))


def _directory_of_servers(number: int) -> TemporaryDirectory[str]:
    """Create a folder, in memory if possible: on one disk, the servers slow each other and the store."""
    memory = Path("/dev/shm")
    has_room = memory.is_dir() and shutil.disk_usage(memory).free > number * _MIB_PER_SERVER * 2**20
    return TemporaryDirectory(prefix="orc-", dir=memory if has_room else None)


@contextmanager
def many_clusters(
    mariadbd: Mysqld, specs: Sequence[TopologySpec], **settings: object
) -> Iterator[ManyClusters]:
    """Run the clusters, and a node that has discovered them all."""
    accounts = Accounts.random()
    with ExitStack() as cleanups:
        parent = Path(cleanups.enter_context(_directory_of_servers(sum(spec.servers for spec in specs))))

        def start(numbered: tuple[int, TopologySpec]) -> MySQLTopology:
            number, spec = numbered
            topology = MySQLTopology(mariadbd, parent / str(number), spec, die_with_parent=True)
            topology.accounts = accounts
            cleanups.callback(topology.stop)
            return topology.start()

        with ThreadPoolExecutor(_STARTED_AT_ONCE) as pool:
            topologies = list(pool.map(start, enumerate(specs)))
        folder = short_directory()
        cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
        masters = [topology.master for topology in topologies]
        node = Node(folder, settings_of(accounts.orchestray, *masters, **settings))
        cleanups.callback(node.destroy)
        node.start()
        node.wait_instances([server for topology in topologies for server in topology.servers], 60)
        yield ManyClusters(node, topologies)
