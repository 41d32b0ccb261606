"""Three real raft nodes over TLS, each with its state on its own small disks (tmpfs), face a certificate from
another CA and full disks.
"""

from __future__ import annotations

import errno
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from services.leadership.raft.config import TlsFiles
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.folders import short_directory
from tests.support.hosts.certificates import Authority
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import Node
from tests.support.nodes.raft_nodes import RaftNodes
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

_DISK = "size=24m"


def _tls(files: TlsFiles) -> dict[str, object]:
    return {
        "RaftSSLCertFile": str(files.certificate),
        "RaftSSLPrivateKeyFile": str(files.key),
        "RaftSSLCAFile": str(files.authority),
    }


class Disks:
    """Two small disks for each node: one for ``raft`` and one for ``store``."""

    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        self._folder = folder
        for number in range(3):
            for disk in ("raft", "store"):
                self._mount(self.path(number, disk), cleanup)

    def path(self, number: int, disk: str) -> Path:
        return self._folder / f"{disk}-{number}"

    @staticmethod
    def _mount(place: Path, cleanup: ExitStack) -> None:
        place.mkdir()
        done = subprocess.run(
            ["mount", "-t", "tmpfs", "-o", _DISK, "none", str(place)],
            check=False, capture_output=True, text=True, timeout=10,
        )  # fmt: skip
        if done.returncode != 0:
            pytest.skip(f"no small disk can be mounted here: {done.stderr.strip()}")
        cleanup.callback(subprocess.run, ["umount", "-l", str(place)], check=True, timeout=10)

    @contextmanager
    def full(self, number: int, disk: str) -> Iterator[None]:
        """Fill the disk to the last byte for the duration of the block."""
        filler = self.path(number, disk) / "filler"
        try:
            with filler.open("wb", buffering=0) as file:
                size = 1024 * 1024
                while size:
                    try:
                        file.write(os.urandom(size))
                    except OSError as error:
                        assert error.errno == errno.ENOSPC
                        size //= 2
            yield
        finally:
            filler.unlink()


@pytest.fixture(scope="module")
def cleanup() -> Iterator[ExitStack]:
    with ExitStack() as cleanup:
        yield cleanup


@pytest.fixture(scope="module")
def folder(cleanup: ExitStack) -> Path:
    folder = short_directory()
    cleanup.callback(shutil.rmtree, folder, ignore_errors=True)
    return folder


@pytest.fixture(scope="module")
def authority(folder: Path) -> Authority:
    return Authority(folder / "authority")


@pytest.fixture(scope="module")
def disks(folder: Path, cleanup: ExitStack) -> Disks:
    if os.geteuid() != 0:
        pytest.skip("small disks are mounted as root only")
    return Disks(folder, cleanup)


@pytest.fixture(scope="module")
def setup(mysqld: Mysqld, folder: Path, disks: Disks, authority: Authority, cleanup: ExitStack) -> RaftNodes:
    stage = Stage(mysqld)
    cleanup.callback(stage.clear)
    files = authority.files("127.0.0.1")

    def own(number: int) -> Mapping[str, object]:
        return {
            **_tls(files),
            "RaftSecret": None,
            "RaftDataDir": str(disks.path(number, "raft")),
            "SQLite3DataFile": str(disks.path(number, "store") / "orchestray.db"),
            "NodeDirectory": str(folder / str(number) / "node"),
        }

    topology = stage.topology(TopologySpec(replicas=2))
    setup = RaftNodes(folder, topology, cleanup, own=own)
    setup.start()
    return setup


def _wait_until_healthy(setup: RaftNodes) -> None:
    for node in setup.nodes:
        wait_until(lambda node=node: node.get("health")[0] == 200, 30, lambda node=node: node.get("health"))
        wait_until(lambda node=node: node.try_api("raft-health") == "healthy", 30, setup.diagnostics)


def _wait_for_rule_on_all_nodes(setup: RaftNodes, rule: str) -> None:
    key = str(setup.topology.replicas[1].key)

    def has_rule(node: Node) -> bool:
        known = node.instances().get(key)
        return bool(known) and known["PromotionRule"] == rule

    for node in setup.nodes:
        wait_until(lambda node=node: has_rule(node), 20, setup.diagnostics)


def _check_nodes_agree_over_tls(setup: RaftNodes) -> None:
    _wait_until_healthy(setup)
    setup.leader().api(f"register-candidate/127.0.0.1/{setup.topology.replicas[1].port}/prefer")
    _wait_for_rule_on_all_nodes(setup, "prefer")


