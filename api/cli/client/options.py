"""Parses the options of ``orchestray -c COMMAND ...``, which are compatible with orchestrator-client.

A short option's value may be attached or separate (``-idb1``, ``-i db1``). A long option has one or two
dashes, and its value must be separate. Input that orchestrator-client silently misreads (``--reason=x``, an
unknown option) is an error, and leftover arguments are reported.
"""

from __future__ import annotations

import contextlib
import os
import pwd
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from services.config import Settings


class ClientError(Exception):
    """The command failed. The message is printed to stderr, and the exit status is 1."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The parsed options of a command. An omitted option is "". Values are not yet URL-encoded."""

    command: str = ""
    instance: str = ""
    destination: str = ""
    alias: str = ""
    default_port: str = "3306"
    owner: str = ""  # ``parse`` defaults this to the current user
    reason: str = ""
    duration: str = "10m"
    promotion_rule: str = ""
    tag: str = ""
    pool: str = ""
    hostname: str = ""
    binlog: str = ""
    seconds: str = ""
    query: str = ""
    api: str = ""  # space-separated endpoints
    path: str = ""
    auth: str = ""  # user:password
    headers_auth: str = ""  # Name:value
    uid: str = ""
    pattern: str = ""
    config: str = ""
    wants_help: str = ""
    dry_run: str = ""  # "true" if given, like all FLAGS
    end_transactions: str = ""
    accept_loss: str = ""
    force: str = ""
    confirm: str = ""
    wait: str = ""
    leftover: tuple[str, ...] = ()
    node_settings: Settings | None = None
    """The settings of this host's node, if the caller has loaded them."""


_FIELD_BY_OPTION = {
    "c": "command",
    "i": "instance",
    "d": "destination",
    "s": "destination",
    "a": "alias",
    "D": "default_port",
    "o": "owner",
    "r": "reason",
    "u": "duration",
    "R": "promotion_rule",
    "t": "tag",
    "l": "pool",
    "H": "hostname",
    "n": "binlog",
    "S": "seconds",
    "q": "query",
    "U": "api",
    "P": "path",
    "b": "auth",
    "e": "headers_auth",
    "uid": "uid",
    "pattern": "pattern",
    "config": "config",
}

_LONG_NAMES = {
    field.replace("_", "-"): option
    for option, field in _FIELD_BY_OPTION.items()
    if field not in ("instance", "destination", "default_port")  # these have only a short option
}

FLAGS = {
    "dry-run": "dry_run",
    "end-transactions": "end_transactions",
    "accept-loss": "accept_loss",
    "force": "force",
    "confirm": "confirm",
}
"""The options that take no value. Each becomes a query parameter, such as ``?dry-run=true``."""
ALL_FLAGS = {**FLAGS, "wait": "wait"}
"""The same, and those that only the client reads."""
_FIELD_BY_FLAG = {f"{dashes}{name}": field for name, field in ALL_FLAGS.items() for dashes in ("--", "-")}

OPTION_HELP = """\
Usage: orchestray -c <command> [flags...]

  -h, --help                       show this help; after -c, show the help for that command
  -c, --command <command>          command to run
  -i <host[:port]>                 instance, or text to search for; env ORCHESTRATOR_INSTANCE
  -d, -s <host[:port]>             destination instance
  -a, --alias <hint>               cluster: alias, name, or a member's host:port
  -D <port>                        default port (3306)
  -o, --owner <name>               owner (default: the current user)
  -r, --reason <text>              reason or comment
  -u, --duration <time>            duration (10m)
  -R, --promotion-rule <rule>      prefer, neutral, prefer_not, must_not
  -t, --tag <expression>           tag
  -l, --pool <name>                pool
  -H, --hostname <name>            host name of a raft node, or name to register for an instance
  -n, --binlog <file>              binary log file
  -S, --seconds <n>                replication delay
  -q, --query <statement>          SQL statement
  -U, --api <url [url...]>         endpoints; env ORCHESTRATOR_API (http://localhost:3000, or this
                                   host's node)
  --config <file>                  without endpoints: take the node's address and login from this file
  -P, --path <path>                path for -c api
  --dry-run                        print the plan of a command without executing it
  --end-transactions               kill the connections that block a takeover
  --accept-loss                    fail over, rebuild or rewind even if data is lost
  --force                          move or restart a replica even if commits then wait for semi-sync;
                                   promote a standby even if its source is writable or ahead;
                                   take over even if HAProxy does not list the successor, or the old
                                   master cannot be kept from committing
  --confirm                        let a rebuild or a rewind delete data on the server
  --wait                           follow a rebuild or a rewind to its end, and exit with its result
  --uid <uid>                      UID of an operation or recovery, or the start of it or of its hash
  --pattern <regex>                include only the servers that match
  -b, --auth <user:password>       env ORCHESTRATOR_AUTH_USER, ORCHESTRATOR_AUTH_PASSWORD
  -e, --headers-auth <name:value>  one HTTP header; env ORCHESTRATOR_AUTH_USER_HEADER
"""


