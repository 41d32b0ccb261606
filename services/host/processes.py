"""Identifies, signals and waits for processes.

PIDs are reused, so a process is identified by its PID and its start time. That time counts from the boot,
since the clock can be set.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import psutil

from services.host.signals import signal_if


@dataclass(frozen=True, slots=True)
class Process:
    pid: int
    start_ticks: int

    @classmethod
    def of(cls, pid: int) -> Process:
        """Identify the process that currently has this PID. Raises ProcessLookupError if there is none."""
        try:
            seconds = psutil.Process(pid).create_time() - psutil.boot_time()
        except psutil.Error:
            raise ProcessLookupError(f"no process {pid}") from None
        return cls(pid, round(seconds * os.sysconf("SC_CLK_TCK")))

    @classmethod
    def read(cls, file: Path) -> Process | None:
        """Read an identity saved by ``write``. Return None if the file is unreadable or incomplete."""
        try:
            pid, start_ticks = map(int, file.read_text().split())
        except OSError, ValueError:
            return None
        return cls(pid, start_ticks)

    @classmethod
    def find_by_argument(cls, argument: str) -> Process | None:
        """Return the first process whose command line has exactly this argument, or None."""
        for pid in psutil.pids():
            with suppress(psutil.Error, ProcessLookupError):  # it has exited in the meantime
                if argument in psutil.Process(pid).cmdline():
                    return cls.of(pid)
        return None

    def write(self, file: Path) -> None:
        """Save the identity to a file, so that another program can find the process."""
        file.write_text(f"{self.pid} {self.start_ticks}\n")

    @property
    def is_alive(self) -> bool:
        """Whether the process exists and is not a zombie.

        While a killed process is being torn down, its main thread is already a zombie but the other threads
        still hold its files and sockets. Such a process counts as alive.
        """
        gone = (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD)
        return self._satisfies(lambda process: process.status() not in gone or process.num_threads() > 1)

    @property
    def is_paused(self) -> bool:
        return self._satisfies(lambda process: process.status() == psutil.STATUS_STOPPED)

    def _satisfies(self, condition: Callable[[psutil.Process], bool]) -> bool:
        try:
            return condition(psutil.Process(self.pid)) and self == self.of(self.pid)
        except psutil.Error, ProcessLookupError:
            return False

    def signal(self, number: signal.Signals) -> bool:
        """Send a signal. Return False if the process has exited, even if its pid has been reused."""
        return signal_if(self.pid, number, lambda: self.is_alive)

    def wait_for_exit(self, timeout_seconds: float) -> bool:
        """Wait for the process to exit; return False on timeout. The caller must still reap its own child."""
        return _wait(lambda: not self.is_alive, timeout_seconds)

    def wait_paused(self, timeout_seconds: float) -> bool:
        """Wait for a SIGSTOP to take effect; return False on timeout."""
        return _wait(lambda: self.is_paused, timeout_seconds)


def _wait(condition: Callable[[], bool], timeout_seconds: float) -> bool:
    deadline = time.monotonic() + timeout_seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.005)
    return True
