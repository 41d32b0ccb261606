"""The fork server, which preloads all modules and forks each process that the node needs.

The children share the preloaded memory (copy-on-write). The server is single-threaded, because the child of a
multithreaded process can deadlock. It exits with its owner (a raylet). It also exits when an orchestray
source file changes, so that actors started after an upgrade run the new version.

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
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

PROCESS_NAME = "orchestray-fork"
"""The name of the server under ``orchestray serve``, and of each child until Ray renames it."""
_PRELOADED = (
    "ray._private.workers.default_worker",
    "actors.gateway.gateway_actor",
    "actors.leader.leader_actor",
    "actors.topology.topology_actor",
    "api.cli.cluster",
)
_ROUTES = sorted(
    path.stem for path in (Path(__file__).resolve().parents[2] / "api" / "routes").glob("[a-z]*.py")
)
_LOADED_LATER = ("uvicorn", "pydantic", "fastapi", *(f"api.routes.{name}" for name in _ROUTES), "api.app")
"""The API is imported between requests, in short steps, so that the Leader need not wait for it."""
_REQUEST_SECONDS = 5.0
_OWNER_CHECK_SECONDS = 1.0
_OWN_PACKAGES = frozenset(("actors", "api", "services"))


@dataclass(frozen=True, slots=True)
class _ForkRequest:
    """A request to run a Python file or module with the given arguments and environment.

    ``connection`` is the client that waits for the exit status (sent as one byte), or None if none waits.
    """

    command: list[str]
    directory: str
    environment: dict[str, str]
    files: list[int]  # standard input, output and error
    connection: socket.socket | None

    def with_duplicated_fds(self) -> _ForkRequest:
        connection = self.connection.dup() if self.connection is not None else None
        return replace(self, files=list(map(os.dup, self.files)), connection=connection)


def serve(listener: socket.socket, owner: int) -> None:
    """Fork for each request until process ``owner`` exits. Each child also returns, after its command."""
    if request := _accept_and_fork(listener, owner):
        _run_command(request)


def become_orphan() -> None:
    """Continue in a child that ``orchestray serve`` adopts, so that it can log a signal that kills it."""
    with contextlib.suppress(OSError):  # if the fork fails, this process does the work itself
        if os.fork() != 0:
            os._exit(0)


def _accept_and_fork(listener: socket.socket, owner: int) -> _ForkRequest | None:
    """Accept requests and fork. Return the request in each child, and None when the server must exit."""
    from actors.processes.launch import SOCKET_VARIABLE
    from services.host.signals import open_pidfd

    is_supervised = SOCKET_VARIABLE in os.environ  # only the head of `serve` sets it
    if is_supervised:
        with contextlib.suppress(OSError):
            Path("/proc/self/comm").write_text(PROCESS_NAME)
    pidfd = open_pidfd(owner)
    owner_fds, pause = ([], _OWNER_CHECK_SECONDS) if pidfd is None else ([pidfd], None)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # exited workers leave no zombies
    gc.disable()  # imports make almost no garbage, and searching for it takes a tenth of their time
    for name in _PRELOADED:
        if _has_exited(owner, owner_fds):  # on a busy host, the imports take many seconds
            return None
        importlib.import_module(name)
    later, mtimes = list(_LOADED_LATER), dict[str, int]()
    while True:
        gc.freeze()  # the collector writes to every object, which would unshare the memory pages
        mtimes |= _mtimes(_source_files() - mtimes.keys())
        ready, _, _ = select.select([listener.fileno(), *owner_fds], [], [], 0 if later else pause)
        if _has_exited(owner, owner_fds) or (ready and _mtimes(mtimes) != mtimes):
            return None  # a waiting launcher starts a new server
        if not ready:
            if later:
                importlib.import_module(later.pop(0))
            continue
        with contextlib.suppress(OSError, ValueError), _accept(listener) as (connection, files):
            request = _read_request(connection, files)
            if os.fork() == 0:
                if is_supervised:
                    become_orphan()
                gc.enable()
                listener.close()
                for file in owner_fds:
                    os.close(file)
                return request.with_duplicated_fds()
            if request.connection is None:
                connection.sendall(b"1")


def _has_exited(pid: int, pidfds: list[int]) -> bool:
    return bool(select.select(pidfds, [], [], 0)[0]) if pidfds else not Path(f"/proc/{pid}").exists()


@contextlib.contextmanager
def _accept(listener: socket.socket) -> Iterator[tuple[socket.socket, list[int]]]:
    """Accept a launcher's connection, and close it and the received file descriptors on exit.

    Closing makes a launcher that was too slow to send its request retry, instead of waiting indefinitely.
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


def _read_request(connection: socket.socket, files: list[int]) -> _ForkRequest:
    header, passed, _, _ = socket.recv_fds(connection, 8, 3)
    files += passed
    with connection.makefile("rb") as stream:
        request = json.loads(stream.read(int.from_bytes(header, "big")))
    is_awaited = request.pop("is_awaited")
    return _ForkRequest(**request, files=files, connection=connection if is_awaited else None)


def _source_files() -> set[str]:
    """Return the loaded orchestray source files."""
    own = (module for name, module in list(sys.modules.items()) if name.partition(".")[0] in _OWN_PACKAGES)
    return {file for module in own if (file := getattr(module, "__file__", None))}


def _mtimes(files: Iterable[str]) -> dict[str, int]:
    mtimes = {}
    for file in files:
        with contextlib.suppress(OSError):
            mtimes[file] = Path(file).stat().st_mtime_ns
    return mtimes


def _run_command(request: _ForkRequest) -> None:
    """Run the requested command in this child process, with the client's environment and streams."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    os.setpgid(0, 0)
    for number, file in enumerate(request.files):
        os.dup2(file, number)
        os.close(file)
    os.environ.clear()
    os.environ.update(request.environment)
    os.chdir(request.directory)
    sys.argv = request.command
    name = sys.argv[0]
    if name.endswith(".py"):
        sys.path.insert(0, str(Path(name).parent))  # as the interpreter does
        runpy.run_path(name, run_name="__main__")
        return
    status = 1
    if request.connection is not None:
        # If the client disconnects or dies, the kernel sends SIGIO, which terminates this process.
        fcntl.fcntl(request.connection, fcntl.F_SETOWN, os.getpid())
        fcntl.fcntl(request.connection, fcntl.F_SETFL, os.O_ASYNC)
    try:
        runpy.run_module(name, run_name="__main__", alter_sys=True)
        status = 0
    except SystemExit as end:
        status = end.code if isinstance(end.code, int) else 1
        raise
    finally:
        sys.stdout.flush()
        if request.connection is not None:
            request.connection.sendall(bytes([status & 255]))


if __name__ == "__main__":
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    serve(socket.socket(fileno=int(sys.argv[1])), int(sys.argv[2]))
