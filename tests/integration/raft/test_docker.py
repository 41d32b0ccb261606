"""Three raft nodes in containers, cut off by ``docker network disconnect`` and frozen by ``docker pause``.

Skipped if no Docker engine is running and none can be started. The image is imported, not pulled: it is a
skeleton of folders into which this machine's programs, the virtual environment and the sources are mounted
read-only. The nodes monitor no servers; the tests check only which node leads.
"""

from __future__ import annotations

import io
import json
import secrets
import shutil
import sys
import tarfile
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from services.sandbox.containers import connect_docker
from tests.support.folders import short_directory
from tests.support.hosts.docker_engine import engine
from tests.support.nodes.node import http_get
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

_IMAGE = "orchestray-test-frame:1"
_NOT_MOUNTED = ("/usr/sbin",)
"""The engine puts its init there, which it could not do in a folder mounted from this machine."""
_USR = sorted(str(path) for path in Path("/usr").iterdir() if str(path) not in _NOT_MOUNTED)
_HOST_PATHS = (*_USR, "/bin", "/sbin", "/lib", "/lib64", "/etc/ssl", "/etc/ld.so.cache")
"""The paths that come from this machine. A symlink here is recreated as a symlink in the image."""


@dataclass(frozen=True)
class Member:
    container: Any
    address: str

    @property
    def leads(self) -> bool:
        try:
            return http_get(f"http://{self.address}:3000/api/leader-check", 1)[0] == 200
        except OSError:
            return False


@dataclass(frozen=True)
class Setup:
    members: tuple[Member, ...]
    network: Any

    def leader(self, *without: Member) -> Member | None:
        leading = [member for member in self.members if member not in without and member.leads]
        assert len(leading) <= 1, [member.address for member in leading]
        return leading[0] if leading else None

    def logs(self) -> str:
        return "\n".join(member.container.logs(tail=15).decode(errors="replace") for member in self.members)


def _skeleton_image() -> bytes:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        for name in (
            "tmp",
            "proc",
            "sys",
            "dev",
            "etc",
            "var",
            "root",
            "usr",
            *(own[1:] for own in _NOT_MOUNTED),
        ):
            entry = tarfile.TarInfo(name)
            entry.type, entry.mode = tarfile.DIRTYPE, 0o777
            archive.addfile(entry)
        for path in map(Path, _HOST_PATHS):
            if path.is_symlink():
                entry = tarfile.TarInfo(str(path).lstrip("/"))
                entry.type, entry.linkname = tarfile.SYMTYPE, str(path.readlink())
                archive.addfile(entry)
        passwd = b"root:x:0:0:root:/root:/bin/sh\n"
        entry = tarfile.TarInfo("etc/passwd")
        entry.size, entry.mode = len(passwd), 0o644
        archive.addfile(entry, io.BytesIO(passwd))
    return content.getvalue()


def _volumes() -> dict[str, dict[str, str]]:
    host_paths = [path for path in map(Path, _HOST_PATHS) if path.exists() and not path.is_symlink()]
    mounted = {*host_paths, Path(sys.prefix), Path(sys.base_prefix), ROOT}
    mounted.discard(Path("/usr"))  # the prefix of the system's Python, which would hide the engine's init
    return {str(path): {"bind": str(path), "mode": "ro"} for path in sorted(mounted)}


@pytest.fixture(scope="module")
def setup() -> Iterator[Setup]:
    folder = short_directory()
    with ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, folder, ignore_errors=True)
        if not cleanup.enter_context(engine(folder)):
            pytest.skip("no Docker engine runs, and none can be started (as root, with dockerd on PATH)")
        import docker

        client = connect_docker(120)
        cleanup.callback(client.close)
        client.api.import_image_from_data(
            _skeleton_image(), repository=_IMAGE.partition(":")[0], tag=_IMAGE.partition(":")[2]
        )
        subnet = f"10.{secrets.randbelow(100) + 100}.{secrets.randbelow(250)}"
        pool = docker.types.IPAMPool(subnet=f"{subnet}.0/24", gateway=f"{subnet}.1")
        name = f"orc-{secrets.token_hex(4)}"
        network = client.networks.create(
            name, driver="bridge", internal=True, ipam=docker.types.IPAMConfig(pool_configs=[pool])
        )
        cleanup.callback(network.remove)
        addresses = [f"{subnet}.{number}" for number in (11, 12, 13)]
        settings = json.loads((ROOT / "deploy" / "docker" / "orchestray.conf.json").read_text())
        members = []
        for number, address in enumerate(addresses, start=1):
            own = folder / str(number)
            own.mkdir()
            changed = {**settings, "RaftNodes": addresses, "RaftAdvertise": address}
            changed |= dict.fromkeys(("AuthenticationMethod", "HTTPAuthUser", "HTTPAuthPassword"), "")
            (own / "orchestray.conf.json").write_text(json.dumps(changed))
            container = client.containers.create(
                _IMAGE,
                [sys.executable, "-m", "api.cli.main", "serve", "--config", f"{own}/orchestray.conf.json"],
                init=True,
                shm_size="128m",
                working_dir=str(ROOT),
                environment={
                    "ORCHESTRAY_RAFT_SECRET": "the secret of raft in a test",
                    "ORCHESTRAY_PASSWORD": "none",
                    "PATH": "/usr/bin:/bin",
                },
                volumes={**_volumes(), str(own): {"bind": str(own), "mode": "ro"}},
                tmpfs={"/var/lib/orchestray": "", "/tmp": "exec"},
                network=name,
                networking_config={name: client.api.create_endpoint_config(ipv4_address=address)},
            )
            cleanup.callback(container.remove, force=True)
            container.start()
            members.append(Member(container, address))
        setup = Setup(tuple(members), network)
        wait_until(setup.leader, 120, setup.logs)
        yield setup


def test_a_paused_leader_container_is_replaced_and_does_not_lead_after_unpause(setup: Setup) -> None:
    first = wait_until(setup.leader, 30, setup.logs)
    first.container.pause()
    try:
        second = wait_until(lambda: setup.leader(first), 10, setup.logs)
    finally:
        first.container.unpause()
    wait_until(lambda: http_get(f"http://{first.address}:3000/api/lb-check", 2)[0] == 200, 30)
    assert wait_until(setup.leader, 10) == second


def test_a_disconnected_leader_container_steps_down_and_rejoins_when_reconnected(setup: Setup) -> None:
    """The leader check must also fail when it is called from inside the container."""
    first = wait_until(setup.leader, 30, setup.logs)
    setup.network.disconnect(first.container)
    try:
        wait_until(lambda: setup.leader(first), 10, setup.logs)
        script = (
            "import urllib.request as u; print(u.urlopen('http://127.0.0.1:3000/api/leader-check').status)"
        )
        code, output = first.container.exec_run([sys.executable, "-c", script])
        assert code != 0, output
        assert b"404" in output
    finally:
        setup.network.connect(first.container, ipv4_address=first.address)
    healed = f"http://{first.address}:3000/api/raft-health"
    wait_until(lambda: _status(healed) == 200, 30, setup.logs)
    assert wait_until(setup.leader, 10) is not None


def _status(url: str) -> int:
    try:
        return http_get(url, 2)[0]
    except OSError:
        return 0
