"""Measure the node's CPU time for HAProxy's agent checks: ``scripts/bench agent``.

Two real proxies check simulated clusters of three servers.
"""

from __future__ import annotations

import argparse
import csv
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from scripts.benchmarks.harness import Service, wait_for
from scripts.benchmarks.processes import TICKS, usage_by_pid
from scripts.benchmarks.responders.fleet import Fleet
from scripts.benchmarks.responders.templates import start_templates
from services.host.ports import free_port
from services.sandbox.accounts import Accounts
from services.sandbox.binaries import find_mariadbd
from tests.support.outside.filled_haproxy import LocalHAProxy


def agent_counts(path: Path) -> Counter[str]:
    """Return the number of a proxy's checks, of those that failed, and the duration of the slowest."""
    with socket.socket(socket.AF_UNIX) as link:
        link.settimeout(20)
        link.connect(str(path))
        link.sendall(b"show stat acting-agent 2 -1\n")
        (row,) = csv.DictReader(link.makefile())
    return Counter(
        checks=int(row["stot"]),
        failed=sum(int(row[name]) for name in ("econ", "eresp")),
        slowest_ms=int(row["ttime_max"]),
    )


def measure(text: str, service: Service, folder: Path, seconds: int) -> None:
    sockets = [folder / f"proxy-{number}" for number in range(2)]
    with ExitStack() as cleanup:
        for path in sockets:
            cleanup.callback(LocalHAProxy(folder, f"global\n    stats socket {path}\n{text}").stop)
        time.sleep(8)  # new answers are held only briefly
        before, first = usage_by_pid(service.pid), [*map(agent_counts, sockets)]
        time.sleep(seconds)
        after, last = usage_by_pid(service.pid), [*map(agent_counts, sockets)]
    cores = (
        sum(after[pid].ticks - before[pid].ticks for pid in before.keys() & after.keys()) / TICKS / seconds
    )
    counts = sum(last, Counter[str]()) - sum(first, Counter[str]())
    print(
        f"The node uses {cores:.2f} cores for {counts['checks'] / seconds:.0f} checks a second; "
        f"{counts['failed']} failed, and the slowest took {max(one['slowest_ms'] for one in last)} of 1000 ms"
    )


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench agent", description=__doc__)
    parser.add_argument("--clusters", type=int, default=100, metavar="N", help="(100)")
    parser.add_argument("--seconds", type=int, default=20, help="of each measurement (20)")
    arguments = parser.parse_args()
    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="oa-", dir="/tmp")))
        real, templates = start_templates(find_mariadbd(), folder / "real", Accounts.random())
        cleanup.callback(real.stop)
        fleet = cleanup.enter_context(Fleet(templates, 3 * arguments.clusters, 3, 1))
        aliases = {f"^{master}$": f"c{number}" for number, master in enumerate(fleet.masters)}
        own = {"HAProxyAgentAddress": f"127.0.0.1:{free_port()}", "ClusterNameToAlias": aliases}
        service = Service(folder, fleet.settings | own)
        cleanup.callback(service.stop)
        wait_for("a poll of each server", lambda: not fleet.unpolled(), 0.2, 300)
        time.sleep(5)
        command = [
            str(Path(sys.executable).with_name("orchestray")),
            "template",
            "haproxy",
            "-U",
            service.url,
        ]
        command += (f"--cluster={alias}" for alias in aliases.values())
        text = subprocess.run(command, capture_output=True, text=True, check=True, timeout=300).stdout
        # The simulated servers would spend the machine's CPU time on the health checks.
        text = re.sub(r" check( fastinter \S+)? agent-check", " agent-check", text)
        measure(text, service, folder, arguments.seconds)


if __name__ == "__main__":
    main()