def _check_a_certificate_from_another_ca_is_rejected(setup: RaftNodes, folder: Path) -> None:
    leader = setup.leader()
    node = setup.others(leader)[0]
    assert node.stop() == 0
    right = {name: node.settings[name] for name in _tls(TlsFiles(Path(), Path(), Path()))}
    wrong = Authority(folder / "wrong")
    node.configure(**_tls(wrong.files("127.0.0.1")))
    node.start()
    error = wait_until(
        lambda: _error_containing(node, "raft-health", "certificate is not accepted"), 20, setup.diagnostics
    )
    assert str(wrong.file) in error
    assert "RaftSSLCAFile" in error or "signed by the authority" in error
    assert setup.current_leader is leader, "the others go on, undisturbed"
    assert len(node.api("all-instances")) == 3
    assert node.stop() == 0
    node.configure(**right)
    node.start()
    _wait_until_healthy(setup)


def _error_containing(node: Node, path: str, text: str) -> str | None:
    status, reply = node.get(path)
    return reply["Message"] if status == 500 and text in str(reply) else None


def _check_a_leader_with_a_full_disk_steps_down(
    setup: RaftNodes, disks: Disks, disk: str, expected_error: str
) -> None:
    """Check that another node leads while the disk is full, and that the old leader then catches up."""
    _wait_until_healthy(setup)
    full, replica = setup.leader(), setup.topology.replicas[1]
    others = setup.others(full)
    change = _make_writer(full, replica.port)
    with disks.full(setup.nodes.index(full), disk):
        wait_until(lambda: change() and any(node.leads for node in others), 30, setup.diagnostics)
        wait_until(lambda: not full.leads, 10, setup.diagnostics)
        error = wait_until(
            lambda: _error_containing(full, "health", expected_error), 20, lambda: full.get("health")
        )
        assert str(disks.path(setup.nodes.index(full), disk)) in error
        new_leader = next(node for node in others if node.leads)
        rule = "prefer_not" if disk == "raft" else "neutral"
        new_leader.api(f"register-candidate/127.0.0.1/{replica.port}/{rule}")
        assert len(full.api("all-instances")) == 3, "it watches, and serves reads"
        assert not full.leads
    _wait_until_healthy(setup)
    _wait_for_rule_on_all_nodes(setup, rule)


def _make_writer(node: Node, port: int) -> Callable[[], bool]:
    """Return a function that makes the node write to its disks, as long as it is the leader."""

    def change() -> bool:
        reply: Any = node.get(f"register-candidate/127.0.0.1/{port}/must_not")
        return reply is not None

    return change


def _check_failover_while_the_leaders_disk_is_full(setup: RaftNodes, disks: Disks) -> None:
    """Check that the master is recovered exactly once, although the leader may change during the recovery."""
    _wait_until_healthy(setup)
    topology = setup.topology
    full = setup.leader()
    for node in setup.nodes:
        node.wait_settled(topology.master, topology.replicas)
    with disks.full(setup.nodes.index(full), "raft"):
        topology.master.kill()
        promoted = wait_until(
            lambda: next(
                (server for server in topology.replicas if server.variable("read_only") == "0"), None
            ),
            30,
            setup.diagnostics,
        )
        (replica,) = [server for server in topology.replicas if server is not promoted]
        setup.leader(30).wait_settled(promoted, [replica])
    _wait_until_healthy(setup)
    for node in setup.nodes:
        successful = wait_until(
            lambda node=node: [
                recovery for recovery in node.try_api("audit-recovery") or [] if recovery["IsSuccessful"]
            ],
            20,
        )
        assert len(successful) == 1
    assert [server for server in topology.replicas if server.variable("read_only") == "0"] == [promoted]


def test_members_survive_a_foreign_certificate_and_full_disks(
    setup: RaftNodes, folder: Path, disks: Disks
) -> None:
    _check_nodes_agree_over_tls(setup)
    _check_a_certificate_from_another_ca_is_rejected(setup, folder)
    _check_a_leader_with_a_full_disk_steps_down(setup, disks, "raft", "is full")
    _check_a_leader_with_a_full_disk_steps_down(setup, disks, "store", "is out of disk space")
    _check_failover_while_the_leaders_disk_is_full(setup, disks)
