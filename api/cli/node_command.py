"""Runs ``orchestray up``, ``down`` and ``reload`` as child processes of ``orchestray serve``.

Importing Ray costs each command a second of CPU time, unless it is forked from the node's fork server.
Leaving a command's ``with`` block kills it if it has not exited. ``poll`` returns its exit status, or None
while it is running.
"""

from __future__ import annotations

import contextlib
import signal
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from actors.processes.launch import send
from services.host.dying_child import with_parent_death_signal

_CONNECT_SECONDS = 5.0
_MODULE = "api.cli.main"
_LAUNCH_SCRIPT = "import sys; sys.path[0] = sys.argv.pop(1); from api.cli.main import main; sys.exit(main())"
"""Runs ``orchestray`` with the package root in place of the working directory in ``sys.path``."""
PACKAGE_ROOT = Path(__file__).resolve().parents[2]


class ForkedCommand:
    """A command started by the fork server. The constructor raises OSError if that server is down."""

    def __init__(self, forks: str, words: Sequence[str], environment: Mapping[str, str], output: int) -> None:
        self._connection = socket.socket(socket.AF_UNIX)
        try:
            self._connection.settimeout(_CONNECT_SECONDS)
            self._connection.connect(forks)
            send(
                self._connection,
                [_MODULE, *words],
                environment=dict(environment),
                output=output,
                is_awaited=True,
            )
            self._connection.setblocking(False)
        except OSError:
            self._connection.close()
            raise

    def __enter__(self) -> Command:
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.close()  # closing the connection terminates the command

    def poll(self) -> int | None:
        with contextlib.suppress(BlockingIOError):
            try:
                status = self._connection.recv(1)
            except ConnectionError:
                status = b""
            return status[0] if status else 1
        return None


class SubprocessCommand:
    """A command that runs in a new Python interpreter."""

    def __init__(self, words: Sequence[str], environment: Mapping[str, str], output: int) -> None:
        self._process = subprocess.Popen(
            with_parent_death_signal(
                signal.SIGKILL, sys.executable, "-c", _LAUNCH_SCRIPT, str(PACKAGE_ROOT), *words
            ),
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=environment,
            start_new_session=True,
        )

    def __enter__(self) -> Command:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()

    def poll(self) -> int | None:
        return self._process.poll()


Command = ForkedCommand | SubprocessCommand
