"""Starts `without_ray` from a process that has imported it already, since the imports take seconds."""

from __future__ import annotations

import multiprocessing
import os
import subprocess
from pathlib import Path

_FORKS = multiprocessing.get_context("forkserver")


def _serve(network: Path, *arguments) -> None:
    from tests.support.nodes.without_ray import serve_without_ray

    if not network.samefile("/proc/self/ns/net"):  # the test has entered a network namespace, or left one
        with network.open("rb") as namespace:
            os.setns(namespace)
    serve_without_ray(*arguments)


class ForkedNode:
    """Has the methods of ``subprocess.Popen`` that `Node` uses."""

    def __init__(self, words: list[str], log: Path, environment: dict[str, str]) -> None:
        _FORKS.set_forkserver_preload(["tests.support.nodes.without_ray"])
        network = Path("/proc/thread-self").resolve() / "ns" / "net"
        self._process = _FORKS.Process(target=_serve, args=(network, words, log, environment), daemon=True)
        self._process.start()
        self.pid = self._process.pid

    def poll(self) -> int | None:
        return self._process.exitcode

    def wait(self, seconds: float) -> int:
        self._process.join(seconds)
        if self._process.exitcode is None:
            raise subprocess.TimeoutExpired("serve", seconds)
        return self._process.exitcode
