"""Read the statements that a server has received from its general log."""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass

from services.sandbox.server import MySQLServer


@dataclass(frozen=True, slots=True)
class LoggedStatement:
    """An entry of a general log. ``time`` is in UTC on MySQL, and in whole seconds on MariaDB."""

    time: str
    connection_id: int
    command: str  # Connect, Query, Quit, ...
    text: str


_ENTRY = re.compile(
    r"^(\d{4}-\d\d-\d\dT[\d:.]+Z|\d{6} [ \d]\d:\d\d:\d\d|\t)\t\s*(\d+) (\w[\w ]*?)(?:\t(.*))?$"
)
"""Matches a general log entry. MariaDB omits the time if it equals that of the previous entry."""


def start_general_log(server: MySQLServer) -> None:
    """Make the server log every statement to a file from now on, and discard earlier entries."""
    server.execute("SET GLOBAL log_output = 'FILE'", "SET GLOBAL general_log = OFF")
    with suppress(FileNotFoundError):
        server.general_log_file.unlink()
    server.execute("SET GLOBAL general_log = ON")


def general_log(server: MySQLServer, containing: str = "") -> list[LoggedStatement]:
    """Return the entries logged since ``start_general_log``, in order. This also works on a stopped server.

    An entry is written before its statement runs. ``containing`` filters by text, ignoring case.
    """
    entries: list[LoggedStatement] = []
    for line in server.general_log_file.read_text(errors="replace").splitlines():
        match = _ENTRY.match(line)
        if match:
            time = match[1] if match[1] != "\t" or not entries else entries[-1].time
            entries.append(LoggedStatement(time, int(match[2]), match[3], match[4] or ""))
        elif entries:  # a statement of several lines
            last = entries[-1]
            entries[-1] = LoggedStatement(last.time, last.connection_id, last.command, f"{last.text}\n{line}")
    return [entry for entry in entries if containing.lower() in entry.text.lower()]
