"""Run three nodes on a shared store, kill the leader, and time the handover."""

from __future__ import annotations

import shutil
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from services.sandbox.binaries import find_mariadbd, find_mysqld
from tests.support.backends.clusters import SIZE
from tests.support.backends.pairs import Pair
from tests.support.backends.synchronous import SynchronousSetup
from tests.support.folders import server_directory
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import START_SECONDS, Node
from tests.support.outside.documented_haproxy import HAProxy
from tests.support.waiting import wait_until

PATIENCE_SECONDS = 90
_CHECK_SECONDS = 0.02


@dataclass(frozen=True)
class SharedStore:
    """A store that all nodes reach with the same ``settings``."""

    settings: Mapping[str, object]
    pair: Pair | None = None
    proxy: HAProxy | None = None

    def restore_servers(self) -> None:
        """Do nothing: no server of a shared store is ever killed."""


@contextmanager
def running_shared_store(name: str) -> Iterator[SharedStore]:
    """Run a store during the block. ``name`` is one of `SHARED`."""
    folder = server_directory()
    with ExitStack() as cleanups:
        cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
        if name == "sqlite":
            yield SharedStore({"BackendDB": "sqlite", "SQLite3DataFile": str(folder / "orchestray.db")})
            return
        stage = Stage(find_mariadbd() if name == "mariadb-pair" else find_mysqld())
        cleanups.callback(stage.clear)
        if name == "mysql":
            server = stage.server()
            yield SharedStore(mysql_settings(server.port, server.user, server.password))
            return
        pair = Pair(stage)
        proxy = HAProxy(folder, "orchestray-db", "bind :3306", pair.proxy_addresses)
        cleanups.callback(proxy.stop)
        yield SharedStore(mysql_settings(proxy.port, pair.account, pair.password), pair, proxy)


SHARED = ("mariadb-pair", "mysql", "sqlite")


def mysql_settings(port: int, user: str, password: str, host: str = "127.0.0.1") -> dict[str, object]:
    return {
        "BackendDB": "mysql",
        "MySQLOrchestratorHost": host,
        "MySQLOrchestratorPort": port,
        "MySQLOrchestratorDatabase": "orchestray",
        "MySQLOrchestratorUser": user,
        "MySQLOrchestratorPassword": password,
    }


def settings_of(setup: SynchronousSetup | SharedStore, number: int) -> Mapping[str, object]:
    if isinstance(setup, SharedStore):
        return setup.settings
    backend = setup.backend(number)
    return {
        "BackendDB": "mysql",
        "MySQLOrchestratorHost": backend.host,
        "MySQLOrchestratorPort": backend.port,
        "MySQLOrchestratorDatabase": backend.database,
        "MySQLOrchestratorUser": backend.user,
        "MySQLOrchestratorPassword": backend.password.reveal(),
        "MySQLOrchestratorRejectReadOnly": backend.rejects_read_only,
    }


@contextmanager
def nodes_on(
    setup: SynchronousSetup | SharedStore, settings: Sequence[Mapping[str, object]] = ({}, {}, {})
) -> Iterator[list[Node]]:
    """Run three nodes, the first as leader. Node n uses server n, and also gets ``settings[n]``."""
    with ExitStack() as cleanups:
        nodes = []
        for number in range(SIZE):
            folder = server_directory()
            cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
            node = Node(folder, {**settings_of(setup, number), **settings[number]})
            node.configure(NodeDirectory=str(folder / "node"))
            cleanups.callback(node.destroy)
            nodes.append(node)
        for number, node in enumerate(nodes):
            node.start()
            if number == 0:
                wait_until(lambda: nodes[0].leads, START_SECONDS, lambda: nodes[0].log_text)
        yield nodes


def wait_for_leader(nodes: Sequence[Node]) -> Node:
    return wait_until(
        lambda: next((node for node in nodes if node.leads_within(1)), None),
        PATIENCE_SECONDS,
        lambda: "\n".join(node.log_text[-2000:] for node in nodes),
    )


def kill_leader(
    setup: SynchronousSetup | SharedStore,
    nodes: Sequence[Node],
    *,
    with_database: bool,
    also: Callable[[], None] = lambda: None,
) -> tuple[Node, Node, float]:
    """Kill the leader and call ``also``. Return the old leader, the new one and the seconds in between."""
    lost = wait_for_leader(nodes)
    others = [node for node in nodes if node is not lost]
    leads: dict[str, float] = {}
    found = threading.Event()

    def check_until_leader(node: Node) -> None:
        while not found.is_set():
            if node.leads_within(1):
                leads.setdefault(node.url, time.monotonic())
                found.set()
            time.sleep(_CHECK_SECONDS)

    if with_database:
        assert isinstance(setup, SynchronousSetup)
        setup.cluster.servers[setup.writer_of(nodes.index(lost))].signal_kill()
    began = time.monotonic()
    lost.tracker.kill_all()
    also()
    threads = [threading.Thread(target=check_until_leader, args=(node,)) for node in others]
    for thread in threads:
        thread.start()
    in_time = found.wait(PATIENCE_SECONDS)
    found.set()
    for thread in threads:
        thread.join()
    assert in_time, "\n".join(node.log_text[-3000:] for node in others)
    url, at = min(leads.items(), key=lambda item: item[1])
    return lost, next(node for node in others if node.url == url), at - began
