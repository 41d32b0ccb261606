"""Reads the procedures in ``docs/operate/procedures.md``, so that tests run them as written."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from enum import Enum
from functools import cache
from itertools import groupby
from pathlib import Path

_PAGE = Path(__file__).parents[3] / "docs/operate/procedures.md"
PROCEDURES = RESTORE, PROMOTE, RESEED, SPLIT = (
    "restore a cluster",
    "promote a replica",
    "re-seed a server",
    "split a server off",
)
NEEDS_ACCEPT_LOSS = "add --accept-loss"
"""The refusal after which the procedure to restore a cluster repeats a rebuild with ``--accept-loss``."""


class ManualAction(Enum):
    """A line that is not a command. The value is its beginning."""

    RESTORE_MASTER = "# Restore db1:"
    AWAIT_REBUILDS = "# Wait until `orchestray -c operations`"
    STOP_MASTER = "# Stop db1"
    RESEED_REPLICA = "# Re-seed db2:"


@cache
def _code_by_title() -> dict[str, list[str]]:
    sections = (section.splitlines() for section in _PAGE.read_text().split("\n## ")[1:])
    return {
        title.lower(): [line.strip() for line in lines if line.startswith("    ")]
        for title, *lines in sections
    }


def lines_of(procedure: str, addresses: Sequence[object]) -> Iterator[str | ManualAction]:
    """Yield each manual action, and each command without ``orchestray -c``.

    ``addresses`` are those of db1, db2 and any further replicas. They are read anew for each line.
    """
    for is_repeated, group in groupby(_code_by_title()[procedure], key=lambda line: "db3:3306" in line):
        lines = list(group)
        for third in addresses[2:] if is_repeated else [""]:
            yield from (_parse(line, (*addresses[:2], third)) for line in lines)


def _parse(line: str, addresses: Sequence[object]) -> str | ManualAction:
    if line.startswith("#"):
        return next(action for action in ManualAction if line.startswith(action.value))
    command = line.removeprefix("orchestray -c ")
    return re.sub(r"db([123]):3306", lambda name: str(addresses[int(name[1]) - 1]), command)
