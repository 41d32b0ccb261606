"""Builds the client's help: the list of all commands, and the help for one command with an example."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from api.cli.client.command import Command
from api.cli.client.commands import COMMANDS
from api.cli.client.options import OPTION_HELP

BUILT_IN = {
    "help": "Show available commands",
    "which-api": "Output the chosen API endpoint",
    "api": "Invoke any API path (-P); output the JSON reply",
}
_EXAMPLES = {
    "alias": "-a ALIAS",
    "instance": "-i db1:3306",
    "instance|alias": "-a orders",
    "destination": "-d db2:3306",
    "owner": "-o alice",
    "reason": "-r 'ticket 123'",
    "duration": "-u 2h",
    "promotion_rule": "-R prefer",
    "tag": "-t role=backup",
    "pool": "-l readers",
    "hostname": "-H db.example.com",
    "binlog": "-n binlog.000042",
    "seconds": "-S 3600",
    "query": "-q 'SET GLOBAL replica_parallel_workers = 8'",
    "uid": "--uid UID",
    "pattern": "--pattern '^db'",
}


def general_help() -> Iterator[str]:
    yield from OPTION_HELP.split("\n")
    yield from (f'"{name}" {description}' for name, description in BUILT_IN.items())
    for command in dict.fromkeys(COMMANDS.values()):
        names = "|".join(f'"{name}"' for name in command.names)
        yield f"{names} {command.description}"


def example(command: Command) -> str:
    return " ".join(["orchestray -c", command.names[0], *(_EXAMPLES[need] for need in command.needs)])


def command_help(name: str) -> Iterator[str]:
    command = COMMANDS.get(name)
    yield f"{name}: {command.description if command else BUILT_IN[name]}."
    yield ""
    if command:
        yield f"    {example(command)}"
    else:
        yield "    orchestray -c api -P health" if name == "api" else f"    orchestray -c {name}"
    flags = (*command.flags, *(("dry-run",) if command.plans else ())) if command else ()
    if lines := [line for line in OPTION_HELP.splitlines() if line.strip().partition(" ")[0][2:] in flags]:
        yield from ("", *lines)
    yield from ("", "For the options that all commands share: orchestray -c help")


def suggestion(typed: str, names: Iterable[str]) -> str:
    """Return a "did you mean" suffix for an error message, or "" if no name is similar."""
    from difflib import get_close_matches

    matches = get_close_matches(typed, list(names), n=3, cutoff=0.7)
    return f"; did you mean {' or '.join(matches)}?" if matches else ""
