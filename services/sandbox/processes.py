"""Processes that a sandbox started: identified, signalled, awaited.

A pid may have been reused for another process. So a process is identified by its pid and its start time
(field 22 of ``/proc/<pid>/stat``, clock ticks since boot). Signals go through a pidfd that is opened before
the start time is compared, so they reach the process that was compared.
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

from services.host.dying_child import dying_with_us
from services.host.signals import signal_if

__all__ = ["Child", "Process", "spawn"]

_DEAD = "X"
_DEAD_STATES = frozenset({"Z", _DEAD})
_STOPPED_STATE = "T"


class Child(Protocol):
    """The part of ``subprocess.Popen`` that is used of a started server."""

    @property
    def pid(self) -> int: ...

    def poll(self) -> int | None:
        """Its exit code; None while it runs."""
        ...

    def wait(self, timeout: float | None = None) -> int:
        """Its exit code, once it has ended. Raises subprocess.TimeoutExpired."""
        ...


@dataclass(frozen=True, slots=True)
class Process:
    """The identity of one process: its pid and its start time, in clock ticks since boot."""

    pid: int
    start_ticks: int

    @classmethod
    def of(cls, pid: int) -> Process:
        """The process that has this pid now. Raises ProcessLookupError if there is none."""
        return cls(pid, _stat(pid)[2])

    @classmethod
    def read(cls, file: Path) -> Process | None:
        """What ``write`` wrote; None if there is no such file, or not all of it."""
        try:
            pid, start_ticks = file.read_text().split()
            return cls(int(pid), int(start_ticks))
        except (FileNotFoundError, ValueError):
            return None

    @classmethod
    def with_argument(cls, argument: str) -> Process | None:
        """The first process found that was started with exactly this argument."""
        for entry in Path("/proc").glob("[0-9]*"):
            try:
                if os.fsencode(argument) in (entry / "cmdline").read_bytes().split(b"\0"):
                    return cls.of(int(entry.name))
            except OSError:  # it has ended meanwhile
                continue
        return None

    def write(self, file: Path) -> None:
        """Write it to a file, for another program."""
        file.write_text(f"{self.pid} {self.start_ticks}\n")

    @property
    def is_alive(self) -> bool:
        """It exists and is not a mere zombie, which keeps its pid but runs no more.

        While a killed process is torn down its first thread is a zombie already, and the others still
        hold its files and sockets: that is alive.
        """
        state, threads = self._state()
        return threads > 1 or state not in _DEAD_STATES

    @property
    def is_paused(self) -> bool:
        """It was stopped by SIGSTOP."""
        return self._state()[0] == _STOPPED_STATE

    def signal(self, number: signal.Signals) -> bool:
        """Send a signal; False if the process has ended, even if its pid is in use again."""
        return signal_if(self.pid, number, lambda: self.is_alive)

    def wait_gone(self, timeout_seconds: float) -> bool:
        """True once it has ended. The caller must still reap it if it is a child of this process."""
        return _wait(lambda: not self.is_alive, timeout_seconds)

    def wait_paused(self, timeout_seconds: float) -> bool:
        """True once a SIGSTOP that was sent has taken effect."""
        return _wait(lambda: self.is_paused, timeout_seconds)

    def _state(self) -> tuple[str, int]:
        """State letter and number of threads; dead if the pid is free or belongs to another process."""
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
    """Start a program in a session of its own, so that it does not receive a terminal's Ctrl-C.

    Output is appended to ``log``. With ``die_with_parent`` the kernel kills it when this process ends,
    however it ends. Without ``environment`` it inherits ours.
    """
    if die_with_parent:
        # The kernel counts the death of the *thread* that started it: hence one that lives as long as we do.
        command = dying_with_us(signal.SIGKILL, *map(str, arguments))
        return _SPAWNER.run(lambda: _popen(command, log, directory, environment))
    return _popen(arguments, log, directory, environment)


def _popen(
    arguments: Sequence[str], log: Path, directory: Path, environment: Mapping[str, str] | None
) -> subprocess.Popen[bytes]:
    with log.open("ab") as output:
        return subprocess.Popen(
            list(arguments),
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            cwd=directory,
            env=environment,
            start_new_session=True,
        )


class _Spawner:
    """One thread that is started at first use and never ends. It starts what must die with this process."""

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
            if self._thread is None or not self._thread.is_alive():  # not alive: we are a fork
                self._work = queue.SimpleQueue()
                self._thread = threading.Thread(target=self._loop, name="sandbox-spawner", daemon=True)
                self._thread.start()
            self._work.put(work)
        return started.result(timeout=30)

    def _loop(self) -> None:
        while True:
            self._work.get()()


_SPAWNER = _Spawner()


def _wait(condition: Callable[[], bool], timeout_seconds: float) -> bool:
    deadline = time.monotonic() + timeout_seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.005)
    return True


def _stat(pid: int) -> tuple[str, int, int]:
    """State letter, number of threads, and start of a process. Raises ProcessLookupError if it is gone."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        raise ProcessLookupError(f"no process {pid}") from None
    fields = text.rpartition(")")[2].split()  # the name before may hold anything, ")" included
    return fields[0], int(fields[17]), int(fields[19])
