"""Describes a client command: its required options, its API path, and how its response is printed.

The path is a template that ``api.cli.client.paths`` fills in. ``{instance}`` and ``{destination}`` become
``host/port``. ``{to}`` becomes the destination's ``/host/port``, if there is one. ``{text}`` is the value of
``-i``, and ``{hint}`` is the alias, or else that value. Any other placeholder is the option of that name.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from api.cli.client.options import Options
from api.cli.client.printers import Printer, no_output

HINT = "instance|alias"
_NEED_BY_PLACEHOLDER = {"hint": HINT, "text": "instance", "to": ""}

Get = Callable[[str], Any]
"""A function that fills in a path template and requests it. It raises ClientError on an error response."""
Script = Callable[[Get, Options], Iterable[str]]


@dataclass(frozen=True, slots=True)
class Command:
    names: tuple[str, ...]
    description: str
    path: str
    printer: Printer
    needs: tuple[str, ...] = ()
    """The required fields of Options. ``a|b`` requires at least one of the two."""
    changes: bool = False
    """Whether the command changes state. If so, it is not retried once it may have been executed."""
    plans: bool = False
    """Whether the command supports ``--dry-run``, which prints its plan."""
    flags: tuple[str, ...] = ()
    """The other flags that the command accepts, such as ``accept-loss``."""
    needs_leader: bool = False
    """Whether the command may only be sent to an endpoint whose raft state is Leader."""
    script: Script | None = None
    """A function that makes the requests and returns the output lines, replacing ``path`` and ``printer``."""


def query(
    names: str, path: str, printer: Printer, description: str, *, needs: str | None = None, **more: Any
) -> Command:
    """Define a read-only command. ``names`` and ``needs`` are space-separated lists.

    By default, the command needs every option in its path, except the optional ``{to}``.
    """
    if needs is None:
        needs = " ".join(_NEED_BY_PLACEHOLDER.get(name, name) for name in re.findall(r"\{(\w+)\}", path))
    return Command(tuple(names.split()), description, path, printer, tuple(needs.split()), **more)


def change(names: str, path: str, printer: Printer, description: str, **more: Any) -> Command:
    return query(names, path, printer, description, changes=True, **more)


def composed(names: str, script: Script, needs: str, description: str, **more: Any) -> Command:
    return query(names, "", no_output, description, needs=needs, script=script, **more)
