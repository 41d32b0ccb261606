"""Turns the steps that edit option files into one file for each server, which is read after its own."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from services.planning.setup.model import LOOSE, Action, ServerSetup, SetupStep, option_lines

_DEFAULTS = {"init_rpl_role": "MASTER"}


def option_values(steps: Iterable[SetupStep], server: ServerSetup, *, is_new: bool) -> dict[str, str]:
    """Return what the steps set. A later file cannot delete a line, so it restores the default instead.

    Only a new file gets the semi-sync lines as a precaution. A person would have to install another again.
    """
    values: dict[str, str] = {}
    for step in (step for step in steps if server.instance.key in step.servers):
        if step.action is Action.OPTIONS:
            values |= parse_options(step.lines)
        elif step.action is Action.REMOVE_OPTIONS:
            values |= {
                name: _DEFAULTS.get(name, "OFF")
                for name in step.lines
                if is_new or name not in server.semi_sync_switches or server.boot_value(name) == "ON"
            }
    return values


def parse_options(lines: Iterable[str]) -> dict[str, str]:
    pairs = (line.partition("=") for line in lines if "=" in line and not line.lstrip().startswith("#"))
    return {name.strip().removeprefix(LOOSE): value.strip() for name, _, value in pairs}


def option_text(values: Mapping[str, str]) -> str:
    return "".join(f"{line}\n" for line in _lines(values))


def _lines(values: Mapping[str, str]) -> Iterator[str]:
    yield "# Written by `orchestray setup`. The server must read it after its other option files."
    yield "[mysqld]"
    yield from option_lines(values)