def parse(argv: Sequence[str], environment: Mapping[str, str]) -> Options:
    """Parse the arguments that follow the program name. Raises ClientError for an unknown option."""
    values = _from_environment(environment)
    words = list(argv)
    while words:
        word = words.pop(0)
        if word in _FIELD_BY_FLAG:
            values[_FIELD_BY_FLAG[word]] = "true"
            continue
        if word == "--" or not word.startswith("-") or word == "-":
            # As with getopts, option parsing stops at the first non-option argument.
            leftover = values["leftover"] = tuple(words if word == "--" else [word, *words])
            misplaced = next((argument for argument in leftover if argument in _FIELD_BY_FLAG), "")
            if values.keys() & ALL_FLAGS.values():  # orchestrator's client, which ignores the rest, has none
                misplaced = next(
                    (argument for argument in leftover[1:] if argument.startswith("-")), misplaced
                )
            if misplaced:
                raise ClientError(f"nothing was done: put {misplaced} before {leftover[0]}")
            break
        letter, attached = _split_option(word)
        if letter == "h":
            values["wants_help"] = "true"
        elif attached or words:
            value = attached or words.pop(0)
            if value or letter != "U":  # an empty -U does not override ORCHESTRATOR_API
                values[_FIELD_BY_OPTION[letter]] = value
        else:
            raise ClientError(f"{word} needs a value")
    return Options(**values)  # type: ignore[arg-type]


def _split_option(word: str) -> tuple[str, str]:
    """Split an option into its short name and its attached value, if any."""
    name = word.removeprefix("-").removeprefix("-")
    if name == "help":
        return "h", ""
    if name in _LONG_NAMES:
        return _LONG_NAMES[name], ""
    long_name, equals, _ = name.partition("=")
    if equals and long_name in _LONG_NAMES:
        raise ClientError(f"{word}: pass the value as a separate argument: --{long_name} <value>")
    if not word.startswith("--") and (name[0] in _FIELD_BY_OPTION or name == "h"):
        return name[0], name[1:]
    raise ClientError(f"unknown option {word}; see: orchestray -c help")


def _from_environment(environment: Mapping[str, str]) -> dict[str, str | tuple[str, ...]]:
    values: dict[str, str | tuple[str, ...]] = {}
    with contextlib.suppress(KeyError):  # a container may run under a UID that has no user name
        values["owner"] = pwd.getpwuid(os.geteuid()).pw_name
    user = environment.get("ORCHESTRATOR_AUTH_USER", "")
    password = environment.get("ORCHESTRATOR_AUTH_PASSWORD", "")
    if user or password:
        values["auth"] = f"{user}:{password}"
    for name, variable in (
        ("api", "ORCHESTRATOR_API"),
        ("instance", "ORCHESTRATOR_INSTANCE"),
        ("headers_auth", "ORCHESTRATOR_AUTH_USER_HEADER"),
    ):
        if environment.get(variable):
            values[name] = environment[variable]
    return values
