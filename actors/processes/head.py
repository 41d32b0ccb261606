"""The Ray head of ``orchestray serve``, and the fork server beside it.

Starts what ``ray start --head --block`` would start, without the rest of that command, and then becomes a
small process that waits: Ray's own keeps 80 MiB for it. When that ends, the kernel ends the head's processes;
when one of those ends, it ends too.

    python -m actors.processes.head OPTIONS       (JSON: the fields of `Options`)
"""

from __future__ import annotations

import contextlib
import importlib
import json
import os
import shlex
import socket
import subprocess
import sys
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from actors.processes import unused_agent, wait
from actors.processes.launch import SOCKET_VARIABLE

__all__ = ["Options", "command", "plain_command"]

_OBJECT_STORE_BYTES = 80_000_000
_PROCESSORS = 2


@dataclass(frozen=True, slots=True)
class Options:
    """``dashboard_port``: 0 for no dashboard."""

    directory: str  # short: Ray puts sockets below it
    address: str
    port: int
    agent_port: int
    dashboard_port: int
    forks: str  # the socket of the fork server


def command(options: Options) -> list[str]:
    """The command that starts it, after the interpreter."""
    return ["-m", "actors.processes.head", json.dumps(asdict(options))]


def plain_command(options: Options) -> list[str]:
    """The same by Ray's own command: slower and larger, but independent of Ray's private modules."""
    values = {
        "node-ip-address": options.address,
        "port": options.port,
        "num-cpus": _PROCESSORS,
        "object-store-memory": _OBJECT_STORE_BYTES,
        "min-worker-port": 0,
        "max-worker-port": 0,
        "temp-dir": options.directory,
        "include-dashboard": bool(options.dashboard_port),
        "dashboard-agent-listen-port": options.agent_port,
        **({"dashboard-port": options.dashboard_port} if options.dashboard_port else {}),
    }
    words = (f"--{name}={value}" for name, value in values.items())
    return ["-m", "ray.scripts.scripts", "start", "--head", "--block", "--disable-usage-stats", *words]


def _main(options: Options) -> None:
    os.environ[SOCKET_VARIABLE] = options.forks
    importlib.import_module("ray._private.node")  # before the fork, so that both have it
    # Ray 2.60 reads the raylet's process id at import. There, the first worker starts the fork server.
    if not sys.modules["ray"].__version__.startswith("2.60."):
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(options.forks)
            Path(options.forks).chmod(0o600)
            listener.listen(1024)
            if os.fork() == 0:
                from actors.processes.fork_server import serve

                os.setsid()
                serve(listener, os.getppid())
                return
    processes = _start_ray(options)
    _close_on_exec()
    os.execv(sys.executable, [sys.executable, "-I", "-S", wait.__file__, *map(str, processes)])


def _close_on_exec() -> None:
    """Closing the descriptors now would make gRPC's threads, which still run, abort the process."""
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        if descriptor > 2:
            with contextlib.suppress(OSError):
                os.set_inheritable(descriptor, False)


def _start_ray(options: Options) -> list[int]:
    """The ids of the head's processes, each of which the kernel ends when this process ends."""
    from ray._private.node import Node
    from ray._private.parameter import RayParams

    from actors.ray_start import lighten

    parameters = RayParams(
        node_ip_address=options.address,
        node_name=options.address,
        gcs_server_port=options.port,
        num_cpus=_PROCESSORS,
        object_store_memory=_OBJECT_STORE_BYTES,
        min_worker_port=0,
        max_worker_port=0,
        temp_dir=options.directory,
        include_dashboard=bool(options.dashboard_port),
        dashboard_host="127.0.0.1",
        dashboard_port=options.dashboard_port or None,
        dashboard_agent_listen_port=options.agent_port,
        no_monitor=True,  # it scales clusters
        include_log_monitor=False,  # it sends logs to drivers, of which there are none
    )
    lighten(parameters, head=True)
    if not options.dashboard_port:
        _leave_out_dashboard()
    node = Node(parameters, head=True, shutdown_at_exit=False, spawn_reaper=True)
    return [one.process.pid for started in node.all_processes.values() for one in started]


def _leave_out_dashboard() -> None:
    """Even without it, Ray starts a server that only counts usage, and the agents."""
    from ray._private import services

    start = services.start_ray_process

    def start_without_agents(words: list[str], *arguments: Any, **named: Any) -> Any:
        return start(list(map(_without_agent, words)), *arguments, **named)

    services.start_ray_process = start_without_agents
    services.start_api_server = lambda *_, **__: ("", None)


def _without_agent(word: str) -> str:
    """An option of the raylet that has an agent's command gets that of `unused_agent`, with its options."""
    name, _, agent = word.partition("=")
    if name not in ("--dashboard_agent_command", "--runtime_env_agent_command"):
        return word
    wanted = [one for one in shlex.split(agent) if one.startswith(("--session-dir=", "--node-id="))]
    return f"{name}={subprocess.list2cmdline([sys.executable, '-I', '-S', unused_agent.__file__, *wanted])}"


if __name__ == "__main__":
    _main(Options(**json.loads(sys.argv[1])))
