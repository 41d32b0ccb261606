"""Runs the commands of docs/start/tutorial.md in a real sandbox, and checks the quoted output.

The page has three kinds of code blocks: ``sh`` holds commands, ``text`` their output, and ``log`` the output
of the node. Only the node's URL and the way to find the ``orchestray`` program are substituted.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.integration.conftest import MakeNode
from tests.support.nodes.node import ORCHESTRAY, Node, orchestray
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

DEFAULT_URL = "http://127.0.0.1:3000"
STEP_SECONDS = 30


def missing_lines(quote: str, output: str) -> list[str]:
    """Return the quoted lines that the output lacks.

    Numbers and spacing may differ, and ``…`` is any text. Order is ignored, because steps run in parallel.
    """

    def normalize(text: str) -> str:
        return re.sub(r" +", " ", re.sub(r"\d[^\s,]*", "N", text))

    printed = normalize(output)
    return [
        line
        for line in quote.splitlines()
        if not re.search(".*".join(re.escape(part.strip()) for part in normalize(line).split("…")), printed)
    ]


class Tutorial:
    """The code blocks of the page, which must be consumed in order."""

    def __init__(self) -> None:
        page = (ROOT / "docs/start/tutorial.md").read_text(encoding="utf-8")
        self.blocks: list[tuple[str, str]] = re.findall(r"(?ms)^```(\w*)\n(.*?)^```$", page)

    def take(self, kind: str) -> str:
        """Remove and return the next block, which must be of the given kind."""
        found, text = self.blocks.pop(0)
        assert found == kind, text
        return text

    def check_output(self, output: str) -> None:
        """Assert that a command printed the next quoted output."""
        assert missing_lines(self.take("text"), output) == [], output

    def wait_for_log(self, node: Node) -> None:
        """Wait until the node has printed the next quoted log lines."""
        quote = self.take("log")
        wait_until(
            lambda: not missing_lines(quote, node.log_text),
            STEP_SECONDS,
            lambda: f"{missing_lines(quote, node.log_text)} in:\n{node.log_text}",
        )


class Terminal:
    """The reader's second terminal. Variables persist from one block of commands to the next."""

    def __init__(self, node: Node) -> None:
        self._url = node.url
        self._saved = node.folder / "variables"
        self.variables = {
            name: value for name, value in node.tracker.environment.items() if "ORCHESTRATOR" not in name
        }

    def run(self, commands: str) -> str:
        """Run the commands in bash, assert that all succeed, and return their output."""
        activate = f'PATH={shlex.quote(str(Path(ORCHESTRAY).parent))}:"$PATH"'
        commands = commands.replace(". .venv/bin/activate", activate).replace(DEFAULT_URL, self._url)
        script = f"{commands}env -0 >{shlex.quote(str(self._saved))}"
        done = subprocess.run(
            ["bash", "-aeu", "-o", "pipefail", "-c", script],
            cwd=ROOT,
            env=self.variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=STEP_SECONDS,
            check=False,
        )
        assert (done.returncode, done.stderr) == (0, ""), commands + done.stdout
        self.variables = dict(entry.split("=", 1) for entry in self._saved.read_text().split("\0") if entry)
        return done.stdout


def wait_for_cluster(node: Node, master: str, servers: set[str]) -> None:
    """Wait until the node sees a writable master, with all other servers as its semi-sync replicas."""

    def is_healthy() -> bool:
        tree = node.try_api(f"topology/{master}", 5) or ""
        masters = re.findall(r"(?m)^(\S+) +\[\d+s,ok,.*,rw,.*,semi:master\]", tree)
        replicas = re.findall(r"(?m)^\+ (\S+) +\[\d+s,ok,.*,ro,.*,semi:replica\]", tree)
        return masters == [master] and set(replicas) == servers - {master}

    wait_until(is_healthy, STEP_SECONDS, lambda: node.log_text)


@pytest.mark.skipif(shutil.which("ss") is None, reason="the tutorial needs ss (iproute2)")
@pytest.mark.usefixtures("mysqld")
def test_the_tutorial_works_as_written(make_node: MakeNode, tmp_path: Path) -> None:
    tutorial = Tutorial()

    # 1. Start the sandbox. scripts/run passes its options to `orchestray serve`.
    program, *options = shlex.split(tutorial.take("sh"))
    assert program == "./scripts/run"
    node = make_node(None, *options, environment={"XDG_STATE_HOME": str(tmp_path)}).start()
    tutorial.wait_for_log(node)
    old = node.wait_for_log(r"(\S+) +pid \d+ +master")[1]
    servers = set(re.findall(r"(\S+) +pid \d+ ", node.log_text))
    assert len(servers) == 4
    wait_for_cluster(node, old, servers)

    # 2. Look at the cluster.
    terminal = Terminal(node)
    tutorial.check_output(terminal.run(tutorial.take("sh")))
    assert terminal.variables["ORCHESTRATOR_API"] == f"{node.url}/api"
    assert terminal.variables["OLD"] == old  # so the next step kills a server of this test
    wait_until(
        lambda: orchestray("show", "-U", node.url).returncode == 0, STEP_SECONDS, lambda: node.log_text
    )
    tutorial.check_output(terminal.run(tutorial.take("sh")))

    # 3. Kill the master.
    assert terminal.run(tutorial.take("sh")) == ""
    tutorial.wait_for_log(node)
    promoted = node.wait_for_log(rf"promoted (\S+) in place of {re.escape(old)} ")[1]
    assert promoted in servers - {old}

    # 4. Explain the failover.
    explanation = terminal.run(tutorial.take("sh"))
    tutorial.check_output(explanation)
    assert f"Decision: promote {promoted}\n" in explanation
    assert f"{old}: record it as deposed" in explanation

    # 5. Watch the old master rejoin.
    tutorial.wait_for_log(node)
    node.wait_for_log(f"add-semi-sync-replica of {re.escape(old)} done", STEP_SECONDS)
    wait_for_cluster(node, promoted, servers)
    topology = terminal.run(tutorial.take("sh"))
    tutorial.check_output(topology)
    assert topology.split()[0] == promoted
    assert f"+ {old} " in topology
    (transcript,) = re.findall(r"(?ms)^```log\n(.*?)^```$", (ROOT / "README.md").read_text(encoding="utf-8"))
    assert missing_lines(transcript, node.log_text) == [], "the README quotes the same failover"

    # 6. Switch back. The plan names the promoted replica as the master, and changes nothing.
    plan = terminal.run(tutorial.take("sh"))
    tutorial.check_output(plan)
    assert f"set {promoted} read-only, wait for {old} to catch up" in plan
    assert node.instances()[old]["ReadOnly"]
    takeover = terminal.run(tutorial.take("sh"))
    tutorial.check_output(takeover)
    assert takeover.split()[:2] == [old, old]
    wait_for_cluster(node, old, servers)
    assert tutorial.blocks == []

    # 7. Stop. A terminal sends Ctrl-C to the process group, which the node leads.
    sandbox_directory = Path(node.wait_for_log(r"--defaults-extra-file=(\S+)")[1]).parent
    assert sandbox_directory.exists()
    os.killpg(node.pid, signal.SIGINT)
    assert node.wait_exit(STEP_SECONDS) == 0, node.log_text
    wait_until(lambda: not node.tracker.processes(), STEP_SECONDS, node.tracker.processes)
    assert not sandbox_directory.exists()
    assert "Traceback" not in node.log_text
