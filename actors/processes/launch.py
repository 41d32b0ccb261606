"""Ray runs this file in place of its own ``default_worker.py``, with the same arguments.

An interpreter that imports Ray and our packages takes a second of processor time and 60 MiB, for each actor.
So one process of each Ray node does that once (`fork_server.py`) and forks for each worker that Ray wants.
This file passes it arguments, environment and output, and ends. The first one starts that process. If none
can be started, this process becomes the worker itself, as Ray would have it.

Imports little, not even pathlib: it runs for each worker.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import socket
import sys

__all__ = ["RAYLET_VARIABLE", "SOCKET_VARIABLE", "WORKER_VARIABLE", "main", "send"]

WORKER_VARIABLE = "ORCHESTRAY_RAY_WORKER"
"""The file that Ray would have run; set by `actors.ray_start`."""
SOCKET_VARIABLE = "ORCHESTRAY_FORKS"
"""Where the fork server listens, if that is not beside the raylet's socket."""
RAYLET_VARIABLE = "ORCHESTRAY_RAYLET_PID"
"""A forked worker is not a child of its raylet, so it finds the raylet by this."""
_RAYLET_OPTION = "--raylet-name="
_SECONDS = 300.0
"""On a busy host the first workers wait until everything is imported. Ray has a limit of its own."""
_TRIES = 3  # the server that is connected to may just be ending
_HERE = os.path.dirname(os.path.realpath(__file__))
_PYTHON = [sys.executable, *["-S"] * sys.flags.no_site, *["-s"] * sys.flags.no_user_site]


def main() -> None:
    command = [os.environ[WORKER_VARIABLE], *sys.argv[1:]]
    raylet = next(word for word in command if word.startswith(_RAYLET_OPTION)).removeprefix(_RAYLET_OPTION)
    path = os.environ.get(SOCKET_VARIABLE) or f"{os.path.dirname(raylet)}/forks"
    os.environ[RAYLET_VARIABLE] = str(os.getppid())
    problem = "the fork server ended"
    for _ in range(_TRIES):
        try:
            with _connected(path) as connection:
                send(connection, command)
                if connection.recv(1):
                    return
        except OSError as error:
            problem = str(error)
    print(f"orchestray: a worker starts without a fork: {problem}", file=sys.stderr, flush=True)
    os.execv(sys.executable, [*_PYTHON, *command])


def send(
    connection: socket.socket,
    command: list[str],
    *,
    environment: dict[str, str] | None = None,
    output: int = 1,
    is_awaited: bool = False,
) -> None:
    """Have a Python file or module run with these arguments, as if this process did.

    The server answers with a byte once the process exists; if it ``is_awaited``, the process answers with
    its exit status, and ends when the connection is closed before.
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


def _connected(path: str) -> socket.socket:
    """To the server, which is started if there is none. Only one process at a time starts it."""
    with contextlib.suppress(OSError):
        return _connect(path)
    lock = os.open(f"{path}.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with contextlib.suppress(OSError):  # another one was first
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
        connection.settimeout(_SECONDS)
        connection.connect(path)
    except OSError:
        connection.close()
        raise
    return connection


def _start_server(listener: socket.socket) -> None:
    """In a session of its own, as a child of nobody: it is no worker of Ray."""
    raylet = os.getppid()
    if os.fork() == 0:
        try:
            os.setsid()
            if os.fork() == 0:
                nothing = os.open(os.devnull, os.O_RDWR)
                os.dup2(nothing, 0)
                os.dup2(nothing, 1)  # what the worker prints is its own; errors go where its errors go
                os.set_inheritable(listener.fileno(), True)
                words = [f"{_HERE}/fork_server.py", str(listener.fileno()), str(raylet)]
                os.execv(sys.executable, [*_PYTHON, *words])
        finally:
            os._exit(0)


if __name__ == "__main__":
    main()
