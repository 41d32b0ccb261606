"""``orchestray raft status|add|remove|replace|recover``: shows and changes the raft members."""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Sequence
from typing import Any

from api.cli.client.endpoint import find_api
from api.cli.client.http import Api, NoSuchRouteError
from api.cli.client.options import ClientError, parse
from api.cli.client.profile import environment_with_profile

_USAGE = """\
usage: orchestray raft status [--json]      list the members; exit status 1 unless all can vote
       orchestray raft add HOST[:PORT]      add a node that was started with an empty RaftDataDir
       orchestray raft remove HOST[:PORT]   remove a member, whether it is up or down
       orchestray raft replace OLD NEW      add NEW and remove OLD, in the safe order
       orchestray raft recover --config FILE
                                            recover from permanent loss of quorum, on one stopped member

All but recover connect to any running node (ORCHESTRATOR_API or -U), with the options of `orchestray -c`."""
_ARGUMENT_COUNTS = {"status": 0, "add": 1, "remove": 1, "replace": 2}
_JOIN_SECONDS = 60.0
_QUIET_SECONDS = 10.0
_POLL_SECONDS = 0.1


def run(words: Sequence[str]) -> int:
    """Run a subcommand. Return 0 on success, 1 on failure, or 2 for a usage error."""
    name, *rest = words or [""]
    if name == "recover":
        from api.cli.backup import run as run_offline

        return run_offline(["raft recover", *rest])
    count = _ARGUMENT_COUNTS.get(name, 0)
    hosts, options = rest[:count], [word for word in rest[count:] if word != "--json"]
    if {"-h", "--help"} & set(words):
        print(_USAGE)
        return 0
    if (
        name not in _ARGUMENT_COUNTS
        or len(hosts) < count
        or any(not host or host[0] == "-" or "/" in host for host in hosts)
    ):
        print(_USAGE, file=sys.stderr)
        return 2
    try:
        api = _api_from_options(options, changes=name != "status")
        if name == "status":
            return _print_status(api, as_json="--json" in rest)
        {"add": add_member, "remove": remove_member, "replace": _replace}[name](api, hosts)
    except ClientError as error:
        print(f"orchestray: {error}", file=sys.stderr)
        return 1
    return 0


def _api_from_options(options: Sequence[str], *, changes: bool) -> Api:
    parsed = parse(options, environment_with_profile(os.environ))
    if parsed.leftover or parsed.dry_run:
        raise ClientError(f"unexpected {' '.join(parsed.leftover) or '--dry-run'}; nothing was done")
    return find_api(parsed, changes=changes)


def _get(api: Api, path: str, *, changes: bool = False) -> Any:
    try:
        reply = api.get(path, changes=changes, may_be_missing=True)
    except NoSuchRouteError:
        raise ClientError(f"{api.url} is not an orchestray node: check -U") from None
    if isinstance(reply, dict) and reply.get("Code") == "ERROR":
        raise ClientError(str(reply["Message"]))
    return reply


def _print_status(api: Api, *, as_json: bool) -> int:
    status = _get(api, "raft-members")
    members, leader = status["Members"], status["Leader"]
    if as_json:
        print(json.dumps(status, indent=2))
    else:
        print(
            f"cluster {status['Cluster'][:8] or 'unknown'}, term {status['Term']}, seen by {status['Self']}"
        )
        width = max((len(row["Address"]) for row in members), default=0)
        for row in members:
            role = "no vote" if row["Problem"] else "leader" if row["Address"] == leader else "follower"
            role = role if row["IsReached"] else "down"
            print(f"{row['Address']:{width}}  {role:8}  {row['Version'] or '-':8}  {row['Problem']}".rstrip())
        for warning in status["Warnings"]:
            if warning not in (row["Problem"] for row in members):
                print(f"warning: {warning}")
    return 0 if leader and not any(row["Problem"] for row in members) else 1


def add_member(api: Api, hosts: Sequence[str]) -> None:
    member = _get(api, f"raft-add-peer/{hosts[0]}", changes=True)
    deadline, said = time.monotonic() + _JOIN_SECONDS, ""
    while True:
        status = _find_member(api, member)
        if status is not None and not status["Problem"]:
            print(f"{member} is now a voting member")
            return
        why = status["Problem"] if status else "unknown"
        if why != said and time.monotonic() > deadline - _JOIN_SECONDS + _QUIET_SECONDS:
            print(f"waiting for {member}: {why}; its own /api/health may say more", file=sys.stderr)
            said = why
        if time.monotonic() > deadline:
            raise ClientError(
                f"{member} was added, but cannot vote yet ({why}): fix the cause, "
                f"or run `orchestray raft remove {member}`"
            )
        time.sleep(_POLL_SECONDS)


def remove_member(api: Api, hosts: Sequence[str]) -> None:
    address = _require_member(api, hosts[0])["Address"]
    print(f"{_get(api, f'raft-remove-peer/{address}', changes=True)} was removed: stop it if it is still up")


def _replace(api: Api, hosts: Sequence[str]) -> None:
    """Replace a member. A dead one is removed first, so as not to raise the quorum; a healthy one last."""
    old, new = _require_member(api, hosts[0]), hosts[1]
    if _find_member(api, new) == old:
        raise ClientError(f"to replace {new} under the same name, just start it with an empty disk")
    if (member := _find_member(api, new)) is not None and not member["Problem"]:
        raise ClientError(
            f"{new} is already a member: to remove the old member, run `orchestray raft remove {hosts[0]}`"
        )
    if old["Problem"]:
        remove_member(api, hosts)
        add_member(api, [new])
    else:
        add_member(api, [new])
        remove_member(api, hosts)


def _find_member(api: Api, name: str) -> dict[str, Any] | None:
    status = _get(api, "raft-members")
    names = (name, f"{name}:{status['DefaultPort']}")
    return next((member for member in status["Members"] if member["Address"] in names), None)


def _require_member(api: Api, name: str) -> dict[str, Any]:
    if (member := _find_member(api, name)) is None:
        raise ClientError(f"{name} is not a raft member: see `orchestray raft status`")
    return member
