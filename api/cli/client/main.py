"""``orchestray -c COMMAND``: orchestrator-client, without a shell, curl or jq.

One request, its reply as lines of text, exit status 0 or 1. Imports nothing heavy: it starts in about
a tenth of a second.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from api.cli.client.command import Command
from api.cli.client.commands import COMMANDS
from api.cli.client.commands.unsupported import UNSUPPORTED
from api.cli.client.help import BUILT_IN, all_commands, one_command, suggestion
from api.cli.client.http import Api, NoSuchRouteError, choose_api
from api.cli.client.options import FLAGS, ClientError, Options, parse
from api.cli.client.paths import UNSENDABLE, may_change, path_of
from api.cli.client.printers import one_line, plan
from api.cli.client.profile import environment_with_profile

__all__ = ["refuse_unknown_flags", "run"]

PROGRAM = "orchestray"
_OLD_NAMES = {"enslave-master": "take-master", "enslave-siblings": "take-siblings"}


def run(argv: Sequence[str]) -> int:
    """Carry out ``argv`` (the words after the program's name); returns the exit status, 0 or 1.

    Answers go to stdout, errors to stderr.
    """
    try:
        return _run(parse(argv, environment_with_profile(os.environ)))
    except ClientError as error:
        _print_error(f"{PROGRAM}[{os.getpid()}]: {error}")
    except BrokenPipeError:  # the reader of our output has gone
        sys.stdout = open(os.devnull, "w")  # noqa: PTH123, SIM115 - for the flush at exit
    except KeyboardInterrupt:
        _print_error(f"{PROGRAM}[{os.getpid()}]: interrupted")
    return 1


def _run(options: Options) -> int:
    if options.leftover:
        ignored = " ".join(options.leftover)
        _print_error(f"{PROGRAM}[{os.getpid()}]: ignored: {ignored} (quote values that hold blanks)")
    name = _OLD_NAMES.get(options.command) or options.command.replace("slave", "replica", 1)
    if name == "help" or (options.wants_help and not name):
        return _print(all_commands())
    _refuse_unknown(name)
    if options.wants_help:
        return _print(one_command(name))
    return _run_command(name, options)


def _run_command(name: str, options: Options) -> int:
    if name == "api" and not options.path:
        raise ClientError("path must be provided")
    command = COMMANDS.get(name)
    refuse_unknown_flags(name, command, options)
    path = path_of(command, options) if command else options.path
    if name == "dump-config" and command is not None and command.script is not None:  # it needs no node
        return _print(command.script(str, options))
    changes = command.changes if command else name == "which-api" or may_change(path)
    api = choose_api(options.api, auth=options.auth, header=options.headers_auth, changes=changes)
    if name == "which-api":
        return _print([api.url])
    if command is None:
        return _call_any(api, path)
    if command.script is not None:
        return _print(command.script(partial(_get, api, command, options), options))
    if options.dry_run:
        command = _planning(api, command)
    return _call_by_hint(api, command, options, path)


def _call_by_hint(api: Api, command: Command, options: Options, path: str) -> int:
    if "{hint}" not in command.path or UNSENDABLE.isdisjoint(options.alias or options.instance):
        return _call(api, command, path)
    try:
        return _call(api, command, path, may_be_missing=True)
    except NoSuchRouteError:
        return _call(api, command, _path_by_cluster_name(api, command, options))


def _refuse_unknown(name: str) -> None:
    if not name:
        raise ClientError("No command given. Use -c <command>; for the list: -c help")
    if name in UNSUPPORTED:
        raise ClientError(f"Unsupported command {name}: {UNSUPPORTED[name]}")
    if name not in COMMANDS and name not in BUILT_IN:
        raise ClientError(f"Unsupported command {name}{suggestion(name, COMMANDS)}")


def _get(api: Api, command: Command, options: Options, template: str) -> Any:
    path = path_of(replace(command, path=template), options)
    response = api.get(path, changes=command.changes and may_change(path))
    if _is_error(response) and path != "health":  # an unhealthy node still tells what it knows
        raise ClientError(str(response.get("Message", "")))
    return response


def refuse_unknown_flags(name: str, command: Command | None, options: Options) -> None:
    """Where the server would ignore one, it would do something else than what was requested."""
    known = () if command is None else (*command.flags, *(("dry-run",) if command.plans else ()))
    known += command.needs if command is not None else ()
    for flag, field in {**FLAGS, "pattern": "pattern"}.items():
        if getattr(options, field) and flag not in known:
            raise ClientError(f"{name} has no --{flag}; nothing was done")


def _planning(api: Api, command: Command) -> Command:
    """The command that prints its plan. Refused where the server would ignore ``dry-run`` and act."""
    try:
        api.get("operations", may_be_missing=True)
    except NoSuchRouteError:
        raise ClientError(f"{api.url} has no dry runs; nothing was done") from None
    return replace(command, printer=plan)


def _path_by_cluster_name(api: Api, command: Command, options: Options) -> str:
    """For an alias such as ``eu/shop``, which cannot be part of a path: by the name of its cluster."""
    hint = options.alias or options.instance
    for cluster in api.get("clusters-info"):
        if cluster["ClusterAlias"] == hint:
            return path_of(command, replace(options, alias=str(cluster["ClusterName"])))
    raise ClientError(f"No cluster has the alias {hint}")


def _call(api: Api, command: Command, path: str, *, may_be_missing: bool = False) -> int:
    if command.needs_leader:
        state = api.get("raft-state")
        if _is_error(state):
            return _fail(state)
        if "Leader" not in str(state):
            raise ClientError("Cannot determine raft state")
    response = api.get(path, changes=command.changes, may_be_missing=may_be_missing)
    if _is_error(response):
        return _fail(_with_cause(api, response))
    _warn(response)
    try:
        lines = list(command.printer(response))
    except (AttributeError, KeyError, TypeError) as error:
        raise ClientError(f"{api.url}/{path} gave an unexpected reply: {error!r} not found in it") from error
    return _print(lines)


def _with_cause(api: Api, response: Any) -> Any:
    if response.get("Message") == "Unauthorized":
        with contextlib.suppress(ClientError, NoSuchRouteError, KeyError, TypeError):
            if why := api.get("v2/session", may_be_missing=True)["NoRecoveryReason"]:
                return {**response, "Message": f"Unauthorized: {why}"}
    return response


def _call_any(api: Api, path: str) -> int:
    """``-c api``: prints the whole reply, also that of an error."""
    response = api.get(path, changes=may_change(path))
    _print([one_line(response)])
    return 1 if _is_error(response) else 0


def _is_error(response: Any) -> bool:
    return isinstance(response, dict) and "ERROR" in str(response.get("Code", ""))


def _warn(response: Any) -> None:
    """Some changes succeed without an effect: the warning is in the message of the reply."""
    message = str(response.get("Message", "")) if isinstance(response, dict) else ""
    _, found, warning = message.partition("warning: ")
    if found:
        _print_error(f"warning: {warning}")


def _fail(response: Any) -> int:
    """Print an enveloped error: its message in one line without single quotes, its details as JSON."""
    _print_error(" ".join(str(response.get("Message", "")).replace("'", "").split()))
    if response.get("Details") is not None:
        _print([one_line(response["Details"])])
    return 1


def _print(lines: Iterable[str]) -> int:
    for line in lines:
        sys.stdout.write(f"{line}\n")
    sys.stdout.flush()
    return 0


def _print_error(text: str) -> None:
    sys.stderr.write(f"{text}\n")
