"""Checks the systemd units, the image, the compose file and the Kubernetes manifests without running them."""

from __future__ import annotations

import json
import os
import re
import shutil
import socket
import subprocess
from importlib.metadata import requires
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from actors.processes import dashboard
from services.config import load
from services.host.ports import free_port
from services.version import RELEASE
from tests.support.hosts.units import UNITS, Unit, environment_of
from tests.support.paths import ROOT
from tests.unit.api.app_client import client_of, memory_node

SECRETS = {
    "ORCHESTRAY_RAFT_SECRET": "sixteen-characters",
    "ORCHESTRAY_PASSWORD": "x",
    "ORCHESTRAY_API_PASSWORD": "y",
}
UNIT_NAMES = [file.name for file in sorted(UNITS.glob("*.service"))]


@pytest.mark.extended
@pytest.mark.parametrize("name", UNIT_NAMES)
def test_systemd_analyze_accepts_the_unit(name: str, tmp_path: Path) -> None:
    """Only the unit's syntax is checked, so its programs and users are replaced by local ones."""
    program = shutil.which("systemd-analyze")
    if program is None:
        pytest.skip("systemd-analyze is not here")
    text = (UNITS / name).read_text()
    text = re.sub(r"/opt/orchestray/bin/\w+", "/bin/true", text)
    text = re.sub(r"(?m)^(User|Group)=.*$", r"\1=root", text)
    unit = tmp_path / name
    unit.write_text(text)
    done = subprocess.run([program, "verify", unit], capture_output=True, text=True, timeout=30, check=False)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.extended
def test_systemd_analyze_reports_an_invalid_unit(tmp_path: Path) -> None:
    program = shutil.which("systemd-analyze")
    if program is None:
        pytest.skip("systemd-analyze is not here")
    unit = tmp_path / "wrong.service"
    unit.write_text("[Service]\nExecStart=/bin/true\nKillMode=everything\n")
    done = subprocess.run([program, "verify", unit], capture_output=True, text=True, timeout=30, check=False)
    assert "kill mode" in done.stderr


def test_ray_head_and_worker_are_supervised_and_use_token_authentication() -> None:
    environment = environment_of(UNITS / "ray.env", {})
    assert environment["RAY_AUTH_MODE"] == "token"
    assert environment["RAY_gcs_storage"] == "rocksdb"
    for name in ("orchestray-head", "orchestray-worker"):
        unit = Unit(UNITS / f"{name}.service", {})
        assert unit.get("Restart") == "always"
        assert unit.get("EnvironmentFile").lstrip("-").startswith("/etc/orchestray/")
        ((_, words),) = unit.commands("ExecStart", environment)
        assert words[:2] == ["/opt/orchestray/bin/ray", "start"]
        assert "--block" in words
        assert not [word for word in words if "$" in word]


