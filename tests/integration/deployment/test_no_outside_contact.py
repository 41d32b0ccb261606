"""A node contacts nothing that was not configured. It runs under strace, in a namespace with no route out."""

from __future__ import annotations

import ipaddress
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.hosts.namespaces import namespace_pair, why_no_namespaces
from tests.support.nodes.node import Node
from tests.support.nodes.ray_cluster import ray_cluster
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

_DESTINATION = re.compile(r'_port=htons\((\d+)\)[^"]*"(?:::ffff:)?([^"]+)"')
_DNS_PORT = "53"


def _wait_for_dashboard(node: Node) -> None:
    """Wait until the dashboard serves HTTP. By then its modules are running, including the usage reporter."""

    def serves() -> bool:
        folders = re.findall(r"dashboard\.py .*--log-dir=(\S+)", "\n".join(node.tracker.processes().values()))
        logs = [Path(folder, "dashboard.log") for folder in folders]
        return any(log.exists() and "http server initialized" in log.read_text() for log in logs)

    wait_until(serves, 120, "the dashboard serves")


def _run_node(start: str, folder: Path) -> None:
    if start == "systemd":
        with ray_cluster({}) as cluster:
            cluster.start().add_worker("127.0.0.12")
            _wait_for_dashboard(cluster)
            wait_until(
                lambda: "runtime started" in cluster.workers["127.0.0.12"].log_text, 60, "a worker joins"
            )
        return
    node = Node(folder, {}, "--dashboard")
    try:
        _wait_for_dashboard(node.start())
    finally:
        node.destroy()


@pytest.mark.long
@pytest.mark.parametrize("start", ["serve", "systemd"])
def test_a_node_with_a_dashboard_contacts_only_loopback(start: str, tmp_path: Path) -> None:
    if reason := why_no_namespaces() or ("" if shutil.which("strace") else "strace is not installed"):
        pytest.skip(reason)
    trace = tmp_path / "trace"
    strace = ["strace", "-f", "--seccomp-bpf", "-yy", "-e", "trace=connect,sendto", "-s0", "-o", str(trace)]
    with namespace_pair() as (host, _):
        command = [*host.command_prefix, *strace, sys.executable, "-m", __name__, start, str(tmp_path)]
        subprocess.run(command, check=True, timeout=170, cwd=ROOT)

    contacted = set(_DESTINATION.findall(trace.read_text()))
    assert contacted, "the trace shows Ray's own connections"
    assert not {
        f"{address}:{port}"
        for port, address in contacted
        if port == _DNS_PORT or not ipaddress.ip_address(address).is_loopback
    }


if __name__ == "__main__":
    _run_node(sys.argv[1], Path(sys.argv[2]))
