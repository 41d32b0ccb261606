"""Starts the processes of a sandbox."""

from __future__ import annotations

import queue
import signal
import subprocess
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from pathlib import Path
from typing import Protocol

from services.host.dying_child import with_parent_death_signal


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
