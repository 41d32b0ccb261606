"""Runs the Ray head for ``orchestray serve``, in a separate session so that Ctrl-C does not reach it.

If the supervisor dies, the kernel terminates the head (PR_SET_PDEATHSIG), which then stops its own children.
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

from actors.processes import head, wait
from api.cli.node_command import PACKAGE_ROOT, Command, ForkedCommand, SubprocessCommand
from services.host.dying_child import with_parent_death_signal
from services.host.memory_kills import BASELINE_VARIABLE
from services.host.ports import LOOPBACK, free_port
from services.host.processor_time import LoadAwareDeadline

_START_SECONDS = 60.0
_TRIES = 3  # another process may take a free port before Ray binds it
_LOG_LINES = 15

_RAY_SETTINGS = {
    "RAY_AUTH_MODE": "token",
    # On Linux too, this keeps Ray on 127.0.0.1. With any other address it listens on all interfaces.
    "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",
    "RAY_DISABLE_IMPORT_WARNING": "1",
    # Ray would search a command's ancestors for `uv run`, and fail if one exits, as a forked command's does.
    "RAY_ENABLE_UV_RUN_RUNTIME_ENV": "0",
    "RAY_GRACEFUL_SHUTDOWN_DRAIN_TIMEOUT_S": "0",  # the head exits as soon as this process does
    "RAY_worker_niceness": "0",  # with Ray's default of 15, failovers wait for other programs on a busy host
    # Under memory pressure, Ray would kill its workers (orchestray's actors), or let the OOM killer do so.
    "RAY_memory_monitor_refresh_ms": "0",
    "RAY_worker_oom_score_adjustment": "0",
    "RAY_worker_maximum_startup_concurrency": "4",
    "RAY_worker_register_timeout_seconds": "600",  # the default of 60 kills slow starters on a busy host
    "RAY_health_check_period_ms": "1000",
    "RAY_health_check_timeout_ms": "2000",
    "RAY_health_check_failure_threshold": "5",
    "RAY_USAGE_STATS_ENABLED": "0",
    "RAY_ROTATION_MAX_BYTES": "10000000",  # by default, each log can take 3 GB of /tmp
    "RAY_ROTATION_BACKUP_COUNT": "1",
    # By default, Ray checks every 100 ms for objects to free and for overdue transfers from other hosts.
    "RAY_raylet_check_gc_period_milliseconds": "10000",
    "RAY_object_manager_timer_freq_ms": "1000",
    "RAY_gcs_pull_resource_loads_period_milliseconds": "10000",
}
_NO_METRICS_SETTINGS = {
    "RAY_enable_metrics_collection": "0",
    "RAY_event_stats": "0",
    "RAY_metrics_report_interval_ms": "60000",
    "RAY_task_events_report_interval_ms": "0",
}
"""Disables the dashboard's metrics, whose collection takes a quarter of an idle actor's CPU time."""


class HeadFailedError(Exception):
    """Ray or the node's actors failed to start."""


