"""A Docker engine for tests, and an image built from this machine's files, so that nothing is pulled."""

from __future__ import annotations

import io
import os
import shutil
import signal
import subprocess
import tarfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.containers import connect_docker
from services.sandbox.errors import BinaryNotFoundError
from services.sandbox.processes import spawn
from tests.support.hosts.namespaces import Namespace
from tests.support.waiting import MARGIN

_TOOLS = ("sh", "cat")
_START_SECONDS = 40.0


@contextmanager
def engine(folder: Path, host: Namespace | None = None) -> Iterator[bool]:
    """Yield whether Docker is usable. If none runs, start an engine in ``folder`` and set DOCKER_HOST.

    With ``host``, always start one, in that network namespace. Only then do its containers have networks.
    """
    if host is None and _is_reachable():
        yield True
        return
    dockerd = shutil.which("dockerd", path=os.pathsep.join((os.environ["PATH"], "/usr/sbin")))
    if os.geteuid() != 0 or dockerd is None:
        yield False
        return
    command = [
        *(dockerd, "--host", f"unix://{folder}/s", "--data-root", str(folder / "data")),
        *("--exec-root", str(folder / "exec"), "--pidfile", str(folder / "pid")),
        *("--iptables=false", "--ip6tables=false"),
    ]
    command = [*host.command_prefix, *command] if host else [*command, "--bridge=none"]
    child = spawn(command, log=folder / "log", directory=folder, die_with_parent=True)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("DOCKER_HOST", f"unix://{folder}/s")
        try:
            deadline = time.monotonic() + _START_SECONDS * MARGIN
            while not (up := _is_reachable()) and child.poll() is None and time.monotonic() < deadline:
                time.sleep(0.1)
            yield up  # false if, for example, the machine forbids mounts
        finally:
            child.send_signal(signal.SIGTERM)
            try:
                child.wait(20)
            except subprocess.TimeoutExpired:
                child.kill()
                child.wait(10)
            for mounted in (folder / "exec").glob(
                "netns/*"
            ):  # mounts would keep the folder from being removed
                subprocess.run(["umount", mounted], check=False, timeout=10)


def _is_reachable() -> bool:
    try:
        connect_docker(5).close()
    except BinaryNotFoundError:
        return False
    return True


def import_mysql_image(mysqld: Mysqld, image: str) -> None:
    """Import an image with this machine's unpacked ``mysqld``, its libraries and a shell."""
    name, _, tag = image.partition(":")
    root = mysqld.path.resolve().parent / "root"
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        libraries = "usr/lib/x86_64-linux-gnu"
        for path in ("usr/sbin/mysqld", "usr/share/mysql", "usr/lib/mysql", libraries, "usr/lib64"):
            if (root / path).exists():
                archive.add(root / path, path, filter=_skip_bulky)
        for tool in _TOOLS:
            archive.add(Path(shutil.which(tool) or f"/bin/{tool}").resolve(), f"usr/bin/{tool}")
        for link in ("bin", "lib", "lib64"):
            archive.addfile(_link(link, f"usr/{link}"))
        for folder in ("tmp", "proc", "sys", "dev", "etc"):
            entry = tarfile.TarInfo(folder)
            entry.type, entry.mode = tarfile.DIRTYPE, 0o777
            archive.addfile(entry)
    private = f"ENV LD_LIBRARY_PATH=/{libraries}/mysql/private:/usr/lib/mysql/private"
    client = connect_docker(120)
    try:
        changes = [private, "ENV PATH=/usr/sbin:/usr/bin:/bin"]
        client.api.import_image_from_data(content.getvalue(), repository=name, tag=tag, changes=changes)
    finally:
        client.close()


def _link(name: str, target: str) -> tarfile.TarInfo:
    entry = tarfile.TarInfo(name)
    entry.type, entry.linkname = tarfile.SYMTYPE, target
    return entry


def _skip_bulky(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    bulky = ("/perl", "/gcc", "component_test")
    return None if any(word in entry.name for word in bulky) else entry
