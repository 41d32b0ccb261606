"""The worker launcher, which Ray runs instead of ``default_worker.py``, with the same arguments.

Importing Ray and orchestray costs one second of CPU time and 60 MiB per actor. One process per Ray node
(`fork_server.py`) therefore does the imports once and forks each worker. The launcher passes its arguments,
environment and standard streams to that server, and exits. The first launcher starts the server. If the
server cannot be started, the launcher runs Ray's default worker itself.

This file runs for every worker, so it keeps imports to a minimum and avoids even pathlib.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import socket
import sys

WORKER_VARIABLE = "ORCHESTRAY_RAY_WORKER"
"""The variable that holds the path of Ray's default worker script. `actors.ray_start` sets it."""
SOCKET_VARIABLE = "ORCHESTRAY_FORKS"
"""The variable that holds the fork server's socket path. The default is next to the raylet's socket."""
RAYLET_VARIABLE = "RAY_RAYLET_PID"
"""The variable in which a raylet passes its PID. It is not the parent of a forked or orphaned process."""
_RAYLET_OPTION = "--raylet-name="
_TIMEOUT_SECONDS = 300.0
"""The timeout is long because imports are slow on a busy host. Ray applies its own limit as well."""
_TRIES = 3  # the server may be exiting just as the launcher connects
_HERE = os.path.dirname(os.path.realpath(__file__))
_SITE_OPTIONS = {"-S": sys.flags.no_site, "-s": sys.flags.no_user_site}
_PYTHON = [sys.executable, *(option for option, is_set in _SITE_OPTIONS.items() if is_set)]


def main() -> None:
    command = [os.environ[WORKER_VARIABLE], *sys.argv[1:]]
    raylet = next(word for word in command if word.startswith(_RAYLET_OPTION)).removeprefix(_RAYLET_OPTION)
    path = os.environ.get(SOCKET_VARIABLE) or f"{os.path.dirname(raylet)}/forks"
    os.environ.setdefault(RAYLET_VARIABLE, str(os.getppid()))
    problem = "the fork server exited"
    for _ in range(_TRIES):
        try:
            with _connect_or_start_server(path) as connection:
                send(connection, command)
                if connection.recv(1):
                    return
        except OSError as error:
            problem = str(error)
    print(f"orchestray: starting a worker without the fork server: {problem}", file=sys.stderr, flush=True)
    os.execv(sys.executable, [*_PYTHON, *command])


def send(
    connection: socket.socket,
    command: list[str],
    *,
    environment: dict[str, str] | None = None,
    output: int = 1,
    is_awaited: bool = False,
) -> None:
    """Ask the fork server to run a Python file or module in this process's directory and environment.

    The server replies with one byte once the child exists. If ``is_awaited`` is set, the child replies with
    its exit status instead, and terminates if the connection is closed first.
    """
    request = {
        "command": command,
        "directory": os.getcwd(),
        "environment": dict(os.environ) if environment is None else environment,
        "is_awaited": is_awaited,
    }
    content = json.dumps(request).encode()
    error = 2 if output == 1 else output
    socket.send_fds(connection, [len(content).to_bytes(8, "big")], [0, output, error])
    connection.sendall(content)


def _connect_or_start_server(path: str) -> socket.socket:
    """Connect to the fork server, starting it if necessary. A lock ensures that it is started only once."""
    with contextlib.suppress(OSError):
        return _connect(path)
    lock = os.open(f"{path}.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with contextlib.suppress(OSError):  # another launcher may have started it meanwhile
            return _connect(path)
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(path)
            os.chmod(path, 0o600)
            listener.listen(1024)
            _start_server(listener)
        return _connect(path)
    finally:
        os.close(lock)


def _connect(path: str) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.settimeout(_TIMEOUT_SECONDS)
        connection.connect(path)
    except OSError:
        connection.close()
        raise
    return connection


def _start_server(listener: socket.socket) -> None:
    """Start the fork server as a daemon in its own session, because it is not a Ray worker."""
    if os.fork() == 0:
        try:
            os.setsid()
            if os.fork() == 0:
                devnull = os.open(os.devnull, os.O_RDWR)
                os.dup2(devnull, 0)
                os.dup2(devnull, 1)  # stdout belongs to the worker; only stderr is shared
                os.set_inheritable(listener.fileno(), True)
                words = [f"{_HERE}/fork_server.py", str(listener.fileno()), os.environ[RAYLET_VARIABLE]]
                os.execv(sys.executable, [*_PYTHON, *words])
        finally:
            os._exit(0)


if __name__ == "__main__":
    main()