class RayHead:
    """A single-node Ray cluster. The path of ``directory`` must be short, as Ray creates sockets in it."""

    def __init__(
        self, directory: Path, *, dashboard: bool, token_file: Path, earlier_oom_kills: int = 0
    ) -> None:
        self.token_file = token_file
        self._directory = directory
        self._dashboard = dashboard
        self._port = self._dashboard_port = 0
        self._forks = ""
        self._child: subprocess.Popen[bytes] | None = None
        self._token = os.environ.get("RAY_AUTH_TOKEN") or secrets.token_hex(32)
        metrics = {} if dashboard else _NO_METRICS_SETTINGS
        self._environment = {**os.environ, **_RAY_SETTINGS, **metrics, "RAY_AUTH_TOKEN": self._token}
        self._environment[BASELINE_VARIABLE] = str(earlier_oom_kills)

    @property
    def address(self) -> str:
        return f"{LOOPBACK}:{self._port}"

    @property
    def dashboard_url(self) -> str:
        return f"http://{LOOPBACK}:{self._dashboard_port}" if self._dashboard_port else ""

    def start(self, stop: threading.Event) -> None:
        """Start the head and wait until it listens or ``stop`` is set. Raises HeadFailedError or OSError."""
        fd = os.open(self.token_file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        with os.fdopen(fd, "w") as file:
            file.write(self._token)
        for remaining in reversed(range(_TRIES)):
            try:
                self._start(self._directory / str(remaining), stop)
            except HeadFailedError as error:
                if remaining == 0 or "in use" not in str(error):
                    raise
            else:
                return

    def _start(self, directory: Path, stop: threading.Event) -> None:
        directory.mkdir(mode=0o700, parents=True)
        log = directory / "head.log"
        with log.open("wb") as output:
            self._child = subprocess.Popen(
                with_parent_death_signal(signal.SIGTERM, sys.executable, *self._head_arguments(directory)),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                env=self._environment,
                cwd=PACKAGE_ROOT,  # workers must import from here, not from the caller's directory
                start_new_session=True,
            )
        deadline = LoadAwareDeadline(_START_SECONDS)
        while not _is_listening(LOOPBACK, self._port) and not stop.is_set():
            if self._child.poll() is not None or deadline.is_over:
                tail = "\n".join(log.read_text(errors="replace").splitlines()[-_LOG_LINES:])
                self._child.kill()
                self._child.wait()
                raise HeadFailedError(f"Ray did not start:\n{tail}")
            stop.wait(0.05)

    def _head_arguments(self, directory: Path) -> list[str]:
        self._port, agent_port, dashboard_port = _free_ports(3)
        self._dashboard_port = dashboard_port if self._dashboard else 0
        self._forks = str(directory / "forks")
        return head.command(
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
        """Run ``orchestray up|down|reload`` against this head, and return its exit status and output.

        The command is killed if ``given_up`` returns True, the head exits, or ``patience`` expires.
        """
        words = (command, "--ray-address", self.address, *words)
        timeout_message = f"orchestray {command} took longer than {patience.seconds:g} s"
        with tempfile.TemporaryFile() as output, self._start_command(words, output) as process:
            while (status := process.poll()) is None:
                timed_out = patience.is_over
                if self.exit_code() is not None or given_up() or timed_out:
                    return 1, timeout_message if timed_out else "interrupted"
                time.sleep(0.02)
            output.seek(0)
            text = output.read().decode(errors="replace").strip()
        return status, text.removeprefix("orchestray: ")

    def _start_command(self, words: Sequence[str], output: IO[bytes]) -> Command:
        with contextlib.suppress(OSError):
            return ForkedCommand(self._forks, words, self._environment, output.fileno())
        # The fork server is gone, perhaps because orchestray was upgraded.
        return SubprocessCommand(words, self._environment, output.fileno())

    def exit_code(self) -> int | None:
        """Return the head's exit status, or None if it is running or has not been started."""
        return self._child.poll() if self._child is not None else None

    def describe_exit(self) -> str:
        """Say that the head has exited and, if known, which of its processes ended and how."""
        text, code = f"Ray exited unexpectedly (status {self.exit_code()})", self.exit_code() or 0
        if code < 0 and self._child is not None:
            return f"{text}: {wait.describe_exit('its parent process', self._child.pid, code)}"
        with contextlib.suppress(OSError):
            for line in Path(self._forks).with_name("head.log").read_text(errors="replace").splitlines():
                if line.startswith(wait.PREFIX):
                    return f"{text}: {line}"
        return text


def _free_ports(number: int) -> list[int]:
    """Return distinct free ports outside the ephemeral range, where another head's agents may take them."""
    ports: set[int] = set()
    while len(ports) < number:
        ports.add(free_port())
    return sorted(ports)


def _is_listening(host: str, port: int) -> bool:
    with socket.socket() as probe:
        probe.settimeout(0.5)
        return probe.connect_ex((host, port)) == 0
