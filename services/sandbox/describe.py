"""A few lines for a terminal that describe a sandbox."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from services.model.keys import InstanceKey
from services.sandbox.binaries import cache_directory

__all__ = ["ServerView", "server_lines", "usage_lines"]


@dataclass(frozen=True, slots=True)
class ServerView:
    """The state of one server: ``pid`` is None if it does not run, ``answers`` False if a query failed.

    ``source`` is what it replicates from, ``replicating`` whether both threads of that run.
    """

    name: str
    key: InstanceKey
    pid: int | None
    answers: bool = False
    writable: bool = False
    source: InstanceKey | None = None
    replicating: bool = False

    @property
    def is_master(self) -> bool:
        """It accepts writes and is not a replica."""
        return self.answers and self.writable and self.source is None


def server_lines(views: Sequence[ServerView]) -> list[str]:
    """One line for each server: address, process, what it does."""
    width = max((len(str(view.key)) for view in views), default=0)
    pids = max((len(_pid(view)) for view in views), default=0)
    return [f"  {view.key!s:<{width}}  {_pid(view):<{pids}}  {_role(view)}" for view in views]


def usage_lines(views: Sequence[ServerView], client_options: Path) -> list[str]:
    """How to write to the present master, and the line to type to kill it; nothing if there is none."""
    master = next((view for view in views if view.is_master), None)
    if master is None:
        return []
    return [
        f"write to it:      {_client()} --defaults-extra-file={client_options} -P {master.key.port}",
        f"kill the master:  kill -9 {master.pid}",
    ]


def _pid(view: ServerView) -> str:
    return "-" if view.pid is None else f"pid {view.pid}"


def _role(view: ServerView) -> str:
    if view.pid is None:
        return "does not run"
    if not view.answers:
        return "running, but unreachable"
    if view.source is None:
        return "master" if view.writable else "not a replica, read-only"
    state = "" if view.replicating else ", not replicating"
    return f"replica of {view.source}{state}{', writable!' if view.writable else ''}"


def _client() -> str:
    """The client on PATH, or the one that was unpacked with the server."""
    cache = cache_directory()
    unpacked = (*cache.glob("mysql/mysql"), *sorted(cache.glob("mysql-*/bin/mysql"), reverse=True))
    return str(unpacked[0]) if unpacked and shutil.which("mysql") is None else "mysql"
