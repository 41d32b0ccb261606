"""``orchestray -c COMMAND``: a replacement for orchestrator-client that needs no shell, curl or jq.

It sends a request, prints the response as text, and exits with status 0 or 1. It avoids heavy imports, so
that it starts in about a tenth of a second.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from api.cli.client.command import Command
from api.cli.client.commands import COMMANDS
from api.cli.client.commands.unsupported import UNSUPPORTED
from api.cli.client.endpoint import find_api
from api.cli.client.following import Follower
from api.cli.client.help import BUILT_IN, command_help, general_help, suggestion
from api.cli.client.http import Api, NoSuchRouteError
from api.cli.client.options import ALL_FLAGS, ClientError, Options, parse
from api.cli.client.paths import UNSENDABLE, may_change, request_path
from api.cli.client.printers import details_successor, json_line, plan
from api.cli.client.profile import environment_with_profile
from api.cli.closed_pipe import discard_output
from services.model.escaping import one_line

if TYPE_CHECKING:
    from services.config import Settings

PROGRAM = "orchestray"
_OLD_NAMES = {"enslave-master": "take-master", "enslave-siblings": "take-siblings"}

_SQL = re.compile(r"\b(?:SET|CREATE|GRANT|REPLACE|INSTALL|ALTER|CHANGE) [A-Z]+\b[^;]*'")


def run(argv: Sequence[str], commands: Mapping[str, Command] = COMMANDS, node: Settings | None = None) -> int:
    """Run a client command, with results on stdout and errors on stderr. Return the exit status, 0 or 1."""
    try:
        return _run(replace(parse(argv, environment_with_profile(os.environ)), node_settings=node), commands)
    except ClientError as error:
        _print_error(f"{PROGRAM}[{os.getpid()}]: {error}")
    except BrokenPipeError:  # the reading end of the pipe was closed
        discard_output()
    except KeyboardInterrupt:
        _print_error(f"{PROGRAM}[{os.getpid()}]: interrupted")
    return 1


def current_name(command: str) -> str:
    return _OLD_NAMES.get(command) or command.replace("slave", "replica", 1)


def _run(options: Options, commands: Mapping[str, Command]) -> int:
    if options.leftover:
        ignored = " ".join(options.leftover)
        _print_error(f"{PROGRAM}[{os.getpid()}]: ignored: {ignored} (quote values that contain spaces)")
    name = current_name(options.command)
    if name == "help" or (options.wants_help and not name):
        return _print(general_help())
    _refuse_unknown_command(name)
    if options.wants_help:
        return _print(command_help(name))
    return _run_command(name, commands.get(name), options)


def _run_command(name: str, command: Command | None, options: Options) -> int:
    if name == "api" and not options.path:
        raise ClientError("path must be provided")
    refuse_unknown_flags(name, command, options)
    path = request_path(command, options) if command else options.path
    if name == "dump-config" and command is not None and command.script is not None:  # runs without a node
        return _print(command.script(str, options))
    changes = command.changes if command else name == "which-api" or may_change(path)
    api = find_api(options, changes=changes)
    if name == "which-api":
        return _print([api.url])
    if command is None:
        return _call_raw_path(api, path)
    if command.script is not None:
        return _print(command.script(partial(_get, api, command, options), options))
    if options.dry_run:
        command = _as_dry_run(api, command)
    if name in ("replication-analysis", "problems") and sys.stdout.isatty():
        _print_error("`orchestray show` has all findings, with their reasons and remedies")
    return _call_with_alias_fallback(api, command, options, path)


def _call_with_alias_fallback(api: Api, command: Command, options: Options, path: str) -> int:
    if "{hint}" not in command.path or UNSENDABLE.isdisjoint(options.alias or options.instance):
        return _call(api, command, options, path)
    try:
        return _call(api, command, options, path, may_be_missing=True)
    except NoSuchRouteError:
        return _call(api, command, options, _path_by_cluster_name(api, command, options))


def _refuse_unknown_command(name: str) -> None:
    if not name:
        raise ClientError("No command given. Use -c <command>; for the list: -c help")
    if name in UNSUPPORTED:
        raise ClientError(f"Unsupported command {name}: {UNSUPPORTED[name]}")
    if name not in COMMANDS and name not in BUILT_IN:
        raise ClientError(f"Unsupported command {name}{suggestion(name, COMMANDS)}")


def _get(api: Api, command: Command, options: Options, template: str) -> Any:
    path = request_path(replace(command, path=template), options)
    response = api.get(path, changes=command.changes and may_change(path))
    if _is_error(response) and path != "health":  # an unhealthy node's response still has details
        raise ClientError(str(response.get("Message", "")))
    return response


def refuse_unknown_flags(name: str, command: Command | None, options: Options) -> None:
    """Reject flags that the command lacks: the server would ignore them and do something unintended."""
    known = () if command is None else (*command.flags, *(("dry-run",) if command.plans else ()))
    known += command.needs if command is not None else ()
    for flag, field in {**ALL_FLAGS, "pattern": "pattern"}.items():
        if getattr(options, field) and flag not in known:
            raise ClientError(f"{name} does not support --{flag}; nothing was done")


def _as_dry_run(api: Api, command: Command) -> Command:
    """Return the command with a plan printer. Refuse if the server would ignore ``dry-run`` and execute."""
    try:
        api.get("operations", may_be_missing=True)
    except NoSuchRouteError:
        raise ClientError(f"{api.url} does not support dry runs; nothing was done") from None
    return replace(command, printer=plan)


def _path_by_cluster_name(api: Api, command: Command, options: Options) -> str:
    """Build the path from the cluster name, because an alias such as ``eu/shop`` cannot be a path segment."""
    hint = options.alias or options.instance
    for cluster in api.get("clusters-info"):
        if cluster["ClusterAlias"] == hint:
            return request_path(command, replace(options, alias=str(cluster["ClusterName"])))
    raise ClientError(f"No cluster has the alias {hint}")


def _call(api: Api, command: Command, options: Options, path: str, *, may_be_missing: bool = False) -> int:
    if command.needs_leader:
        state = api.get("raft-state")
        if _is_error(state):
            return _fail(state)
        if "Leader" not in str(state):
            raise ClientError("Cannot determine raft state")
    send = partial(api.get, path, changes=command.changes, may_be_missing=may_be_missing)
    follower, name = Follower(options, _print_error), command.names[0]
    if command.printer is details_successor and not options.dry_run:
        response = follower.take_over(send, name, options.alias or options.instance)
    else:
        response = send()
    if _is_error(response):
        return _fail(_explain_unauthorized(api, response))
    _print_warning(response)
    try:
        lines = list(command.printer(response))
    except (AttributeError, KeyError, TypeError) as error:
        raise ClientError(f"{api.url}/{path} gave an unexpected reply: {error!r} not found in it") from error
    if options.wait and not options.dry_run:
        return _print(follower.await_rebuild(response["Details"]))
    return _print(lines)


def _explain_unauthorized(api: Api, response: Any) -> Any:
    if response.get("Message") == "Unauthorized":
        with contextlib.suppress(ClientError, NoSuchRouteError, KeyError, TypeError):
            if why := api.get("v2/session", may_be_missing=True)["WhyNot"]:
                return {**response, "Message": f"Unauthorized: {why}"}
    return response


def _call_raw_path(api: Api, path: str) -> int:
    """Run ``-c api``: request any path and print the whole response, even if it is an error."""
    response = api.get(path, changes=may_change(path))
    _print([json_line(response)])
    return 1 if _is_error(response) else 0


def _is_error(response: Any) -> bool:
    return isinstance(response, dict) and "ERROR" in str(response.get("Code", ""))


def _print_warning(response: Any) -> None:
    """Print the warning in the response's message, if any. Some changes succeed but have no effect."""
    message = str(response.get("Message", "")) if isinstance(response, dict) else ""
    _, marker, warning = message.partition("warning: ")
    if marker:
        _print_error(f"warning: {warning}")


def _fail(response: Any) -> int:
    """Print an error response: the message on one line, then the details as JSON.

    As in orchestrator's client, single quotes are removed, unless the message advises SQL that needs them.
    """
    message = str(response.get("Message", ""))
    _print_error(" ".join((message if _SQL.search(message) else message.replace("'", "")).split()))
    choices = dict.fromkeys(re.findall(r"`(orchestray [^`]+)`", message))
    for choice in choices if len(choices) > 1 else ():
        _print_error(f"  {choice}")
    details = response.get("Details")
    if isinstance(details, dict) and "Statements" in details:
        _print(f"{statement};" for statement in details["Statements"])
    elif details is not None:
        _print([json_line(response["Details"])])
    return 1


def _print(lines: Iterable[str]) -> int:
    for line in lines:
        sys.stdout.write(f"{one_line(line)}\n")
    sys.stdout.flush()
    return 0


def _print_error(text: str) -> None:
    sys.stderr.write(f"{one_line(text)}\n")