def test_the_ray_head_has_no_client_server_and_runs_its_dashboard_at_low_priority(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The hook in ray.env is loaded the way Ray loads it. It depends on the Ray internals patched here."""
    from ray._common.utils import load_class
    from ray._private import services
    from ray._private.parameter import RayParams

    started = subprocess.Popen(["sleep", "60"])
    try:
        info = services.ProcessInfo(started, *(None,) * (len(services.ProcessInfo._fields) - 1))
        monkeypatch.setattr(services, "start_api_server", lambda *_, **__: ("url", info))
        monkeypatch.setattr(services, "start_ray_process", lambda words, _: words)
        hook = load_class(environment_of(UNITS / "ray.env", {})["RAY_START_HOOK"])
        worker = RayParams(ray_client_server_port=10001)
        hook(worker, False)
        assert worker.ray_client_server_port == 10001
        head = RayParams(ray_client_server_port=10001)
        monkeypatch.setattr(services, "start_ray_process", lambda words, _: words)
        hook(head, True)
        assert head.ray_client_server_port is None
        before = os.getpriority(os.PRIO_PROCESS, started.pid)
        assert services.start_api_server(True, port=8265) == ("url", info)
        assert os.getpriority(os.PRIO_PROCESS, started.pid) == 10 > before
        command = services.start_ray_process(["python", "-u", "/ray/dashboard.py"], "dashboard")
        assert command == ["python", "-u", dashboard.__file__, "/ray/dashboard.py"], "no usage reporter"
    finally:
        started.kill()
        started.wait(10)


def _compose_command() -> list[str]:
    """Return the command of a compose client, which can validate a file without a Docker engine."""
    docker = shutil.which("docker")
    if (
        docker
        and subprocess.run([docker, "compose", "version"], capture_output=True, check=False).returncode == 0
    ):
        return [docker, "compose"]
    old = shutil.which("docker-compose")
    if old is None:
        pytest.skip("neither `docker compose` nor docker-compose is here")
    return [old]


@pytest.mark.long
def test_the_compose_file_is_valid() -> None:
    done = subprocess.run(
        [*_compose_command(), "-f", str(ROOT / "compose.yaml"), "config", "--services"],
        env={**os.environ, **SECRETS}, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    assert sorted(done.stdout.split()) == ["orc-1", "orc-2", "orc-3"]


@pytest.mark.long
def test_the_compose_file_requires_the_secrets() -> None:
    bare = {name: value for name, value in (os.environ | SECRETS).items() if name != "ORCHESTRAY_RAFT_SECRET"}
    done = subprocess.run(
        [*_compose_command(), "-f", str(ROOT / "compose.yaml"), "config"],
        env=bare, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert done.returncode != 0
    assert "at least 16 characters" in done.stderr + done.stdout


@pytest.mark.parametrize("member", ["orc-1", "orc-2", "orc-3"])
def test_the_configuration_of_each_compose_node_is_valid(
    member: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in SECRETS.items():
        monkeypatch.setenv(name, value)
    folder = ROOT / "deploy" / "docker"
    loaded = load([folder / "orchestray.conf.json", folder / f"{member}.json"], strict=True)
    assert loaded.warnings == ()
    assert loaded.settings.RaftAdvertise == member
    assert member in loaded.settings.RaftNodes


def test_files_copied_into_the_image_exist_and_match_dockerignore() -> None:
    text = (ROOT / "Dockerfile").read_text()
    copied = [words[1] for line in text.splitlines() if (words := line.split())[:1] == ["COPY"]]
    sources = {source for source in copied if not source.startswith("--")}
    kept = {line[1:] for line in (ROOT / ".dockerignore").read_text().splitlines() if line.startswith("!")}
    packaged = {"pyproject.toml", "constraints.txt", "actors", "api", "deploy", "orchestray", "services"}
    assert {source.partition("/")[0] for source in sources} == kept
    assert sources >= packaged
    assert all((ROOT / source).exists() for source in sources)


def test_the_keepalived_check_is_installed_where_selinux_lets_it_connect() -> None:
    text = (ROOT / "deploy/keepalived/keepalived.conf").read_text()
    (script,) = re.findall(r'(?m)^ *script "(\S+)', text)
    assert Path(script).parent == Path("/usr/libexec/keepalived")
    assert f"keepalived-check >{script}\n" in (ROOT / "docs/deploy/routing.md").read_text()


@pytest.mark.parametrize("is_beside", [False, True])
def test_the_keepalived_check_finds_its_account(is_beside: bool, tmp_path: Path) -> None:
    script = shutil.copy(ROOT / "deploy/keepalived/may-hold-address", tmp_path)
    for name, body in {"ip": "echo held", "mysql": f'echo "$1" >{tmp_path}/option; echo 0'}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{body}\n")
        (tmp_path / name).chmod(0o755)
    account = tmp_path / "client.cnf" if is_beside else Path("/etc/keepalived/client.cnf")
    if is_beside:
        account.touch()
    no_leader = f"127.0.0.1:{free_port()}"
    command = [script, "db1:3306", "orders", "127.0.0.1", no_leader]
    subprocess.run(command, env={"PATH": f"{tmp_path}:/usr/bin:/bin"}, timeout=30, check=True)
    assert (tmp_path / "option").read_text() == f"--defaults-file={account}\n"


def _manifests() -> list[dict[str, Any]]:
    return list(yaml.safe_load_all((ROOT / "deploy/kubernetes/orchestray.yaml").read_text()))


def test_the_release_number_is_the_same_everywhere() -> None:
    assert f'version = "{RELEASE}"' in (ROOT / "pyproject.toml").read_text()
    assert f"\n## {RELEASE}\n" in (ROOT / "CHANGELOG.md").read_text()
    for file in (ROOT / "deploy/kubernetes").glob("*.yaml"):
        assert re.findall(r"image: (\S+)", file.read_text()) == [f"orchestray:{RELEASE}"]


def test_the_python_version_is_the_same_everywhere() -> None:
    series = (ROOT / ".python-version").read_text().strip()
    assert f'requires-python = ">={series},' in (ROOT / "pyproject.toml").read_text()
    assert f"ARG BASE_IMAGE=python:{series}-slim" in (ROOT / "Dockerfile").read_text()
    assert f'PYTHON = "{series}"' in (ROOT / "scripts/package.py").read_text()
    for name in ("README.md", "cluster.yaml", "docs/deploy/install.md", "docs/start/tutorial.md"):
        assert set(re.findall(r"(?i)python ?(3\.\d+)", (ROOT / name).read_text())) == {series}, name


def test_the_constraints_pin_each_dependency_once() -> None:
    environment = {"extra": ""}

    def applying(lines: list[str]) -> list[Requirement]:
        parsed = (Requirement(line) for line in lines if not line.startswith("#"))
        return [entry for entry in parsed if entry.marker is None or entry.marker.evaluate(environment)]

    text = (ROOT / "constraints.txt").read_text()
    assert "://" not in text
    pins = [(pin.name, str(pin.specifier).removeprefix("==")) for pin in applying(text.splitlines())]
    for needed in applying(requires("orchestray") or []):
        (version,) = (version for name, version in pins if name == canonicalize_name(needed.name))
        assert version in needed.specifier


def test_kubernetes_accepts_the_manifests() -> None:
    for manifest in _manifests():
        kubernetes_validate.validate(manifest, "1.31", strict=True)


def test_only_the_service_of_the_members_includes_unready_pods() -> None:
    """Kubernetes also counts the pod of a lost host as unready, and clients must not be sent there."""
    includes_unready = {
        manifest["metadata"]["name"]: manifest["spec"].get("publishNotReadyAddresses", False)
        for manifest in _manifests()
        if manifest["kind"] == "Service"
    }
    assert includes_unready == {"orchestray-nodes": True, "orchestray": False}


def test_the_pods_serve_and_probe_over_tls_with_the_mounted_certificate() -> None:
    manifests = {manifest["kind"]: manifest for manifest in _manifests()}
    settings = json.loads(manifests["ConfigMap"]["data"]["orchestray.conf.json"])
    (container,) = manifests["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    (folder,) = (mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] == "tls")
    assert settings["UseSSL"] and settings["SSLCertFile"] == f"{folder}/node.pem"
    assert {probe["httpGet"]["scheme"] for name, probe in container.items() if "Probe" in name} == {"HTTPS"}


def test_kubernetes_does_not_roll_the_pods_by_itself() -> None:
    """With parallel pods, a rolling update ignores that another member is down (kubernetes#96218)."""
    (spec,) = [manifest["spec"] for manifest in _manifests() if manifest["kind"] == "StatefulSet"]
    assert spec["updateStrategy"]["type"] == "OnDelete"


@pytest.mark.parametrize("pod", ["orchestray-0", "orchestray-2"])
def test_the_shared_config_map_gives_each_pod_its_own_raft_address(
    pod: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    for name, value in SECRETS.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(socket, "gethostname", lambda: pod)
    (text,) = [
        manifest["data"]["orchestray.conf.json"]
        for manifest in _manifests()
        if manifest["kind"] == "ConfigMap"
    ]
    file = tmp_path / "orchestray.conf.json"
    file.write_text(text)
    loaded = load([file], strict=True)
    assert loaded.warnings == ()
    assert loaded.settings.RaftAdvertise == f"{pod}.orchestray-nodes:10008"


@pytest.mark.parametrize("method", ["", "basic", "multi", "proxy", "token"])
async def test_the_shipped_probes_need_no_password_and_no_prefix(method: str, tmp_path: Path) -> None:
    (pods,) = [manifest["spec"]["template"] for manifest in _manifests() if manifest["kind"] == "StatefulSet"]
    (container,) = pods["spec"]["containers"]
    paths = [container[f"{kind}Probe"]["httpGet"]["path"] for kind in ("startup", "readiness", "liveness")]
    for page in ("reference/api.md", "deploy/routing.md"):
        paths += re.findall(r"option httpchk GET (\S+)", (ROOT / "docs" / page).read_text())
    keys = {"HTTPAuthUser": "dba", "HTTPAuthPassword": "secret", "AuthUserHeader": "X-User"}
    async with (
        memory_node(tmp_path, AuthenticationMethod=method, URLPrefix="/orc", **keys) as node,
        client_of(node, peer="192.0.2.7") as kubelet,
    ):
        for path in paths:
            reply = await kubelet.get(path)
            assert (reply.status_code, list(reply.json())) == (200, ["status"]), path
