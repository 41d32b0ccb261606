"""Formats the status of a sandbox for the terminal."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from services.model.keys import InstanceKey
from services.sandbox.binaries import cache_directory


@dataclass(frozen=True, slots=True)
class ServerView:
    """The state of one server. ``pid`` is None if it is not running; ``answers`` is False if a query failed.

    ``source`` is its replication source, and ``replicating`` is True if its IO and SQL threads both run.
    """

    key: InstanceKey
    pid: int | None
    answers: bool = False
    writable: bool = False
    source: InstanceKey | None = None
    replicating: bool = False

    @property
    def is_master(self) -> bool:
        """Whether the server is reachable, writable and not a replica."""
        return self.answers and self.writable and self.source is None


def server_lines(views: Sequence[ServerView]) -> list[str]:
    """Return one line per server, with its address, pid and role."""
    width = max((len(str(view.key)) for view in views), default=0)
    pids = max((len(_pid(view)) for view in views), default=0)
    return [f"  {view.key!s:<{width}}  {_pid(view):<{pids}}  {_role(view)}" for view in views]


def usage_lines(views: Sequence[ServerView], client_options: Path) -> list[str]:
    """Return the commands for connecting to the master and for killing it, or nothing without a master."""
    master = next((view for view in views if view.is_master), None)
    if master is None:
        return []
    return [
        f"connect to it:    {_client()} --defaults-extra-file={client_options} -P {master.key.port}",
        f"kill the master:  kill -9 {master.pid}",
    ]


def _pid(view: ServerView) -> str:
    return "-" if view.pid is None else f"pid {view.pid}"


def _role(view: ServerView) -> str:
    if view.pid is None:
        return "not running"
    if not view.answers:
        return "running, but unreachable"
    if view.source is None:
        return "master" if view.writable else "not a replica, read-only"
    state = "" if view.replicating else ", not replicating"
    return f"replica of {view.source}{state}{', writable!' if view.writable else ''}"


def _client() -> str:
    """Return the ``mysql`` client on PATH, or else the client that was unpacked with the server."""
    cache = cache_directory()
    unpacked = (*cache.glob("mysql/mysql"), *sorted(cache.glob("mysql-*/bin/mysql"), reverse=True))
    return str(unpacked[0]) if unpacked and shutil.which("mysql") is None else "mysql"
