"""Worker processes are forked from one server that has already imported everything (`actors.processes`).

A script stands in for Ray's worker, and this process for the raylet.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from actors.processes.launch import RAYLET_VARIABLE, WORKER_VARIABLE
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

WORKER = """
import json, os, sys
print(json.dumps({
    "server": os.getppid(),
    "is_forked": "services.model.topology.tree" in sys.modules,
    "arguments": sys.argv[1:],
    "folder": os.getcwd(),
    "mark": os.environ["MARK"],
}))
"""
Start = Callable[..., dict[str, object]]


@pytest.fixture
def source(tmp_path: Path) -> Path:
    """Return a copy of the source code that a test can change."""
    for name in ("actors", "api", "services"):
        shutil.copytree(ROOT / name, tmp_path / "source" / name, ignore=shutil.ignore_patterns("__pycache__"))
    return tmp_path / "source"


@pytest.fixture
def start(source: Path, tmp_path: Path) -> Iterator[Start]:
    """Yield a function that starts a worker as the raylet does, and returns the worker's report."""
    worker = tmp_path / "worker.py"
    worker.write_text(WORKER)
    servers = set()

    def start_worker(mark: str = "", folder: Path = tmp_path) -> dict[str, object]:
        done = subprocess.run(
            [
                sys.executable,
                str(source / "actors" / "processes" / "launch.py"),
                f"--raylet-name={tmp_path}/raylet",
                "--more=1",
            ],
            stdout=subprocess.PIPE,
            env={**os.environ, WORKER_VARIABLE: str(worker), "MARK": mark, "RAY_AUTH_MODE": "token"},
            cwd=folder,
            check=True,
            timeout=60,
        )
        facts: dict[str, object] = json.loads(done.stdout)
        assert facts["arguments"] == [f"--raylet-name={tmp_path}/raylet", "--more=1"]
        if facts["is_forked"]:
            servers.add(facts["server"])
        return facts

    yield start_worker
    for server in servers:
        if _is_alive(server):
            os.kill(server, signal.SIGKILL)


def _is_alive(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def test_workers_share_a_fork_server_but_have_their_own_environment_and_directory(
    start: Start, tmp_path: Path
) -> None:
    first, second = start("a"), start("b", ROOT)
    assert first["is_forked"]
    assert first["server"] == second["server"]
    assert (first["mark"], first["folder"]) == ("a", str(tmp_path))
    assert (second["mark"], second["folder"]) == ("b", str(ROOT))


def test_the_fork_server_closes_a_connection_whose_request_is_late(start: Start, tmp_path: Path) -> None:
    """This happens on an overloaded host. The launcher then retries; otherwise it and the actor would wait
    for minutes.
    """
    server = start()["server"]
    with socket.socket(socket.AF_UNIX) as late:
        late.connect(f"{tmp_path}/forks")
        late.settimeout(20)
        assert late.recv(1) == b""
    assert start()["server"] == server


def test_a_killed_fork_server_is_replaced(start: Start) -> None:
    server = start()["server"]
    os.kill(server, signal.SIGKILL)
    again = start()
    assert again["is_forked"]
    assert again["server"] != server


def test_after_an_upgrade_workers_run_the_new_version(start: Start, source: Path) -> None:
    server = start()["server"]
    module = source / "services" / "model" / "topology" / "tree.py"
    module.write_text(module.read_text() + "\n")
    again = start()
    assert again["is_forked"]
    assert again["server"] != server
    wait_until(lambda: not _is_alive(server), 10)


def test_a_worker_starts_even_if_the_fork_server_is_broken(start: Start, source: Path) -> None:
    (source / "actors" / "processes" / "fork_server.py").write_text("raise SystemExit('broken')")
    assert not start()["is_forked"]


def test_the_fork_server_exits_with_its_raylet(tmp_path: Path) -> None:
    """The shell that starts the launcher stands in for the raylet."""
    command = f"{sys.executable} {ROOT}/actors/processes/launch.py --raylet-name={tmp_path}/other; true"
    worker = tmp_path / "worker.py"
    worker.write_text(WORKER)
    done = subprocess.run(
        ["sh", "-c", command],
        stdout=subprocess.PIPE,
        env={**os.environ, WORKER_VARIABLE: str(worker), "MARK": "", "RAY_AUTH_MODE": "token"},
        check=True,
        timeout=60,
    )
    server = json.loads(done.stdout)["server"]
    wait_until(lambda: not _is_alive(server), 10)


def test_a_launcher_that_outlives_its_raylet_leaves_no_server(tmp_path: Path) -> None:
    (tmp_path / "worker.py").write_text(WORKER)
    with socket.socket(socket.AF_UNIX) as dying_server:
        dying_server.bind(f"{tmp_path}/forks")
        dying_server.listen()
        dying_server.settimeout(20)
        launcher = f"{sys.executable} {ROOT}/actors/processes/launch.py --raylet-name={tmp_path}/raylet"
        raylet = subprocess.Popen(
            ["sh", "-c", f"{launcher}; true"],
            stdout=subprocess.PIPE,
            env={**os.environ, WORKER_VARIABLE: f"{tmp_path}/worker.py", "MARK": ""},
        )
        request, _ = dying_server.accept()
        raylet.kill()
        raylet.wait()
    request.close()
    output, _ = raylet.communicate(timeout=60)
    assert not json.loads(output)["is_forked"]


def _environment_of_a_dead_raylet() -> dict[str, str]:
    with subprocess.Popen(["true"]) as raylet:
        return {**os.environ, RAYLET_VARIABLE: str(raylet.pid)}


def test_a_launcher_whose_raylet_died_before_it_ran_leaves_no_server(tmp_path: Path) -> None:
    """This process stands in for init, which adopts the launcher and never exits."""
    (tmp_path / "worker.py").write_text(WORKER)
    done = subprocess.run(
        [sys.executable, f"{ROOT}/actors/processes/launch.py", f"--raylet-name={tmp_path}/raylet"],
        stdout=subprocess.PIPE,
        env={**_environment_of_a_dead_raylet(), WORKER_VARIABLE: f"{tmp_path}/worker.py", "MARK": ""},
        check=True,
        timeout=60,
    )
    assert not json.loads(done.stdout)["is_forked"]


def test_an_agent_whose_raylet_died_before_it_ran_exits(tmp_path: Path) -> None:
    agent = [sys.executable, f"{ROOT}/actors/processes/unused_agent.py", f"--session-dir={tmp_path}"]
    assert subprocess.call([*agent, "--node-id=1"], env=_environment_of_a_dead_raylet(), timeout=20) == 0
