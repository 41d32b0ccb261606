"""The process that has imported everything, and forks for each process that the node needs.

The forks share the memory of what it has imported until they change it. It does nothing else, and has one
thread: a fork of a process with several can hang. It ends with the process for which it works (a raylet), and
when a file of ours has changed, so that actors which start after an upgrade run the new version.

    python fork_server.py LISTENING_SOCKET PID_OF_THE_RAYLET
"""

from __future__ import annotations

import contextlib
import fcntl
import gc
import importlib
import json
import os
import runpy
import select
import signal
import socket
import sys
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

__all__ = ["serve"]

_PRELOADED = (
    "ray._private.workers.default_worker",
    "actors.gateway.actor",
    "actors.leader.actor",
    "actors.topology.actor",
    "api.app",
    "api.cli.cluster",
    "uvicorn",
)
_REQUEST_SECONDS = 5.0
_LOOK_SECONDS = 1.0
_OURS = frozenset(("actors", "api", "services"))


@dataclass(frozen=True, slots=True)
class _Wanted:
    """A Python file or module with its arguments, and how it runs.

    ``connection``: of a client that waits for the exit status, which is sent as a byte; None: nobody does.
    """

    command: list[str]
    directory: str
    environment: dict[str, str]
    files: list[int]  # standard input, output and error
    connection: socket.socket | None

    def with_its_own_files(self) -> _Wanted:
        connection = self.connection.dup() if self.connection is not None else None
        return replace(self, files=list(map(os.dup, self.files)), connection=connection)


def serve(listener: socket.socket, owner: int) -> None:
    """Fork for each request, until the process ``owner`` ends. Returns in the forks too, after their work."""
    wanted = _forked(listener, owner)
    if wanted is not None:
        _work(wanted)


def _forked(listener: socket.socket, owner: int) -> _Wanted | None:
    """Returns in each fork, and in this process, with None, when it is to end."""
    from services.host.signals import open_pidfd

    pidfd = open_pidfd(owner)
    owner_ends, pause = ([], _LOOK_SECONDS) if pidfd is None else ([pidfd], None)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # ended workers leave no zombies
    for name in _PRELOADED:
        importlib.import_module(name)
    loaded = _loaded()
    gc.collect()
    gc.freeze()  # the collector writes to each object, and what is written to is not shared any more
    while True:
        ready, _, _ = select.select([listener.fileno(), *owner_ends], [], [], pause)
        if not ready and Path(f"/proc/{owner}").exists():
            continue
        if ready != [listener.fileno()] or _loaded() != loaded:
            return None  # a launcher that is waiting starts another server
        with contextlib.suppress(OSError, ValueError), _accepted(listener) as (connection, files):
            wanted = _received(connection, files)
            if os.fork() == 0:
                listener.close()
                for file in owner_ends:
                    os.close(file)
                return wanted.with_its_own_files()
            if wanted.connection is None:
                connection.sendall(b"1")


@contextlib.contextmanager
def _accepted(listener: socket.socket) -> Iterator[tuple[socket.socket, list[int]]]:
    """A launcher and the files that it passes: copies of both, which are closed at the end.

    One that got no processor time to send its request would else wait in vain; so it tries again.
    """
    connection, _ = listener.accept()
    files: list[int] = []
    try:
        connection.settimeout(_REQUEST_SECONDS)
        yield connection, files
    finally:
        connection.close()
        for file in files:
            os.close(file)


def _received(connection: socket.socket, files: list[int]) -> _Wanted:
    header, passed, _, _ = socket.recv_fds(connection, 8, 3)
    files += passed
    with connection.makefile("rb") as stream:
        request = json.loads(stream.read(int.from_bytes(header, "big")))
    is_awaited = request.pop("is_awaited")
    return _Wanted(**request, files=files, connection=connection if is_awaited else None)


def _loaded() -> dict[str, int]:
    """The files of our packages, and when they were changed."""
    found = {}
    for name, module in list(sys.modules.items()):
        file = getattr(module, "__file__", None)
        if file and name.partition(".")[0] in _OURS:
            with contextlib.suppress(OSError):
                found[file] = Path(file).stat().st_mtime_ns
    return found


def _work(wanted: _Wanted) -> None:
    """Become the process that is wanted."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    os.setpgid(0, 0)
    for number, file in enumerate(wanted.files):
        os.dup2(file, number)
        os.close(file)
    os.environ.clear()
    os.environ.update(wanted.environment)
    os.chdir(wanted.directory)
    sys.argv = wanted.command
    name = sys.argv[0]
    if name.endswith(".py"):
        sys.path.insert(0, str(Path(name).parent))  # as the interpreter does
        runpy.run_path(name, run_name="__main__")
        return
    status = 1
    if wanted.connection is not None:
        # The kernel sends SIGIO, which ends this process, when the client closes the connection, or dies.
        fcntl.fcntl(wanted.connection, fcntl.F_SETOWN, os.getpid())
        fcntl.fcntl(wanted.connection, fcntl.F_SETFL, os.O_ASYNC)
    try:
        runpy.run_module(name, run_name="__main__", alter_sys=True)
        status = 0
    except SystemExit as end:
        status = end.code if isinstance(end.code, int) else 1
        raise
    finally:
        sys.stdout.flush()
        if wanted.connection is not None:
            wanted.connection.sendall(bytes([status & 255]))


if __name__ == "__main__":
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    serve(socket.socket(fileno=int(sys.argv[1])), int(sys.argv[2]))
