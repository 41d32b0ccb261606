"""``orchestray serve`` with a sandbox: it fails over and heals, and its servers end with the node."""

from __future__ import annotations

import os
import re
import signal
import time
from pathlib import Path

import pytest

from services.sandbox.binaries import Mysqld
from tests.integration.conftest import MakeNode
from tests.integration.deployment.leftovers import GONE_SECONDS, assert_nothing_left
from tests.support.hosts.promises import check_speed
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def test_the_sandbox_fails_over(make_node: MakeNode) -> None:
    """The test kills the PID that the sandbox prints for the master, and finds the failover in its output."""
    node = make_node(None, "--sandbox").start()
    pid = int(node.wait_for_log(r"kill the master:  kill -9 (\d+)\n")[1])
    master = re.search(rf"(127\.0\.0\.1:\d+) +pid {pid} +master", node.log_text)
    assert master is not None, node.log_text
    servers = re.findall(r"(127\.0\.0\.1:\d+) +pid \d+ ", node.log_text)
    assert len(servers) == 4
    wait_until(
        lambda: (
            len(seen := node.instances()) == 4
            and all(instance["IsLastCheckValid"] for instance in seen.values())
        ),
        40,
        lambda: node.log_text,
    )
    os.kill(pid, signal.SIGKILL)
    key = re.escape(master[1])
    promoted = node.wait_for_log(rf"recovery +promoted (127\.0\.0\.1:\d+) in place of {key}")[1]
    assert f"DeadMaster: {master[1]}" in node.log_text
    assert promoted in set(servers) - {master[1]}
    lines = node.log_text.splitlines()
    assert len(lines) < 60, "few lines: it is read by a person"
    assert all(len(line) < 400 for line in lines)
    began = time.monotonic()
    assert node.stop() == 0
    assert_nothing_left(node)  # no mysqld either
    check_speed(time.monotonic() - began, GONE_SECONDS)


def test_failover_works_without_pidfd(
    make_node: MakeNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "sitecustomize.py").write_text(
        "import os, signal\ndel os.pidfd_open, signal.pidfd_send_signal\n"
    )
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    node = make_node(None, "--sandbox", "--replicas", "2").start()
    pid = int(node.wait_for_log(r"kill the master:  kill -9 (\d+)\n")[1])
    wait_until(lambda: sum(instance["IsLastCheckValid"] for instance in node.instances().values()) == 3, 60)
    os.kill(pid, signal.SIGKILL)
    node.wait_for_log("promoted .* in place of", 30)
    assert node.stop() == 0
    assert_nothing_left(node)


@pytest.mark.parametrize("kind", ["mysql", "mariadb"])
def test_the_self_healing_sandbox_brings_a_killed_master_back(make_node: MakeNode, kind: str) -> None:
    node = make_node(None, "--sandbox", kind, "--self-healing", "--replicas", "2").start()
    pid = int(node.wait_for_log(r"kill the master:  kill -9 (\d+)\n")[1])
    master = node.wait_for_log(rf"(127\.0\.0\.1:\d+) +pid {pid} +master")[1]
    node.wait_for_log("enable-protection .* done", 40)
    os.kill(pid, signal.SIGKILL)
    node.wait_for_log(f"promoted .* in place of {master}")
    node.wait_for_log(f"add-semi-sync-replica of {master} done", 40)
    assert node.stop() == 0
    assert_nothing_left(node)


def test_a_mariadb_sandbox_with_an_intermediate_master_is_discovered(
    make_node: MakeNode, mariadbd: Mysqld
) -> None:
    options = ("--sandbox", "mariadb", "--replicas", "1", "--intermediate", "--no-semi-sync")
    node = make_node(None, *options).start()
    node.wait_for_log(r"sandbox: 3 MariaDB servers, asynchronous replication with GTID\n")
    servers = re.findall(r"(127\.0\.0\.1:\d+) +pid \d+ +(?:master|replica of (\S+))", node.log_text)
    master, middle, leaf = (server for server, _ in servers)
    assert [source for _, source in servers] == ["", master, middle]
    wait_until(
        lambda: (
            len(seen := node.instances()) == 3
            and all(instance["IsLastCheckValid"] for instance in seen.values())
        ),
        40,
        lambda: node.log_text,
    )
    assert node.instances()[leaf]["MasterKey"]["Port"] == int(middle.partition(":")[2])
    assert "the account lacks" not in node.log_text
    assert node.stop() == 0
    assert_nothing_left(node)


def test_sigterm_while_the_sandbox_starts_leaves_no_process(make_node: MakeNode) -> None:
    node = make_node(None, "--sandbox").launch()
    wait_until(lambda: any("mysqld" in title for title in node.tracker.processes().values()), 30)
    node.signal(signal.SIGTERM)
    assert node.wait_exit(GONE_SECONDS) == 0, node.log_text
    assert_nothing_left(node)


def test_the_sandbox_dies_with_a_killed_service(make_node: MakeNode) -> None:
    node = make_node(None, "--sandbox").launch()
    wait_until(lambda: any("gcs_server" in title for title in node.tracker.processes().values()), 60)
    assert any("mysqld" in title for title in node.tracker.processes().values())
    node.signal(signal.SIGKILL)
    node.wait_exit(5)
    assert_nothing_left(node)
