"""``orchestray serve`` reports killed processes and their cause. The kernel's OOM killer is the real one."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from services.host.processes import Process
from tests.integration.conftest import MakeNode
from tests.integration.deployment.leftovers import assert_nothing_left
from tests.support.nodes.node import Node
from tests.support.waiting import MARGIN, wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def group() -> Iterator[Path]:
    """Yield a new memory control group (version 1) within the test's own."""
    own = re.search(r"^\d+:memory:/(.*)$", Path("/proc/self/cgroup").read_text(), re.MULTILINE)
    if own is None:
        pytest.skip("the memory controller of cgroup v1 is missing")
    folder = Path("/sys/fs/cgroup/memory", own[1], f"orchestray-test-{os.getpid()}")
    try:
        folder.mkdir()
    except OSError as error:
        pytest.skip(f"a control group cannot be created: {error}")
    yield folder
    wait_until(lambda: not (folder / "cgroup.procs").read_text(), 10)
    folder.rmdir()


def _limit(group: Path, mebibytes: int) -> tuple[str, ...]:
    """Set the group's limit, and return the prefix that runs a command in it."""
    (group / "memory.limit_in_bytes").write_text(f"{mebibytes}M")
    (group / "memory.swappiness").write_text("0")
    return "/bin/sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs")


def _kill_actors(node: Node) -> None:
    for pid, title in node.tracker.processes().items():
        if title.startswith("ray::"):
            with suppress(ProcessLookupError):
                Process.of(pid).signal(signal.SIGKILL)


def test_a_killed_actor_is_logged_with_its_signal_and_a_normal_stop_is_not(make_node: MakeNode) -> None:
    node = make_node().start()
    leader = node.actor("leader")
    assert leader.signal(signal.SIGKILL)
    node.wait_for_log(rf"the Leader actor \(PID {leader.pid}\) was killed by SIGKILL")
    wait_until(lambda: node.leads, 20)
    assert node.stop() == 0
    assert node.log_text.count("killed by") == 1
    assert "memory" not in node.log_text


def test_a_node_exits_if_a_killed_actor_is_not_replaced(make_node: MakeNode) -> None:
    """Pausing the fork server has the same effect as the death of a worker that is still starting."""
    node = make_node().start()
    leader = node.actor("leader")
    for pid, title in node.tracker.processes().items():
        if "actors.processes.head" in title:
            with suppress(ProcessLookupError):
                Process.of(pid).signal(signal.SIGSTOP)
    assert leader.signal(signal.SIGKILL)
    assert node.wait_exit(75) == 1
    assert "Ray has not replaced the killed Leader actor" in node.log_text
    assert_nothing_left(node)


def test_a_start_whose_processes_keep_dying_fails_with_few_log_lines(make_node: MakeNode) -> None:
    node, began = make_node().launch(), time.monotonic()
    wait_until(lambda: _kill_actors(node) or node.exited, 40, lambda: node.log_text)
    assert node.exit_code == 1
    assert "the node cannot start, because its processes were killed" in node.log_text
    lines = [line for line in node.log_text.splitlines() if "killed by SIGKILL" in line]
    assert 1 <= len(lines) <= 2 + (time.monotonic() - began) / 10
    assert_nothing_left(node)


def test_a_node_whose_memory_limit_is_too_low_exits_and_names_it(group: Path, make_node: MakeNode) -> None:
    node = make_node(command_prefix=_limit(group, 200)).launch()
    assert node.wait_exit(120) == 1
    assert "the memory limit of 200 MiB was reached" in node.log_text.splitlines()[-1]


def test_the_health_names_the_memory_limit_even_after_the_gateway_is_replaced(
    group: Path, make_node: MakeNode
) -> None:
    prefix = _limit(group, 1200)

    def exceed_limit() -> None:
        command = [*prefix, sys.executable, "-c", "b'x' * 2**31"]
        assert subprocess.call(command, timeout=60 * MARGIN) == -signal.SIGKILL

    def warnings() -> str:
        return str((node.try_api("health") or {}).get("Warnings"))

    exceed_limit()  # a kill before the start is not the node's
    node = make_node(command_prefix=prefix).start()
    wait_until(lambda: node.try_api("health"), 20)
    assert "memory" not in warnings()
    exceed_limit()
    message = "the memory limit of 1200 MiB was reached, and the kernel has killed 1 process "
    wait_until(lambda: message in warnings(), 10, warnings)
    node.wait_for_log(message)
    gateway = node.actor("gateway")
    assert gateway.signal(signal.SIGKILL)
    wait_until(lambda: not gateway.is_alive and message in warnings(), 20, warnings)
