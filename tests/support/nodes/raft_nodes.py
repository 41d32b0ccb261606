"""A raft group of whole nodes on loopback, each with its own Ray head and SQLite file."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import repeat
from pathlib import Path
from typing import Any

from services.host.ports import free_port
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.folders import short_directory
from tests.support.hosts.namespaces import Namespace
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import REPLY_SECONDS, Node, settings_of
from tests.support.nodes.routine import Routine, empty_disk, member_of
from tests.support.waiting import wait_until

SECRET = "the secret of raft in a test"


def raft_settings(
    folder: Path, ports: Sequence[int], number: int, addresses: Sequence[str] = ()
) -> dict[str, object]:
    """Return the raft settings of member ``number``. Without ``addresses``, all members use 127.0.0.1."""
    members = [
        f"{address}:{port}" for address, port in zip(addresses or repeat("127.0.0.1"), ports, strict=False)
    ]
    return {
        "RaftEnabled": True,
        "RaftDataDir": str(folder / "raft"),
        "RaftBind": members[number],
        "RaftNodes": members,
        "RaftSecret": SECRET,
    }


class HostNode(Node):
    """A node in its own network namespace. API requests are sent from inside that namespace."""

    def __init__(self, folder: Path, settings: dict[str, object], host: Namespace) -> None:
        self.host = host
        super().__init__(folder, settings, command_prefix=host.command_prefix)

    def get(self, path: str, timeout_seconds: float = REPLY_SECONDS) -> tuple[int, Any]:
        with self.host.inside():
            return super().get(path, timeout_seconds)


class RaftNodes:
    """A raft group of nodes that monitor one topology."""

    def __init__(
        self,
        folder: Path,
        topology: MySQLTopology,
        cleanups: ExitStack,
        *,
        size: int = 3,
        hosts: Sequence[Namespace] = (),
        own: Callable[[int], Mapping[str, object]] = lambda number: {},
        **more: object,
    ) -> None:
        """Configure the nodes without starting them.

        ``hosts`` has a namespace for each node; without it, all use loopback. ``own`` returns the extra
        settings of a node, given its number.
        """
        self.topology, self.folder = topology, folder
        self._cleanups, self._settings = cleanups, more
        self.hosts = hosts
        self.ports = [free_port() for _ in range(size)]
        account = topology.accounts.orchestray
        self.nodes: list[Node] = []
        for number in range(size):
            node_folder = folder / str(number)
            node_folder.mkdir()
            addresses = [host.address for host in hosts]
            settings = settings_of(
                account,
                topology.master,
                **{**raft_settings(node_folder, self.ports, number, addresses), **more, **own(number)},
            )
            node = HostNode(node_folder, settings, hosts[number]) if hosts else Node(node_folder, settings)
            cleanups.callback(node.destroy)
            self.nodes.append(node)
        cleanups.callback(self._kill_all)  # faster than stopping them one by one
        self.routine = Routine(self.nodes, folder, self._new_node)

    def _new_node(self) -> Node:
        self.ports.append(free_port())
        node_folder = self.folder / str(len(self.ports))
        node_folder.mkdir()
        settings = {**raft_settings(node_folder, self.ports, -1), **self._settings}
        node = Node(
            node_folder, settings_of(self.topology.accounts.orchestray, self.topology.master, **settings)
        )
        self._cleanups.callback(node.destroy)
        return node

    def start(self) -> None:
        """Start the nodes, and wait until one is the leader and all have polled every server.

        They start one at a time, because Ray heads that start together can pick the same ports.
        """
        for node in self.nodes:
            node.start()
        wait_until(lambda: self.current_leader, 30, self.diagnostics)
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: node.wait_instances(self.topology.servers), self.nodes))

    def _kill_all(self) -> None:
        for node in self.running:
            node.tracker.kill_all()

    @property
    def running(self) -> list[Node]:
        return [node for node in self.nodes if node.tracker.processes()]

    @property
    def current_leader(self) -> Node | None:
        """Return the node that reports being the leader, or None unless exactly one does."""
        found = [node for node in self.running if node.leads_within(1)]
        return found[0] if len(found) == 1 else None

    def leader(self, seconds: float = 20) -> Node:
        return wait_until(lambda: self.current_leader, seconds, self.diagnostics)

    def others(self, *besides: Node) -> list[Node]:
        return [node for node in self.nodes if node not in besides]

    def member(self, node: Node) -> str:
        return member_of(node)

    @classmethod
    @contextmanager
    def started(
        cls, mysqld: Mysqld, *, replicas: int = 2, size: int = 3, **settings: Any
    ) -> Iterator[RaftNodes]:
        with cls.configured(mysqld, replicas=replicas, size=size, **settings) as nodes:
            nodes.start()
            yield nodes

    @classmethod
    @contextmanager
    def configured(
        cls, mysqld: Mysqld, *, replicas: int = 2, size: int = 3, **settings: Any
    ) -> Iterator[RaftNodes]:
        """Provide nodes with a running topology of their own during the block. The nodes are not started."""
        stage, folder = Stage(mysqld), short_directory()
        with ExitStack() as cleanups:
            cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
            cleanups.callback(stage.clear)
            yield cls(
                folder, stage.topology(TopologySpec(replicas=replicas)), cleanups, size=size, **settings
            )

    @staticmethod
    def kill(node: Node) -> None:
        """Send SIGKILL to all processes of a node, as if its host had failed."""
        node.tracker.kill_all()
        node.wait_exit(10)
        wait_until(lambda: not node.tracker.processes(), 10, node.tracker.processes)

    def wipe_disk(self, node: Node) -> None:
        """Delete the data of a stopped node, as if its disk had been lost."""
        assert not node.tracker.processes()
        empty_disk(node)

    def diagnostics(self) -> str:
        return "\n".join(f"--- {self.member(node)}\n{node.log_text}" for node in self.nodes)
