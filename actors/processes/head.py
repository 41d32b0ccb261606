"""Starts the Ray head and the fork server for ``orchestray serve``.

This starts the same processes as ``ray start --head --block``, and then replaces itself with a small waiting
process, where Ray's command would keep 80 MiB. If the waiting process exits, the kernel kills the head's
processes. If any of those exits, the waiting process exits too.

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

_OBJECT_STORE_BYTES = 80_000_000
_PROCESSORS = 2


@dataclass(frozen=True, slots=True)
class Options:
    """Options for the Ray head. A ``dashboard_port`` of 0 disables the dashboard."""

    directory: str  # must be short, because Ray creates Unix sockets in it
    address: str
    port: int
    agent_port: int
    dashboard_port: int
    forks: str  # the socket of the fork server


def command(options: Options) -> list[str]:
    """Return the Python interpreter arguments that start the head through this module."""
    return ["-m", "actors.processes.head", json.dumps(asdict(options))]


def _main(options: Options) -> None:
    os.environ[SOCKET_VARIABLE] = options.forks
    importlib.import_module("ray._private.node")  # before the fork, so that both processes share it
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(options.forks)
        Path(options.forks).chmod(0o600)
        listener.listen(1024)
        head = os.getpid()
        if os.fork() == 0:
            from actors.processes.fork_server import become_orphan, serve

            os.setsid()
            become_orphan()
            serve(listener, head)
            return
    processes = _start_ray(options)
    _close_on_exec()
    os.execv(sys.executable, [sys.executable, "-I", "-S", wait.__file__, *map(str, processes)])


def _close_on_exec() -> None:
    """Mark descriptors close-on-exec. Closing them now would make gRPC's threads abort the process."""
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        if descriptor > 2:
            with contextlib.suppress(OSError):
                os.set_inheritable(descriptor, False)


def _start_ray(options: Options) -> list[int]:
    """Start the head's processes and return their PIDs. The kernel kills them when this process exits."""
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
        no_monitor=True,  # the autoscaler is not needed
        include_log_monitor=False,  # it forwards logs to drivers, and there are none
    )
    lighten(parameters, head=True)
    if not options.dashboard_port:
        _disable_dashboard()
    node = Node(parameters, head=True, shutdown_at_exit=False, spawn_reaper=True)
    return [info.process.pid for started in node.all_processes.values() for info in started]


def _disable_dashboard() -> None:
    """Skip the usage statistics server and the agents, which Ray starts even without a dashboard."""
    from ray._private import services

    start = services.start_ray_process

    def start_without_agents(words: list[str], *arguments: Any, **named: Any) -> Any:
        return start(list(map(_stub_agent_option, words)), *arguments, **named)

    services.start_ray_process = start_without_agents
    services.start_api_server = lambda *_, **__: ("", None)


def _stub_agent_option(word: str) -> str:
    """Replace the agent command in a raylet option with `unused_agent`. Other options are unchanged."""
    name, _, agent = word.partition("=")
    if name not in ("--dashboard_agent_command", "--runtime_env_agent_command"):
        return word
    kept = [arg for arg in shlex.split(agent) if arg.startswith(("--session-dir=", "--node-id="))]
    return f"{name}={subprocess.list2cmdline([sys.executable, '-I', '-S', unused_agent.__file__, *kept])}"


if __name__ == "__main__":
    _main(Options(**json.loads(sys.argv[1])))
