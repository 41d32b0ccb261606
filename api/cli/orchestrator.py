"""A drop-in ``orchestrator`` command, for existing service definitions and scripts.

orchestrator [-config FILE] http            runs a node, like ``orchestray serve``
orchestrator [-config FILE] -c COMMAND …    sends a command to the configured node, like ``orchestray -c``

Flags follow the Go syntax: ``-config FILE``, ``--config=FILE``, ``-debug``.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from api.cli.client.commands import COMMANDS
from services.version import VERSION

_USAGE = """\
usage: orchestrator [-config FILE] http            run a node, like `orchestray serve`
       orchestrator [-config FILE] -c COMMAND …    send a command to the node with that configuration

`orchestray -c help` lists the commands, and `orchestray help COMMAND` explains one."""
_LOGGING_FLAGS = frozenset({"debug", "quiet", "stack", "verbose"})
_IGNORED_FLAGS = frozenset(
    {
        "ignore-raft-setup", "strict", "grab-election", "enable-database-update", "skip-binlog-search",
        "skip-continuous-registration", "skip-unresolve", "skip-unresolve-check",
    }
)  # fmt: skip
"""Flags for Pseudo-GTID or for direct backend access. They are ignored, because a node runs each command."""
_SWITCHES = _LOGGING_FLAGS | _IGNORED_FLAGS | {"version", "help", "h", "discovery", "noop"}
_CLIENT_OPTIONS = {
    "c": "-c", "command": "-c", "i": "-i", "instance": "-i", "d": "-d", "destination": "-d", "s": "-s",
    "sibling": "-s", "a": "-a", "alias": "-a", "owner": "-o", "reason": "-r", "duration": "-u",
    "promotion-rule": "-R", "pool": "-l", "t": "-t", "tag": "-t", "hostname": "-H", "binlog": "-n",
    "pattern": "--pattern", "statement": "-q",
}  # fmt: skip

_DIFFERENCES: dict[str, dict[str, Any]] = {
    "clusters-alias": {
        "printer": lambda rows: (f"{row['ClusterName']}\t{row['ClusterAlias']}" for row in rows)
    },
    "check-global-recoveries": {
        "printer": lambda reply: [
            f"OK: Global recoveries disabled: {'true' if reply['Details'] == 'disabled' else 'false'}"
        ]
    },
    "restart-replica-statements": {"needs": ("instance",)},
}
"""Where the ``orchestrator`` program differs from orchestrator-client."""


class _UsageError(Exception):
    pass


@dataclass(slots=True)
class _CommandLine:
    configuration: str = ""
    mode: str = ""
    switches: dict[str, str] = field(default_factory=dict)
    client: list[str] = field(default_factory=list)


def run(argv: Sequence[str]) -> int:
    try:
        return _run(_parse(argv))
    except _UsageError as error:
        print(f"orchestrator: {error}\n\n{_USAGE}", file=sys.stderr)
        return 2


def _run(line: _CommandLine) -> int:
    if "version" in line.switches:
        print(f"orchestray {VERSION}")
        return 0
    if {"help", "h"} & line.switches.keys():
        print(_USAGE)
        return 0
    if line.mode == "http":
        if line.client:
            raise _UsageError(f"{line.client[0]} is a client option, and cannot be combined with http")
        if line.switches.get("discovery") == "false":
            raise _UsageError("-discovery=false is not supported: a node always polls its servers")
        from api.cli import serve

        return serve.run(["--config", line.configuration] if line.configuration else [])
    options = dict(zip(line.client[::2], line.client[1::2], strict=True))
    if options.get("-c") == "access-token":
        from api.cli import access_token

        return access_token.run([f"--config={line.configuration}", f"--owner={options.get('-o', '')}"])
    if line.client:
        return _run_client(line, options)
    raise _UsageError("specify either http or -c COMMAND")


def _run_client(line: _CommandLine, options: dict[str, str]) -> int:
    """Send the command to the node in the configuration file, unless ORCHESTRATOR_API is set."""
    from api.cli.client import main as client
    from services.config import ConfigurationError, load

    name = client.current_name(options.get("-c", ""))
    command = COMMANDS.get(name)
    if command is not None and "pattern" not in (*command.flags, *command.needs):
        line.client += ["--pattern", ""]  # orchestrator ignores it too
    if line.switches.get("noop", "false") not in ("false", "f", "0"):
        if command is None or command.plans:
            line.client.append("--dry-run")
        elif command.changes:
            print(f"orchestrator: -noop: {name} was not run", file=sys.stderr)
            return 0
    if line.switches.get("skip-unresolve") == "true":
        print("orchestrator: -skip-unresolve has no effect: registered host names are used", file=sys.stderr)
    if line.configuration:
        line.client += ["--config", line.configuration]
    node = None
    if not os.environ.get("ORCHESTRATOR_API"):
        try:
            node = load([Path(line.configuration)] if line.configuration else None).settings
        except ConfigurationError as error:
            print(f"orchestrator: {error}", file=sys.stderr)
            return 1
        line.client += ["-D", str(node.DefaultInstancePort)]
    commands = {**COMMANDS, **{name: replace(COMMANDS[name], **own) for name, own in _DIFFERENCES.items()}}
    return max(
        client.run([*line.client, *instance], commands, node) for instance in _instance_arguments(options)
    )


def _instance_arguments(options: dict[str, str]) -> list[list[str]]:
    """Return the extra arguments for each run: one run per host in ``-i``, which defaults to this host."""
    name, given = options.get("-c", ""), options.get("-i", "")
    if name in ("submit-pool-instances", "search"):  # these take -i as a single string
        return [[]]
    if given:
        listed = given.replace(",", " ").split()
        return [["-i", host] for host in listed] if len(listed) > 1 else [[]]
    needs = COMMANDS[name].needs if name in COMMANDS else ()
    is_missing = "instance" in needs or ("instance|alias" in needs and "-a" not in options)
    return [
        ["-i", socket.gethostname()] if is_missing and not os.environ.get("ORCHESTRATOR_INSTANCE") else []
    ]


def _parse(argv: Sequence[str]) -> _CommandLine:
    line, words = _CommandLine(), list(argv)
    while words:
        word = words.pop(0)
        if not word.startswith("-"):
            if word not in ("http", "cli") or line.mode:
                raise _UsageError(f"unexpected argument {word!r}")
            line.mode = word
            continue
        name, equals, value = word.removeprefix("-").removeprefix("-").partition("=")
        if name in _SWITCHES:
            line.switches[name] = value.lower() if equals else "true"
            continue
        if name != "config" and name not in _CLIENT_OPTIONS:
            raise _UsageError(f"unknown flag {word}")
        if not equals:
            if not words:
                raise _UsageError(f"{word} needs a value")
            value = words.pop(0)
        if name == "config":
            line.configuration = value
        else:
            line.client += [_CLIENT_OPTIONS[name], value]
    return line
