"""A Ray cluster with a head and workers on loopback addresses, run by the systemd units in ``deploy``.

It differs from production only in addresses, ports and paths, and in running as the test's user.
"""

from __future__ import annotations

import secrets
import shutil
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from api.cli.setup.authority import Authority
from services.host.ports import free_port
from services.host.processes import Process
from tests.support.folders import short_directory
from tests.support.hosts.units import UNITS, SupervisedUnit, Unit, environment_of
from tests.support.nodes.node import Node

HEAD = "127.0.0.11"
_BIN = str(Path(sys.executable).parent)
_START_SECONDS = 120


class RayCluster(Node):
    """A node whose Ray cluster has workers. Its ``url`` is that of the head's gateway."""

    def __init__(
        self, folder: Path, settings: Mapping[str, object], address: str, command_prefix: Sequence[str]
    ) -> None:
        super().__init__(folder, settings)
        self.address = address
        self.url = f"http://{address}:{self.port}"
        self.configure(ListenAddress=f"{address}:{self.port}", NodeDirectory=str(folder / "lib" / "node"))
        self.ray_port = free_port()
        self.workers: dict[str, SupervisedUnit] = {}
        etc = folder / "etc"
        etc.mkdir()
        (folder / "lib").mkdir()
        self.token = secrets.token_hex(32)
        (etc / "ray-token").write_text(self.token)
        subnet = address.rpartition(".")[0]
        Authority(etc).renew_node([f"{subnet}.{number}" for number in range(1, 255)])
        shutil.copy(self.config, etc / "orchestray.conf.json")
        self._paths = {
            "/opt/orchestray/bin": _BIN,
            "/etc/orchestray": str(etc),
            "/var/lib/orchestray": str(folder / "lib"),
        }
        self.head = self._supervised(
            "orchestray-head", address, command_prefix, f"--dashboard-port={free_port()}"
        )
        self.tracker = self.head.tracker
        self.output = self.head.output

    @property
    def ray_environment(self) -> dict[str, str]:
        """Return the environment for processes that connect to this Ray cluster."""
        return environment_of(UNITS / "ray.env", self._paths)

    def _supervised(
        self, name: str, address: str, command_prefix: Sequence[str], *options: str
    ) -> SupervisedUnit:
        environment = environment_of(
            UNITS / "ray.env",
            self._paths,
            NODE_ADDRESS=address,
            HEAD_ADDRESS=self.address,
            HEAD_PORT=str(self.ray_port),
            RAY_OPTIONS=" ".join(
                (
                    *options,
                    f"--dashboard-agent-listen-port={free_port()}",
                    "--min-worker-port=0",
                    "--max-worker-port=0",
                )
            ),
        )
        paths = {**self._paths}
        if address != self.address:  # on one host they would share Ray's folder
            paths["/var/lib/orchestray/ray"] = str(self.folder / address.rpartition(".")[2])
        unit = Unit(UNITS / f"{name}.service", dict(sorted(paths.items(), reverse=True)))
        return SupervisedUnit(unit, environment, self.folder, f"{name}-{address}", command_prefix)

    def start(self) -> RayCluster:
        """Start the head, and wait until it serves."""
        self.head.start().wait_active(_START_SECONDS)
        return self

    def head_process(self) -> Process:
        """Return the ``ray start --block`` process that the unit runs."""
        pids = [pid for pid, title in self.tracker.processes().items() if " start --head " in title]
        assert len(pids) == 1, self.tracker.processes()
        return Process.of(pids[0])

    def add_worker(self, address: str, command_prefix: Sequence[str] = ()) -> SupervisedUnit:
        worker = self._supervised("orchestray-worker", address, command_prefix)
        self.workers[address] = worker
        return worker.start()

    def diagnostics(self) -> str:
        """Return the units' latest output and the actors' warnings, for a failure report."""
        parts = [
            f"--- {part.output.name}\n{part.log_text[-2000:]}" for part in (self.head, *self.workers.values())
        ]
        for log in sorted((self.folder / "lib" / "ray" / "session_latest" / "logs").glob("worker-*.err")):
            logged = [line for line in log.read_text(errors="replace").splitlines() if '"level"' in line]
            relevant = [line for line in logged if '"level": "info"' not in line or "probes move" in line]
            if relevant:
                parts.append(f"--- {log.name}\n" + "\n".join(relevant[-20:]))
        return "\n".join(parts)

    def worker_url(self, address: str) -> str:
        return f"http://{address}:{self.port}"

    def destroy(self) -> None:
        for part in (*self.workers.values(), self.head):
            part.stop()


@contextmanager
def ray_cluster(
    settings: Mapping[str, object], address: str = HEAD, command_prefix: Sequence[str] = ()
) -> Iterator[RayCluster]:
    """Provide a cluster that is configured but not started, and destroy it after the block."""
    folder = short_directory()
    with ExitStack() as cleanups:
        cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
        cluster = RayCluster(folder, settings, address, command_prefix)
        cleanups.callback(cluster.destroy)
        yield cluster
