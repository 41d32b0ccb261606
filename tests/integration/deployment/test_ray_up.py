"""A real ``ray up`` with the repository's cluster.yaml, on two hosts with sshd: a head and a worker.

Only the addresses and ports are rewritten. Every path is under the home directory, which the test provides.
"""

from __future__ import annotations

import json
import re
import secrets
import shutil
import ssl
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path

import pytest
import yaml

from services.host.ports import free_port
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.folders import short_directory
from tests.support.hosts.ssh_hosts import (
    HOME,
    Launcher,
    SshHost,
    host,
    make_key,
    ssh_launcher,
    why_no_ssh_hosts,
)
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import http_get, key_of, orchestray, settings_of
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

FILE = ROOT / "cluster.yaml"
HEAD, WORKER = "127.0.0.21", "127.0.0.22"
_BIN = Path(sys.executable).parent
_REPLACED = {"10.0.0.11": HEAD, "[10.0.0.12, 10.0.0.13]": f"[{WORKER}]", "_workers: 2": "_workers: 1"}
AGENTS = {"ray::DashboardAgent", "ray::RuntimeEnvAgent"}
SSH = ("-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null")
UP_SECONDS = 300
DOWN_SECONDS = 120
GONE_SECONDS = 40
"""The worker's Ray exits by itself 20 s after its head (RAY_gcs_rpc_server_reconnect_timeout_s)."""


def test_cluster_yaml_is_valid(tmp_path: Path) -> None:
    """Ray's own validation runs even on a machine that cannot start the cluster."""
    from ray.autoscaler._private.util import prepare_config, validate_config

    prepared = prepare_config(yaml.safe_load(FILE.read_text()))
    validate_config(prepared)
    (kind,) = prepared["available_node_types"].values()
    workers = prepared["provider"]["worker_ips"]
    assert kind["min_workers"] == kind["max_workers"] == prepared["max_workers"] == len(workers)
    commands = [*prepared["head_start_ray_commands"], *prepared["worker_start_ray_commands"]]
    assert not [command for command in commands if "ray stop" in command]
    starts = [command for command in commands if "bin/ray start" in command]
    assert len(starts) == 2
    assert all("RAY_AUTH_MODE=token " in command for command in starts)
    assert "RAY_enable_autoscaler_v2=0 " in starts[0]


def test_the_cloud_example_in_cluster_yaml_is_valid() -> None:
    """The example is uncommented and replaces the corresponding keys."""
    from ray.autoscaler._private.util import prepare_config, validate_config

    text = FILE.read_text()
    commented = text[text.index("# provider:\n") :]
    cloud = yaml.safe_load(re.sub(r"(?m)^# ?", "", commented))
    local = yaml.safe_load(text)
    for replaced in ("provider", "auth", "min_workers", "max_workers"):
        del local[replaced]
    validate_config(prepare_config({**local, **cloud}))
    assert cloud["provider"]["type"] == "aws"
    types = cloud["available_node_types"]
    assert types["worker"]["min_workers"] == types["worker"]["max_workers"] == cloud["max_workers"]


@dataclass(frozen=True)
class LaunchSetup:
    launcher: Launcher
    head: SshHost
    worker: SshHost
    project: Path
    topology: MySQLTopology
    token: str
    port: int
    dashboard: str

    def ray(self, *words: str, seconds: float) -> subprocess.CompletedProcess[str]:
        return self.launcher.run(str(_BIN / "ray"), *words, directory=self.project, seconds=seconds)

    def get(self, address: str, path: str) -> tuple[int, object]:
        try:
            return http_get(f"http://{address}:{self.port}/api/{path}", 5)
        except OSError as error:
            return 0, str(error)

    def monitor_logs(self) -> str:
        logs = sorted(self.head.home.glob("orchestray/ray/session_2*/logs/monitor.*"))
        return "\n".join(f"{log}:\n{log.read_text(errors='replace')[-4000:]}" for log in logs)


def _create_virtualenv(home: Path) -> None:
    """Create a virtual environment at the path that cluster.yaml installs to.

    It has all dependencies but not orchestray itself, so that nothing is downloaded.
    """
    subprocess.run([sys.executable, "-m", "venv", home / "orchestray"], check=True, timeout=120)
    packages = next((home / "orchestray").glob("lib/python*/site-packages"))
    (packages / "test-dependencies.pth").write_text(f"{sysconfig.get_paths()['purelib']}\n")
    script = (_BIN / "ray").read_text().splitlines(keepends=True)
    (home / "orchestray" / "bin" / "ray").write_text(
        "".join([f"#!{home}/orchestray/bin/python\n", *script[1:]])
    )
    (home / "orchestray" / "bin" / "ray").chmod(0o755)
    if find_spec("hatchling") is not None:
        (home / ".config" / "pip").mkdir(parents=True)
        # pip inverts this option in its configuration file.
        (home / ".config" / "pip" / "pip.conf").write_text("[install]\nno-build-isolation = false\n")


def _copy_project(folder: Path) -> Path:
    """Copy the sources to a folder in which a user would edit cluster.yaml."""
    project = folder / "project"
    excluded = yaml.safe_load(FILE.read_text())["rsync_exclude"]
    shutil.copytree(ROOT, project, ignore=shutil.ignore_patterns(*excluded, "tests"))
    return project


