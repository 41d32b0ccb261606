"""One command of the client: the options it needs, the path it requests, and how its reply is printed.

A path is a template that ``api.cli.client.paths`` fills from the options: ``{instance}`` and
``{destination}`` are ``host/port``, ``{to}`` is ``/host/port`` of the destination or nothing, ``{hint}`` is
the alias or else the text of ``-i``, ``{text}`` is always that text, and the others are options as they are.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from api.cli.client.options import Options
from api.cli.client.printers import Printer, nothing

__all__ = ["HINT", "Command", "Get", "change", "composed", "query"]

HINT = "instance|alias"

Get = Callable[[str], Any]
"""Requests a path template. Raises ClientError if the reply is an error."""
Script = Callable[[Get, Options], Iterable[str]]


@dataclass(frozen=True, slots=True)
class Command:
    names: tuple[str, ...]
    description: str
    path: str
    printer: Printer
    needs: tuple[str, ...] = ()
    """Fields of Options that may not be empty; ``a|b``: one of them."""
    changes: bool = False
    """It is not repeated if it may have been carried out."""
    plans: bool = False
    """With ``--dry-run`` it prints what it would do."""
    flags: tuple[str, ...] = ()
    """Other options without a value that it takes: ``accept-loss``."""
    needs_leader: bool = False
    """Sent only to an endpoint whose raft state is Leader."""
    script: Script | None = None
    """In place of ``path`` and ``printer``: makes the requests, and gives the lines."""


def query(names: str, path: str, printer: Printer, needs: str, description: str, **more: Any) -> Command:
    """A command that changes nothing. ``names`` and ``needs`` are blank-separated."""
    return Command(tuple(names.split()), description, path, printer, tuple(needs.split()), **more)


def change(names: str, path: str, printer: Printer, needs: str, description: str, **more: Any) -> Command:
    return query(names, path, printer, needs, description, changes=True, **more)


def composed(names: str, script: Script, needs: str, description: str, **more: Any) -> Command:
    return query(names, "", nothing, needs, description, script=script, **more)
