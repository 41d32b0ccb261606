"""``orchestray serve`` with all its actors in one process, which needs a fraction of the CPU time.

The actors wire themselves as they do on Ray. Tests of processes, and those that CI runs, use Ray itself.
"""

from __future__ import annotations

import asyncio
import multiprocessing
import os
import signal
import sys
import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import api.app  # noqa: F401 - the gateway's import of it would block the other actors
from actors import logs, node
from api.cli import serve
from api.cli.killed_processes import KilledProcesses
from api.cli.main import main
from services.config import ConfigurationError
from services.model.request_errors import NodeError
from tests.support.nodes.ray_in_process import RayInProcess


class _Head:
    """Takes the place of `RayHead`."""

    dashboard_url = ""

    def __init__(self, directory: Path, **_options: Any) -> None:
        self._loop = asyncio.new_event_loop()
        logs.sys = SimpleNamespace(stderr=directory.with_name("actors.log").open("a", buffering=1))

    def start(self, _stop: object) -> None:
        RayInProcess(setattr, self._loop)
        threading.Thread(target=self._loop.run_forever, name="actors", daemon=True).start()

    def orchestray(self, command: str, *words: str, **_limits: Any) -> tuple[int, str]:
        try:
            return 0, asyncio.run_coroutine_threadsafe(_run(command, words), self._loop).result()
        except (ConfigurationError, NodeError, node.NodeNotReadyError) as error:
            return 1, str(error)

    def exit_code(self) -> None:
        return None


async def _run(command: str, words: tuple[str, ...]) -> str:
    if command == "up":
        return "\n".join(f"store: {line}" for line in await node.up(words[1::2]))
    if command == "reload":
        await node.reload()
        return "configuration reloaded"
    await node.down()
    return ""


def serve_without_ray(words: list[str], log: Path, environment: dict[str, str]) -> None:
    """Run in a process that `ForkedNode` has started."""
    os.setsid()
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    os.chdir(log.parent)
    os.environ.clear()
    os.environ.update(environment, RAY_enable_metrics_collection="0")
    with log.open("ab") as output:
        os.dup2(output.fileno(), 1)
        os.dup2(output.fileno(), 2)
    serve.RayHead = _Head
    KilledProcesses.reap = lambda _self: None  # the children are hooks, for which the Leader waits
    status = main(words)
    sys.stdout.flush()
    os._exit(status)  # as on Ray, without waiting for the actors' threads


def _exit_with_parent() -> None:
    multiprocessing.parent_process().join()
    os.killpg(0, signal.SIGKILL)
