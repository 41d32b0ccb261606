"""With more servers than probes, each probe gets its assigned servers, and every server is polled."""

from __future__ import annotations

import contextlib
import re
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from services.sandbox.accounts import Accounts
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.folders import short_directory
from tests.support.hosts.busy import busy_machine
from tests.support.hosts.promises import Promise
from tests.support.nodes.node import Node, settings_of
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

MakeNode = Callable[..., Node]

_FORGET_MOST = """
import asyncio, sys
from dataclasses import replace
import actors.topology.topology_actor  # or Ray imports it within the time limit of the first call
from actors.clients import ProbeClient, TopologyClient
from actors.node import connect
from actors.probe import Place

async def forget_most(name):
    wanted = await TopologyClient().assignment(name, Place("", 0))
    left = replace(wanted, keys=wanted.keys[:1], number=1)
    await ProbeClient(name).assign(left)
    print(*(key.port for key in wanted.keys[1:]))

connect(sys.argv[1])
asyncio.run(forget_most(sys.argv[2]))
"""
"""A script that leaves a probe with one server, as if it had missed the call with its new assignment."""


@contextlib.contextmanager
def clusters(mariadbd: Mysqld, number: int, replicas: int) -> Iterator[list[MySQLTopology]]:
    with ExitStack() as cleanup:
        accounts, started = Accounts.random(), []
        spec = TopologySpec(replicas=replicas)
        for _ in range(number):
            topology = MySQLTopology(mariadbd, short_directory(), spec, die_with_parent=True)
            topology.accounts = accounts
            cleanup.callback(topology.stop)
            started.append(topology.start())
        yield started


def servers_of(topologies: Sequence[MySQLTopology]) -> list[MySQLServer]:
    return [server for topology in topologies for server in topology.servers]


def start_node(make_node: MakeNode, topologies: Sequence[MySQLTopology], probes: int) -> Node:
    """Start a node that discovers all servers from their masters."""
    account = topologies[0].accounts.orchestray
    seeds = [topology.master for topology in topologies]
    return make_node(settings_of(account, *seeds, ProbeActorsMax=probes)).start()


def unpolled_warnings(node: Node) -> list[str]:
    return [warning for warning in node.api("health")["Warnings"] if "not polled" in warning]


def drop_assignment(node: Node, probe: str) -> set[int]:
    """Make the probe drop all but one of its servers, and return the ports of the dropped servers."""
    raylet = Path(f"/proc/{node.ray_process('raylet').pid}/cmdline").read_bytes().decode()
    address = re.search(r"--gcs-address=([\d.:]+)", raylet)
    assert address is not None, raylet
    token = node.node_file("ray-token").read_text()
    done = subprocess.run(
        [sys.executable, "-c", _FORGET_MOST, address[1], probe],
        env={
            **node.tracker.environment,
            "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",
            "RAY_AUTH_MODE": "token",
            "RAY_AUTH_TOKEN": token,
        },
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return {int(port) for port in done.stdout.split()}


def select_count(server: MySQLServer) -> int:
    return int(server.status("Com_select"))


@pytest.mark.long
@pytest.mark.with_ray
def test_a_probe_that_missed_its_assignment_gets_it_within_three_intervals(
    mariadbd: Mysqld, make_node: MakeNode
) -> None:
    with clusters(mariadbd, 2, 2) as topologies:
        node = start_node(make_node, topologies, probes=2)
        servers = servers_of(topologies)
        node.wait_instances(servers)
        wait_until(lambda: not unpolled_warnings(node), 20, lambda: unpolled_warnings(node))
        missed = drop_assignment(node, "probe-pack:1")
        promise = Promise(3)
        assert missed  # the assignment of servers to probes depends on their ports
        lost = [server for server in servers if server.port in missed]
        before = [select_count(server) for server in lost]
        promise.wait_for(
            lambda: all(select_count(server) > count for server, count in zip(lost, before, strict=True))
        )


@pytest.mark.long
@pytest.mark.with_ray
@pytest.mark.timeout(1200)
def test_forty_servers_are_all_polled_however_busy_the_machine_is(
    mariadbd: Mysqld, make_node: MakeNode
) -> None:
    with clusters(mariadbd, 4, 9) as topologies:
        servers = servers_of(topologies)
        for _ in range(5):
            with busy_machine():
                node = start_node(make_node, topologies, probes=4)
                node.wait_instances(servers, 120)
                wait_until(
                    lambda node=node: not unpolled_warnings(node),
                    60,
                    lambda node=node: unpolled_warnings(node),
                )
            node.destroy()
