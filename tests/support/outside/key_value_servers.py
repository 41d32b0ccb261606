"""Real Consul, etcd and ZooKeeper servers on loopback, if they are installed."""

from __future__ import annotations

import json
import os
import shutil
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import astuple
from pathlib import Path

import pytest

from services.host.ports import free_port
from services.mysql.connection import TlsFiles
from services.sandbox.binaries import cache_directory
from services.sandbox.processes import spawn
from tests.support.nodes.node import http_get
from tests.support.waiting import wait_until


@contextmanager
def running_server(folder: Path, port: int, command: list[str]) -> Iterator[None]:
    log = folder / "server.log"
    process = spawn(command, log=log, directory=folder, die_with_parent=True, environment=dict(os.environ))

    def accepts() -> bool:
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    try:
        wait_until(accepts, 60, lambda: log.read_text(errors="replace"))
        yield
    finally:
        process.kill()
        process.wait(10)


def require_program(program: str, package: str) -> str:
    found = shutil.which(program)
    if found is None and os.environ.get("CI") == "true":
        pytest.fail(f"{program} is not here: scripts/install-test-packages installs {package}")
    if found is None:
        pytest.skip(f"{program} is not here: install {package}")
    return found


@contextmanager
def consul(folder: Path, **more: object) -> Iterator[str]:
    """Run Consul and yield its address. ``more`` is added to its configuration."""
    program = shutil.which("consul", path=f"{os.environ['PATH']}:{cache_directory() / 'consul' / 'bin'}")
    if program is None:
        pytest.skip("Consul is not here: scripts/install-test-packages installs it where micromamba is")
    ports = {name: free_port() for name in ("http", "server", "serf_lan", "serf_wan")}
    configuration = folder / "consul.json"
    configuration.write_text(
        json.dumps({"ports": {**ports, "dns": -1, "grpc": -1}, "disable_update_check": True, **more})
    )
    address = f"127.0.0.1:{ports['http']}"
    with running_server(folder, ports["http"], [program, "agent", "-dev", f"-config-file={configuration}"]):
        wait_until(lambda: http_get(f"http://{address}/v1/status/leader")[1], 30)
        yield address


@contextmanager
def etcd(folder: Path, tls: TlsFiles | None = None) -> Iterator[str]:
    """Run etcd and yield its address. With ``tls`` it requires a client certificate."""
    port, peer_port = free_port(), free_port()
    url = f"{'https' if tls else 'http'}://127.0.0.1:{port}"
    command = [
        require_program("etcd", "etcd-server"), "--data-dir", str(folder / "etcd"),
        "--listen-client-urls", url, "--advertise-client-urls", url,
        "--listen-peer-urls", f"http://127.0.0.1:{peer_port}",
        "--initial-advertise-peer-urls", f"http://127.0.0.1:{peer_port}",
        "--initial-cluster", f"default=http://127.0.0.1:{peer_port}",
    ]  # fmt: skip
    if tls:
        certificate, key, authority = astuple(tls)
        command += [f"--cert-file={certificate}", f"--key-file={key}", f"--trusted-ca-file={authority}"]
        command.append("--client-cert-auth")
    with running_server(folder, port, command):
        yield f"127.0.0.1:{port}"


@contextmanager
def zookeeper(folder: Path, *, port: int = 0) -> Iterator[str]:
    """Run ZooKeeper and yield its address."""
    java, jar = shutil.which("java"), Path("/usr/share/java/zookeeper.jar")
    if java is None or not jar.exists():
        pytest.skip("ZooKeeper is not here: install zookeeper and default-jre-headless")
    port = port or free_port()
    configuration = folder / "zoo.cfg"
    configuration.write_text(
        f"dataDir={folder / 'zookeeper'}\nclientPort={port}\nclientPortAddress=127.0.0.1\n"
        "tickTime=500\nadmin.enableServer=false\n4lw.commands.whitelist=srvr\n"
    )
    main = "org.apache.zookeeper.server.ZooKeeperServerMain"

    def is_ready() -> bool:
        """Check with ``srvr``, because ``ruok`` succeeds before the server accepts sessions."""
        with suppress(OSError), socket.create_connection(("127.0.0.1", port), 2) as client:
            client.sendall(b"srvr")
            return client.recv(100).startswith(b"Zookeeper version")
        return False

    with running_server(folder, port, [java, "-cp", "/usr/share/java/*", main, str(configuration)]):
        wait_until(is_ready, 60)
        yield f"127.0.0.1:{port}"
