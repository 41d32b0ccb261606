"""A new node reports no problem for healthy servers, however long it takes to start polling them."""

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
from tests.support.folders import short_directory
from tests.support.hosts.busy import busy_machine
from tests.support.nodes.node import Node

MakeNode = Callable[..., Node]
_WATCHED_SECONDS = 15


@pytest.fixture(scope="module")
def topologies(mariadbd: Mysqld) -> Iterator[list[MySQLTopology]]:
    with ExitStack() as cleanup:
        accounts, started = Accounts.random(), []
        for _ in range(5):
            topology = MySQLTopology(
                mariadbd, short_directory(), TopologySpec(replicas=2), die_with_parent=True
            )
            topology.accounts = accounts
            cleanup.callback(topology.stop)
            started.append(topology.start())
        yield started


def _check_discovery_reports_no_problem(
    make_node: MakeNode, topologies: list[MySQLTopology], folder: Path
) -> None:
    """Discover the masters on a new node, and assert that it detects no failure and runs no hook."""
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
        keys = [f"discover/{topology.master.host}/{topology.master.port}" for topology in topologies]
        for found in threads.map(lambda path: node.get(path, 60), keys):
            assert found[0] == 200, found
    problems = set()
    until = time.monotonic() + _WATCHED_SECONDS
    while time.monotonic() < until:
        for entry in node.try_api("replication-analysis", 5) or []:
            problems.add((entry["AnalyzedInstanceKey"]["Port"], entry["Analysis"]))
        time.sleep(0.2)
    node.wait_instances([server for topology in topologies for server in topology.servers], 60)
    detected = node.api("audit-failure-detection")
    node.destroy()
    output = node.log_text
    print(output)
    assert not problems, output
    assert not detected, output
    assert not hooks.exists(), hooks.read_text()


@pytest.mark.long
def test_discovering_healthy_servers_reports_no_problem(
    make_node: MakeNode, topologies: list[MySQLTopology], tmp_path: Path
) -> None:
    _check_discovery_reports_no_problem(make_node, topologies, tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("is_busy", [False, True])
def test_repeated_discovery_of_healthy_servers_reports_no_problem(
    make_node: MakeNode, topologies: list[MySQLTopology], tmp_path: Path, is_busy: bool
) -> None:
    with busy_machine() if is_busy else contextlib.nullcontext():
        _check_discovery_reports_no_problem(make_node, topologies, tmp_path)
