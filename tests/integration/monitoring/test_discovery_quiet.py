"""Healthy servers that a new node gets to know: nothing is wrong with them, however late it watches them."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from services.sandbox.accounts import Accounts
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.hosts.busy import busy_machine
from tests.support.mysql.servers import short_directory
from tests.support.nodes.node import Node

MakeNode = Callable[..., Node]
_WATCHED_SECONDS = 15


@pytest.fixture(scope="module")
def topologies(mariadbd: Mysqld) -> Iterator[list[MySQLTopology]]:
    with ExitStack() as endings:
        accounts, made = Accounts.random(), []
        for _ in range(5):
            topology = MySQLTopology(
                mariadbd, short_directory(), TopologySpec(replicas=2), die_with_parent=True
            )
            topology.accounts = accounts
            endings.callback(topology.stop)
            made.append(topology.start())
        yield made


def _discovered_quietly(make_node: MakeNode, topologies: list[MySQLTopology], folder: Path) -> None:
    """Discover the masters on a new node, and look at what it says of them and does."""
    hooks = folder / "hooks"
    account = topologies[0].accounts.orchestray
    node = make_node(
        {
            "MySQLTopologyUser": account.user,
            "MySQLTopologyPassword": account.password,
            "InstancePollSeconds": 1,
            "RecoverMasterClusterFilters": ["*"],
            "OnFailureDetectionProcesses": [f"echo {{failureType}} {{failedHost}}:{{failedPort}} >>{hooks}"],
        }
    )
    node.start()
    with ThreadPoolExecutor(len(topologies)) as threads:
        keys = [f"discover/{one.master.host}/{one.master.port}" for one in topologies]
        for found in threads.map(lambda path: node.get(path, 60), keys):
            assert found[0] == 200, found
    found_wrong = set()
    until = time.monotonic() + _WATCHED_SECONDS
    while time.monotonic() < until:
        for one in node.answers("replication-analysis", 5) or []:
            found_wrong.add((one["AnalyzedInstanceKey"]["Port"], one["Analysis"]))
        time.sleep(0.2)
    node.wait_instances([server for topology in topologies for server in topology.servers], 60)
    detected = node.api("audit-failure-detection")
    node.destroy()
    said = node.said
    print(said)
    assert not found_wrong, said
    assert not detected, said
    assert not hooks.exists(), hooks.read_text()


@pytest.mark.long
def test_healthy_servers_are_discovered_without_a_finding(
    make_node: MakeNode, topologies: list[MySQLTopology], tmp_path: Path
) -> None:
    _discovered_quietly(make_node, topologies, tmp_path)


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("time_over", range(10))
def test_healthy_servers_are_discovered_without_a_finding_each_time(
    make_node: MakeNode, topologies: list[MySQLTopology], tmp_path: Path, time_over: int
) -> None:
    """Every other time while others take all processors."""
    with busy_machine() if time_over % 2 else contextlib.nullcontext():
        _discovered_quietly(make_node, topologies, tmp_path)