@pytest.fixture(scope="module")
def setup(mysqld: Mysqld) -> Iterator[LaunchSetup]:
    if why := why_no_ssh_hosts():
        pytest.skip(why)
    folder, ssh_port, port = short_directory(), free_port(), free_port()
    with ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, folder, ignore_errors=True)
        stage = Stage(mysqld)
        cleanup.callback(stage.clear)
        topology = stage.topology(TopologySpec(replicas=1, semi_sync="lossless"))
        key = make_key(folder)
        head = cleanup.enter_context(host(folder / "h", HEAD, ssh_port, key))
        worker = cleanup.enter_context(host(folder / "w", WORKER, ssh_port, key))
        launcher = cleanup.enter_context(ssh_launcher(folder / "l", ssh_port, key))
        for ssh_host in (head, worker):
            _create_virtualenv(ssh_host.home)
        project = _copy_project(folder)
        token, ports = secrets.token_hex(32), {"6380": free_port(), "8265": free_port()}
        text = FILE.read_text()
        for old, new in {**_REPLACED, **{old: str(new) for old, new in ports.items()}}.items():
            assert old in text, old
            text = text.replace(old, new)
        for _ in range(2):  # both hosts share this machine's ports, and Ray gives 10002 and up to workers
            ports_here = f"agent-listen-port={free_port()} --min-worker-port=0 --max-worker-port=0"
            text = text.replace("agent-listen-port=52365", ports_here, 1)
        (project / "cluster.yaml").write_text(text)
        settings = settings_of(
            topology.accounts.orchestray,
            topology.master,
            BackendDB="sqlite",
            SQLite3DataFile=str(HOME / "orchestray.db"),
            ListenAddress=f"{HEAD}:{port}",
        )
        (project / "orchestray.conf.json").write_text(json.dumps(settings))
        (launcher.home / ".ray").mkdir()
        (launcher.home / ".ray" / "auth_token").write_text(token)
        write = orchestray("certificates", str(launcher.home / ".ray" / "orchestray-tls"), HEAD, WORKER)
        assert write.returncode == 0, write.stderr
        dashboard = f"http://127.0.0.1:{ports['8265']}"
        yield LaunchSetup(launcher, head, worker, project, topology, token, port, dashboard)


@pytest.mark.essential
@pytest.mark.alone
def test_ray_up_starts_a_cluster_that_fails_over_and_ray_down_stops_it(setup: LaunchSetup) -> None:
    done = setup.ray("up", "-y", "cluster.yaml", seconds=UP_SECONDS)
    assert done.returncode == 0, done.stdout

    # The head serves the API and leads; the worker joins, serves the API, and runs a probe.
    servers = {str(server.key) for server in setup.topology.servers}

    def all_seen(address: str) -> bool:
        _, instances = setup.get(address, "all-instances")
        return (
            isinstance(instances, list)
            and {key_of(instance["Key"]) for instance in instances if instance["IsLastCheckValid"]} == servers
        )

    wait_until(lambda: all_seen(HEAD), 60, lambda: (setup.get(HEAD, "all-instances"), done.stdout))
    wait_until(
        lambda: all_seen(WORKER), 120, lambda: (setup.get(WORKER, "all-instances"), setup.monitor_logs())
    )
    assert setup.get(HEAD, "leader-check") == (200, "OK")
    wait_until(lambda: setup.get(WORKER, "leader-check") == (200, "OK"), 20)
    wait_until(
        lambda: _count_probes(setup.worker) == 1 and _count_probes(setup.head) == 1,
        60,
        setup.worker.processes,
    )

    password = setup.topology.accounts.orchestray.password
    assert not [file for file in setup.worker.home.rglob("*.conf.json") if password in file.read_text()]
    assert (setup.worker.home / "orchestray-src" / "constraints.txt").exists()

    # The dashboard is served at its port, and requires the token.
    assert http_get(f"{setup.dashboard}/api/v0/nodes")[0] == 401
    status, reply = http_get(
        f"{setup.dashboard}/api/v0/nodes", headers={"Authorization": f"Bearer {setup.token}"}
    )
    assert status == 200
    assert isinstance(reply, dict)
    nodes = reply["data"]["result"]["result"]
    assert {node["node_ip"] for node in nodes if node["state"] == "ALIVE"} == {HEAD, WORKER}

    # Ray's own port speaks TLS.
    ray_port = int(re.search(r"--port=(\d+)", (setup.project / "cluster.yaml").read_text())[1])
    assert "BEGIN CERTIFICATE" in ssl.get_server_certificate((HEAD, ray_port), timeout=10)

    # Fail over the master.
    master: MySQLServer = setup.topology.master
    (replica,) = setup.topology.replicas
    master.kill()
    wait_until(lambda: replica.variable("read_only") == "0", 30, lambda: setup.get(HEAD, "audit-recovery"))

    address = re.search(r"orchestray up --ray-address (\S+)", (setup.project / "cluster.yaml").read_text())
    assert address is not None
    down = setup.ray(
        "exec", "cluster.yaml", f"orchestray down --ray-address {address[1]}", seconds=DOWN_SECONDS
    )
    assert down.returncode == 0, down.stdout
    assert _count_probes(setup.worker) == 0
    ended = setup.ray("down", "-y", "cluster.yaml", seconds=DOWN_SECONDS)
    assert ended.returncode == 0, ended.stdout
    # Ray's agents may outlive the worker's raylet. The first command of the next ``ray up`` kills them.
    wait_until(
        lambda: not setup.head.processes() and not set(setup.worker.processes().values()) - AGENTS,
        GONE_SECONDS,
        lambda: (setup.head.processes(), setup.worker.processes()),
    )
    stop = yaml.safe_load(FILE.read_text())["worker_start_ray_commands"][0]
    stopped = setup.launcher.run("ssh", *SSH, WORKER, stop, directory=setup.project, seconds=40)
    assert stopped.returncode == 0, stopped.stdout
    wait_until(lambda: not setup.worker.processes(), 10, setup.worker.processes)


def _count_probes(ssh_host: SshHost) -> int:
    return sum(title.startswith("ray::Probe(") for title in ssh_host.processes().values())
