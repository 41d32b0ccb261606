"""A node that chaos runs and trials can freeze, kill and start again."""

from __future__ import annotations

import signal
from contextlib import suppress
from pathlib import Path

from services.host.processes import Process
from tests.chaos.network import Host
from tests.support.nodes.node import Node
from tests.support.waiting import wait_until

_START_SECONDS = 180
_START_ATTEMPTS = 8


class ChaosNode(Node):
    """A node on a host. The output of each of its processes is kept."""

    def __init__(self, name: str, host: Host, folder: Path, settings: dict[str, object]) -> None:
        super().__init__(folder, settings, command_prefix=host.command_prefix)
        self.name, self.host = name, host
        self.url = f"http://{host.address}:{self.port}"
        if host.command_prefix:
            self.configure(ListenAddress=f":{self.port}")
        self.earlier_outputs: list[str] = []

    def launch(self) -> ChaosNode:
        self._save_output()
        super().launch()
        return self

    def _save_output(self) -> None:
        if self.output.exists():
            self.earlier_outputs.append(self.log_text)

    def outputs(self) -> list[str]:
        """Return the output of each start of the node, in order."""
        return [*self.earlier_outputs, self.log_text]

    def start_again(self) -> None:
        """Restart the node as a supervisor would: retry until it serves HTTP, a few times at most."""
        for remaining in reversed(range(_START_ATTEMPTS)):
            self.tracker.kill_all()
            if self._process is not None:
                self.wait_exit(20)
            self.launch()
            with suppress(AssertionError):
                wait_until(lambda: self.exited or "serving http" in self.log_text, _START_SECONDS)
                if not self.exited:
                    return
            assert remaining, f"{self.name} does not start:\n{self.log_text}"

    @property
    def is_running(self) -> bool:
        return self._process is not None and not self.exited

    def freeze(self) -> list[Process]:
        """Send SIGSTOP to all of the node's processes, and return them."""
        stopped: dict[int, Process] = {}
        for _ in range(3):  # repeated for processes that it started meanwhile
            for pid in self.tracker.processes():
                if pid not in stopped:
                    with suppress(ProcessLookupError):
                        stopped[pid] = Process.of(pid)
                        stopped[pid].signal(signal.SIGSTOP)
        return list(stopped.values())
