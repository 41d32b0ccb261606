"""The Leader actor of one of three real nodes is paused (SIGSTOP) for longer than its raft lease.

It resumes after another node has been elected and has recovered the master. The servers' general logs show
that no statement of the older term takes effect after that.
"""

from __future__ import annotations

import re
import shutil
import signal
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from services.host.processes import Process
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.folders import short_directory
from tests.support.mysql.general_log import general_log, start_general_log
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import Node
from tests.support.nodes.raft_nodes import RaftNodes
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.with_ray]

_TERM_COMMENT = re.compile(r"/\* orchestray term=(\d+) step=\S+ \*/")


class PauseHook:
    """A hook that pauses the Leader that runs it, once for each call of ``arm``."""

    def __init__(self, folder: Path) -> None:
        self._armed, self._done = folder / "armed", folder / "stopped"
        write_pid = f"echo $PPID > {self._done}.new && mv {self._done}.new {self._done}"
        self.hook = f"if rm {self._armed} 2>/dev/null; then {write_pid}; kill -STOP $PPID; fi"

    def arm(self) -> None:
        self._done.unlink(missing_ok=True)
        self._armed.touch()

    @property
    def stopped(self) -> bool:
        return self._done.exists() and Process.of(int(self._done.read_text())).is_paused


@pytest.fixture(scope="module")
def folder() -> Iterator[Path]:
    folder = short_directory()
    yield folder
    shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture(scope="module")
def pause_hook(folder: Path) -> PauseHook:
    return PauseHook(folder)


@pytest.fixture(scope="module")
def setup(mysqld: Mysqld, folder: Path, pause_hook: PauseHook) -> Iterator[RaftNodes]:
    stage = Stage(mysqld)
    with ExitStack() as cleanup:
        cleanup.callback(stage.clear)
        topology = stage.topology(TopologySpec(replicas=3, semi_sync="lossless"))
        setup = RaftNodes(
            folder,
            topology,
            cleanup,
            FenceProcesses=[pause_hook.hook],  # runs just before the candidate is made writable
            RestartLeaderAfterSeconds=120,  # the watchdog must not kill the paused Leader
        )
        setup.start()
        yield setup


def _wait_for_other_leader(setup: RaftNodes, paused: Node) -> Node:
    return wait_until(
        lambda: next((node for node in setup.others(paused) if node.leads), None), 20, setup.diagnostics
    )


def _writable(servers: list[MySQLServer]) -> list[MySQLServer]:
    return [server for server in servers if server.variable("read_only") == "0"]


def _assert_no_older_term_after_a_newer(servers: list[MySQLServer]) -> set[int]:
    """Return the terms in the general logs, which list statements in order, before they are executed."""
    seen: set[int] = set()
    for server in servers:
        newest = 0
        for entry in general_log(server, "orchestray term="):
            for term in map(int, _TERM_COMMENT.findall(entry.text)):
                assert term >= newest, f"{server.key}: {entry} came after term {newest}"
                newest = max(newest, term)
                seen.add(term)
    return seen


def _resume(setup: RaftNodes, paused: Node, leader: Process) -> None:
    """Resume the Leader, and wait until it finds that it is no longer the leader."""
    before = paused.log_text.count("is no longer the leader")
    assert leader.signal(signal.SIGCONT)
    wait_until(lambda: paused.log_text.count("is no longer the leader") > before, 20, setup.diagnostics)
    wait_until(lambda: paused.try_api("raft-state") == "Follower", 20, setup.diagnostics)


def _check_a_pause_during_a_recovery(setup: RaftNodes, pause_hook: PauseHook) -> None:
    """Pause the Leader between its last preparation and making the candidate writable."""
    topology = setup.topology
    for node in setup.nodes:
        node.wait_settled(topology.master, topology.replicas)
    for server in topology.replicas:
        start_general_log(server)
    leaders = {node: node.actor("leader") for node in setup.nodes}  # the lead may change until the kill
    pause_hook.arm()
    topology.master.kill()
    wait_until(lambda: pause_hook.stopped, 30, setup.diagnostics)
    ((paused, leader),) = (item for item in leaders.items() if item[1].is_paused)
    assert not _writable(list(topology.replicas)), "no server is writable yet"
    new_leader = _wait_for_other_leader(setup, paused)
    (promoted,) = wait_until(lambda: _writable(list(topology.replicas)), 30, setup.diagnostics)
    others = [server for server in topology.replicas if server is not promoted]
    new_leader.wait_settled(promoted, others)
    _resume(setup, paused, leader)
    for node in setup.nodes:
        node.wait_settled(promoted, others)
    assert _writable(list(topology.replicas)) == [promoted]
    terms = _assert_no_older_term_after_a_newer(list(topology.replicas))
    assert len(terms) == 2, f"the paused one had begun, and the other completed: {terms}"
    recoveries = wait_until(  # the outcome is stored after the last change to a server
        lambda: [recovery for recovery in new_leader.api("audit-recovery") if recovery["IsSuccessful"]],
        20,
        setup.diagnostics,
    )
    assert len(recoveries) == 1
    wait_until(lambda: len(paused.api("audit-recovery")) == len(new_leader.api("audit-recovery")), 10)


def _check_a_pause_while_the_cluster_is_healthy(setup: RaftNodes) -> None:
    """Kill the master while the Leader is paused. After another node's failover, its stale view must do no
    harm.
    """
    topology, paused = setup.topology, setup.leader()
    leader = paused.actor("leader")
    servers = list(topology.replicas)
    (master,) = _writable(servers)
    rest = [server for server in servers if server is not master]
    for node in setup.nodes:
        node.wait_settled(master, rest)
    for server in rest:
        start_general_log(server)
    assert leader.signal(signal.SIGSTOP)
    assert leader.wait_paused(5)
    new_leader = _wait_for_other_leader(setup, paused)
    master.kill()
    (promoted,) = wait_until(lambda: _writable(rest), 30, setup.diagnostics)
    (last,) = [server for server in rest if server is not promoted]
    new_leader.wait_settled(promoted, [last])
    _resume(setup, paused, leader)
    for node in setup.nodes:
        node.wait_settled(promoted, [last])
    assert _writable(rest) == [promoted]
    assert len(_assert_no_older_term_after_a_newer(rest)) == 1, "the paused one did nothing at all"


def test_a_paused_leader_changes_nothing_when_it_resumes(setup: RaftNodes, pause_hook: PauseHook) -> None:
    _check_a_pause_during_a_recovery(setup, pause_hook)
    _check_a_pause_while_the_cluster_is_healthy(setup)
