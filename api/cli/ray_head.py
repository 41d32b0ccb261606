"""The Ray head of ``orchestray serve``: a child in a session of its own, so that it receives no Ctrl-C.

If the supervisor dies, the kernel ends the head (PR_SET_PDEATHSIG), and the head ends all that it started.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import IO

from actors.processes import head
from api.cli.node_command import Command, ForkedCommand, OwnCommand
from services.host.dying_child import dying_with_us
from services.host.ports import LOOPBACK, free_port
from services.host.processor_time import LoadAwareDeadline

__all__ = ["HeadFailedError", "RayHead"]

_START_SECONDS = 60.0
_TRIES = 3  # a port that was free may be taken by the time that Ray listens on it
_LOG_LINES = 15

_RAY_SETTINGS = {
    "RAY_AUTH_MODE": "token",
    # On Linux too, this keeps Ray on 127.0.0.1. With any other address it listens on all interfaces.
    "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",
    "RAY_DISABLE_IMPORT_WARNING": "1",
    "RAY_GRACEFUL_SHUTDOWN_DRAIN_TIMEOUT_S": "0",  # the head ends at once when this process does
    "RAY_worker_niceness": "0",  # with Ray's default of 15, failovers wait for other programs on a busy host
    # When memory is short, Ray would kill its workers, which are our actors, or let the kernel kill them.
    "RAY_memory_monitor_refresh_ms": "0",
    "RAY_worker_oom_score_adjustment": "0",
    "RAY_worker_maximum_startup_concurrency": "4",
    "RAY_worker_register_timeout_seconds": "600",  # after 60 it ends those that a busy host has not started
    "RAY_health_check_period_ms": "1000",
    "RAY_health_check_timeout_ms": "2000",
    "RAY_health_check_failure_threshold": "5",
    "RAY_USAGE_STATS_ENABLED": "0",
    # Each 100 ms it looks whether objects are to be freed, or are late that come from other hosts.
    "RAY_raylet_check_gc_period_milliseconds": "10000",
    "RAY_object_manager_timer_freq_ms": "1000",
    "RAY_gcs_pull_resource_loads_period_milliseconds": "10000",
}
_FOR_DASHBOARD_ONLY = {
    "RAY_enable_metrics_collection": "0",
    "RAY_event_stats": "0",
    "RAY_metrics_report_interval_ms": "60000",
    "RAY_task_events_report_interval_ms": "0",
}
"""What each process collects for the dashboard takes a quarter of an idle actor's processor time."""


_PACKAGES = Path(__file__).resolve().parents[2]


class HeadFailedError(Exception):
    """Ray, or the actors in it, could not be started, for the reason in the message."""


class RayHead:
    """One head, without workers. ``directory`` must be short: Ray puts sockets below it."""

    def __init__(self, directory: Path, *, dashboard: bool, token_file: Path) -> None:
        self.token_file = token_file
        self._directory = directory
        self._dashboard = dashboard
        self._port = self._dashboard_port = 0
        self._forks = ""
        self.fast_start_error = ""
        """Why a plain ``ray start`` was used; empty if it was not."""
        self._child: subprocess.Popen[bytes] | None = None
        self._token = os.environ.get("RAY_AUTH_TOKEN") or secrets.token_hex(32)
        unused = {} if dashboard else _FOR_DASHBOARD_ONLY
        self._environment = {**os.environ, **_RAY_SETTINGS, **unused, "RAY_AUTH_TOKEN": self._token}

    @property
    def address(self) -> str:
        return f"{LOOPBACK}:{self._port}"

    @property
    def dashboard_url(self) -> str:
        return f"http://{LOOPBACK}:{self._dashboard_port}" if self._dashboard_port else ""

    def start(self, stop: threading.Event) -> None:
        """Start it and wait until it answers, or until ``stop``. Raises HeadFailedError or OSError."""
        fd = os.open(self.token_file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        with os.fdopen(fd, "w") as file:
            file.write(self._token)
        for remaining in reversed(range(_TRIES)):
            try:
                self._start(self._directory / str(remaining), stop)
            except HeadFailedError as error:
                is_port_taken = "in use" in str(error)
                if remaining == 0 or (self.fast_start_error and not is_port_taken):
                    raise
                if not is_port_taken:
                    self.fast_start_error = str(error).splitlines()[-1]
            else:
                return

    def _start(self, directory: Path, stop: threading.Event) -> None:
        directory.mkdir(mode=0o700, parents=True)
        log = directory / "head.log"
        with log.open("wb") as output:
            self._child = subprocess.Popen(
                dying_with_us(signal.SIGTERM, sys.executable, *self._command(directory)),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                env=self._environment,
                cwd=_PACKAGES,  # its workers import from there, not from the folder of the caller
                start_new_session=True,
            )
        patience = LoadAwareDeadline(_START_SECONDS)
        while not _listens(LOOPBACK, self._port) and not stop.is_set():
            if self._child.poll() is not None or patience.is_over:
                tail = "\n".join(log.read_text(errors="replace").splitlines()[-_LOG_LINES:])
                self._child.kill()
                self._child.wait()
                raise HeadFailedError(f"Ray did not start:\n{tail}")
            stop.wait(0.05)

    def _command(self, directory: Path) -> list[str]:
        self._port, agent_port, dashboard_port = _free_ports(3)
        self._dashboard_port = dashboard_port if self._dashboard else 0
        self._forks = str(directory / "forks")
        return (head.plain_command if self.fast_start_error else head.command)(
            head.Options(
                directory=str(directory),
                address=LOOPBACK,
                port=self._port,
                agent_port=agent_port,
                dashboard_port=self._dashboard_port,
                forks=self._forks,
            )
        )

    def orchestray(
        self, command: str, *words: str, given_up: Callable[[], bool], patience: LoadAwareDeadline
    ) -> tuple[int, str]:
        """Run ``orchestray up|down|reload`` against this head; returns its exit status and its output.

        It is killed when ``given_up`` returns True, when the head ends, and when ``patience`` is over.
        """
        words = (command, "--ray-address", self.address, *words)
        late = f"orchestray {command} took longer than {patience.seconds:g} s"
        with tempfile.TemporaryFile() as output, self._started(words, output) as process:
            while (status := process.poll()) is None:
                is_late = patience.is_over
                if self.exit_code() is not None or given_up() or is_late:
                    return 1, late if is_late else "interrupted"
                time.sleep(0.02)
            output.seek(0)
            text = output.read().decode(errors="replace").strip()
        return status, text.removeprefix("orchestray: ")

    def _started(self, words: Sequence[str], output: IO[bytes]) -> Command:
        with contextlib.suppress(OSError):
            return ForkedCommand(self._forks, words, self._environment, output.fileno())
        # There is no fork server any more, perhaps because the program was upgraded.
        return OwnCommand(words, self._environment, output.fileno())

    def exit_code(self) -> int | None:
        """None while it runs, and before it was started."""
        return self._child.poll() if self._child is not None else None


def _free_ports(number: int) -> list[int]:
    """Different ports outside the range from which the kernel serves requests for any free port: agents of
    another head that is starting make such requests."""
    ports: set[int] = set()
    while len(ports) < number:
        ports.add(free_port())
    return sorted(ports)


def _listens(host: str, port: int) -> bool:
    with socket.socket() as probe:
        probe.settimeout(0.5)
        return probe.connect_ex((host, port)) == 0
