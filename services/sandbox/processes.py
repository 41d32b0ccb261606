"""Starts, identifies, signals and waits for the processes of a sandbox.

Because pids are reused, a process is identified by its pid and its start time (field 22 of
``/proc/<pid>/stat``, in clock ticks since boot). Signals are sent through a pidfd that is opened before the
start time is checked, so they cannot reach a different process.
"""

from __future__ import annotations

import os
import queue
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from services.host.dying_child import with_parent_death_signal
from services.host.signals import signal_if

_DEAD = "X"
_DEAD_STATES = frozenset({"Z", _DEAD})
_STOPPED_STATE = "T"


class Child(Protocol):
    """The subset of ``subprocess.Popen`` that the sandbox uses for a running server."""

    @property
    def pid(self) -> int: ...

    def poll(self) -> int | None:
        """Return the exit code, or None if the process is still running."""
        ...

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the process to exit and return its exit code. Raises subprocess.TimeoutExpired."""
        ...


@dataclass(frozen=True, slots=True)
class Process:
    """The identity of one process: its pid and its start time, in clock ticks since boot."""

    pid: int
    start_ticks: int

    @classmethod
    def of(cls, pid: int) -> Process:
        """Identify the process that currently has this pid. Raises ProcessLookupError if there is none."""
        return cls(pid, _stat(pid)[2])

    @classmethod
    def read(cls, file: Path) -> Process | None:
        """Read a process identity saved by ``write``. Return None if the file is missing or incomplete."""
        try:
            pid, start_ticks = file.read_text().split()
            return cls(int(pid), int(start_ticks))
        except FileNotFoundError, ValueError:
            return None

    @classmethod
    def find_by_argument(cls, argument: str) -> Process | None:
        """Return the first process whose command line has exactly this argument, or None."""
        for entry in Path("/proc").glob("[0-9]*"):
            try:
                if os.fsencode(argument) in (entry / "cmdline").read_bytes().split(b"\0"):
                    return cls.of(int(entry.name))
            except OSError:  # the process has exited in the meantime
                continue
        return None

    def write(self, file: Path) -> None:
        """Save the process identity to a file, so that another program can find the process."""
        file.write_text(f"{self.pid} {self.start_ticks}\n")

    @property
    def is_alive(self) -> bool:
        """Whether the process exists and is not a zombie.

        While a killed process is being torn down, its main thread is already a zombie but the other threads
        still hold its files and sockets. Such a process counts as alive.
        """
        state, threads = self._state()
        return threads > 1 or state not in _DEAD_STATES

    @property
    def is_paused(self) -> bool:
        return self._state()[0] == _STOPPED_STATE

    def signal(self, number: signal.Signals) -> bool:
        """Send a signal. Return False if the process has exited, even if its pid has been reused."""
        return signal_if(self.pid, number, lambda: self.is_alive)

    def wait_for_exit(self, timeout_seconds: float) -> bool:
        """Wait for the process to exit; return False on timeout. The caller must still reap its own child."""
        return _wait(lambda: not self.is_alive, timeout_seconds)

    def wait_paused(self, timeout_seconds: float) -> bool:
        """Wait for a SIGSTOP to take effect; return False on timeout."""
        return _wait(lambda: self.is_paused, timeout_seconds)

    def _state(self) -> tuple[str, int]:
        """Return the state letter and thread count. The state is dead if the pid is unused or reused."""
        try:
            state, threads, start_ticks = _stat(self.pid)
        except ProcessLookupError:
            return _DEAD, 0
        return (state, threads) if start_ticks == self.start_ticks else (_DEAD, 0)


def spawn(
    arguments: Sequence[str],
    *,
    log: Path,
    directory: Path,
    die_with_parent: bool,
    environment: Mapping[str, str] | None = None,
) -> subprocess.Popen[bytes]:
    """Start a program in its own session, so that it does not receive Ctrl-C from the terminal.

    Output is appended to ``log``. With ``die_with_parent``, the kernel kills the program when this process
    exits for any reason. Without ``environment``, the program inherits the current environment.
    """

    def start(command: Sequence[str]) -> subprocess.Popen[bytes]:
        with log.open("ab") as output:
            return subprocess.Popen(
                list(command),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=directory,
                env=environment,
                start_new_session=True,
            )

    if die_with_parent:
        # The kernel sends the signal when the parent *thread* exits, so use a thread that never does.
        spawner = _SPAWNERS.setdefault(Path("/proc/thread-self/ns/net").readlink(), _Spawner())
        return spawner.run(lambda: start(with_parent_death_signal(signal.SIGKILL, *map(str, arguments))))
    return start(arguments)


class _Spawner:
    """A permanent thread, created on first use, that starts the children that must die with this process."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None
        self._work: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()

    def run(self, start: Callable[[], subprocess.Popen[bytes]]) -> subprocess.Popen[bytes]:
        started: Future[subprocess.Popen[bytes]] = Future()

        def work() -> None:
            try:
                started.set_result(start())
            except BaseException as error:
                started.set_exception(error)

        with self._lock:
            if self._thread is None or not self._thread.is_alive():  # threads do not survive a fork
                self._work = queue.SimpleQueue()
                self._thread = threading.Thread(target=self._loop, name="sandbox-spawner", daemon=True)
                self._thread.start()
            self._work.put(work)
        return started.result(timeout=30)

    def _loop(self) -> None:
        while True:
            self._work.get()()


_SPAWNERS: dict[Path, _Spawner] = {}
"""One for each network namespace, because a child starts in the namespace of the thread that spawns it."""


def _wait(condition: Callable[[], bool], timeout_seconds: float) -> bool:
    deadline = time.monotonic() + timeout_seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.005)
    return True


def _stat(pid: int) -> tuple[str, int, int]:
    """Return a process's state letter, thread count and start time. Raises ProcessLookupError."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text()
    except FileNotFoundError, ProcessLookupError:
        raise ProcessLookupError(f"no process {pid}") from None
    fields = text.rpartition(")")[2].split()  # the preceding process name may itself contain ")"
    return fields[0], int(fields[17]), int(fields[19])
