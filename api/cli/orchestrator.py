"""The command ``orchestrator``, for start lines and scripts that were written for that program.

orchestrator [-config FILE] http        a node, as ``orchestray serve``
orchestrator [-config FILE] -c COMMAND …    client of the node with that configuration, as ``orchestray -c``

Flags are written as Go programs accept them: ``-config FILE``, ``--config=FILE``, ``-debug``.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from services.version import VERSION

__all__ = ["run"]

_USAGE = """\
usage: orchestrator [-config FILE] http            run a node, as `orchestray serve`
       orchestrator [-config FILE] -c COMMAND …    send a command to the node with that configuration

`orchestray -c help` lists the commands, and `orchestray help COMMAND` explains one."""
_ABOUT_LOGS = frozenset({"debug", "quiet", "stack", "verbose"})
_WITHOUT_EFFECT = frozenset(
    {
        "ignore-raft-setup", "strict", "grab-election", "enable-database-update", "skip-binlog-search",
        "skip-continuous-registration", "skip-unresolve", "skip-unresolve-check",
    }
)  # fmt: skip
"""They concern a command that works on the backend by itself, or Pseudo-GTID. Here a node does the work."""
_SWITCHES = _ABOUT_LOGS | _WITHOUT_EFFECT | {"version", "help", "h", "discovery", "noop"}
_OF_CLIENT = {
    "c": "-c", "command": "-c", "i": "-i", "instance": "-i", "d": "-d", "destination": "-d", "s": "-s",
    "sibling": "-s", "a": "-a", "alias": "-a", "owner": "-o", "reason": "-r", "duration": "-u",
    "promotion-rule": "-R", "pool": "-l", "t": "-t", "tag": "-t", "hostname": "-H", "binlog": "-n",
    "pattern": "--pattern", "statement": "-q",
}  # fmt: skip


class _UsageError(Exception):
    pass


@dataclass(slots=True)
class _Line:
    """What a command line says."""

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


def _run(line: _Line) -> int:
    if "version" in line.switches:
        print(f"orchestray {VERSION}")
        return 0
    if {"help", "h"} & line.switches.keys():
        print(_USAGE)
        return 0
    if line.mode == "http":
        if line.client:
            raise _UsageError(f"{line.client[0]} belongs to a command, and http starts a node")
        if line.switches.get("discovery") == "false":
            raise _UsageError("-discovery=false: a node always polls the servers that it shows")
        from api.cli import serve

        return serve.run(["--config", line.configuration] if line.configuration else [])
    options = dict(zip(line.client[::2], line.client[1::2], strict=True))
    if options.get("-c") == "access-token":
        from api.cli import access_token

        return access_token.run([f"--config={line.configuration}", f"--owner={options.get('-o', '')}"])
    if line.client:
        return _client(line, options)
    raise _UsageError("says neither http nor -c COMMAND")


def _client(line: _Line, options: dict[str, str]) -> int:
    """Queries the node that has this configuration, unless the environment names others."""
    from api.cli.client import main as client
    from services.config import ConfigurationError, load

    if line.switches.get("noop") == "true":
        line.client.append("--dry-run")
    if line.switches.get("skip-unresolve") == "true":
        print("orchestrator: -skip-unresolve has no effect: registered host names are used", file=sys.stderr)
    if line.configuration:
        line.client += ["--config", line.configuration]
    if not os.environ.get("ORCHESTRATOR_API"):
        try:
            settings = load([Path(line.configuration)] if line.configuration else None).settings
            line.client += ["-D", str(settings.DefaultInstancePort)]
            if settings.AuthenticationMethod == "token":
                from api.cli.access_token import cookie_header

                os.environ["ORCHESTRATOR_AUTH_USER_HEADER"] = cookie_header(settings)
        except ConfigurationError as error:
            print(f"orchestrator: {error}", file=sys.stderr)
            return 1
        os.environ["ORCHESTRATOR_API"] = settings.own_url
        if settings.AuthenticationMethod in ("basic", "multi") and not os.environ.get(
            "ORCHESTRATOR_AUTH_USER"
        ):
            os.environ["ORCHESTRATOR_AUTH_USER"] = settings.HTTPAuthUser
            os.environ["ORCHESTRATOR_AUTH_PASSWORD"] = settings.HTTPAuthPassword.reveal()
    return max(client.run([*line.client, *instance]) for instance in _instances(options))


def _instances(options: dict[str, str]) -> list[list[str]]:
    """``-i`` may be a list, and defaults to this host. The command runs once for each entry."""
    from api.cli.client.commands import COMMANDS

    name, given = options.get("-c", ""), options.get("-i", "")
    if name in ("submit-pool-instances", "search"):  # their -i is one text
        return [[]]
    if given:
        listed = given.replace(",", " ").split()
        return [["-i", one] for one in listed] if len(listed) > 1 else [[]]
    needs = COMMANDS[name].needs if name in COMMANDS else ()
    is_missing = "instance" in needs or ("instance|alias" in needs and "-a" not in options)
    return [
        ["-i", socket.gethostname()] if is_missing and not os.environ.get("ORCHESTRATOR_INSTANCE") else []
    ]


def _parse(argv: Sequence[str]) -> _Line:
    line, words = _Line(), list(argv)
    while words:
        word = words.pop(0)
        if not word.startswith("-"):
            if word not in ("http", "cli") or line.mode:
                raise _UsageError(f"does not know {word!r}")
            line.mode = word
            continue
        name, equals, value = word.removeprefix("-").removeprefix("-").partition("=")
        if name in _SWITCHES:
            line.switches[name] = value.lower() if equals else "true"
            continue
        if name != "config" and name not in _OF_CLIENT:
            raise _UsageError(f"does not know the flag {word}")
        if not equals:
            if not words:
                raise _UsageError(f"{word} needs a value")
            value = words.pop(0)
        if name == "config":
            line.configuration = value
        else:
            line.client += [_OF_CLIENT[name], value]
    return line
