"""``orchestray backup``, ``restore`` and ``raft recover``, which work directly on the local node's files."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from actors.predecessor import await_predecessor
from api.cli.client.http import StatusError
from api.cli.own_node import ask_own_node
from api.cli.preflight import PreflightError, node_lock
from services.config import ConfigurationError, Settings, load
from services.host.files import exists
from services.leadership.raft.errors import RaftError
from services.leadership.replicated_store.backup import BackupError, read_backup
from services.model.plurals import pluralize
from services.node.disaster_recovery import back_up, recover_raft, restore
from services.store.errors import StoreError

_DESCRIPTIONS = {
    "backup": "Back up the store to a file. The node may be running or stopped.",
    "restore": "Restore the store from a backup. Stop all nodes first. With raft, restore on one node only.",
    "raft recover": "Start a new raft cluster from this stopped member, after permanent loss of quorum.",
}
_HEALTH_SECONDS = 10.0
_ADD_MEMBERS_ADVICE = (
    "Start it. Then start every other node with an empty RaftDataDir, and run `orchestray raft add HOST`."
)


def run(words: Sequence[str]) -> int:
    """Run the subcommand named by the first argument, and return the exit status."""
    name, *rest = words
    parser = argparse.ArgumentParser(prog=f"orchestray {name}", description=_DESCRIPTIONS[name])
    parser.add_argument("--config", action="append", metavar="FILE", help="the node's configuration")
    if name != "raft recover":
        parser.add_argument("file", type=Path, metavar="BACKUP")
        replaced = "an existing file" if name == "backup" else "a store that is not empty"
        parser.add_argument("--replace", action="store_true", help=f"replace {replaced}")
    if name == "backup":
        parser.add_argument(
            "--even-if-stale", action="store_true", help="back up even if this raft member is unhealthy"
        )
    if name == "restore":
        parser.add_argument("--verify", action="store_true", help="only check the backup")
    args = parser.parse_args(rest)
    try:
        print({"backup": _back_up, "restore": _restore, "raft recover": _recover}[name](args))
    except (BackupError, ConfigurationError, PreflightError, RaftError, StoreError) as error:
        print(f"orchestray: {error}", file=sys.stderr)
        return 1
    return 0


def _load_settings(args: argparse.Namespace) -> Settings:
    return load([Path(file) for file in args.config] if args.config else None).settings


@contextlib.contextmanager
def _lock_stopped_node(settings: Settings) -> Iterator[None]:
    directory = settings.node_directory()
    if exists(directory) and directory.stat().st_uid != os.geteuid():
        raise PreflightError(f"{directory} belongs to another user: run this command as the service user")
    with contextlib.ExitStack() as held:
        try:
            held.enter_context(node_lock(directory))
        except PreflightError as error:
            raise PreflightError(f"nothing was done; stop this node first ({error})") from None
        if pids := await_predecessor(directory):
            raise PreflightError(
                f"nothing was done; stop this node first (processes {', '.join(map(str, pids))})"
            )
        yield


def _why_stale(settings: Settings) -> str:
    """Return why this raft member may be out of date, or "". Waits for a running election to finish."""
    deadline = time.monotonic() + _HEALTH_SECONDS
    while True:
        try:
            ask_own_node(settings, "api/raft-health", _HEALTH_SECONDS)
        except StatusError as error:
            if time.monotonic() > deadline:
                return f"is not healthy ({error})"
        except (OSError, ValueError) as error:
            return f"is unreachable at {settings.own_url} ({error})"
        else:
            return ""
        time.sleep(0.2)


def _back_up(args: argparse.Namespace) -> str:
    if exists(args.file) and not (args.replace and args.file.is_file()):
        raise BackupError(f"{args.file} exists: choose another file name, or add --replace")
    settings = _load_settings(args)
    if settings.RaftEnabled and not args.even_if_stale and (why := _why_stale(settings)):
        raise BackupError(
            f"this raft member {why}, so its state may be outdated: back up a healthy member, or add "
            "--even-if-stale"
        )
    backup, checksum = asyncio.run(back_up(settings, args.file))
    return f"wrote {args.file}: {pluralize(backup.servers, 'server')}, sha256 of the state {checksum}"


def _restore(args: argparse.Namespace) -> str:
    backup = read_backup(args.file)
    contents = f"the state as of {backup.made_at}, with {pluralize(backup.servers, 'server')}"
    if args.verify:
        return f"{args.file} is intact: {contents}"
    settings = _load_settings(args)
    with _lock_stopped_node(settings):
        asyncio.run(restore(settings, backup, replaces=args.replace))
    next_step = (
        f"This node forms a new raft cluster. {_ADD_MEMBERS_ADVICE}"
        if settings.RaftEnabled
        else "Start the nodes."
    )
    return f"restored {contents}\nMake sure that any master replaced since then is read-only.\n{next_step}"


def _recover(args: argparse.Namespace) -> str:
    settings = _load_settings(args)
    if not settings.RaftEnabled:
        raise ConfigurationError(["RaftEnabled: is false, so there is nothing to recover"])
    with _lock_stopped_node(settings):
        survivor = asyncio.run(recover_raft(settings))
    lines = [f"This node forms a new raft cluster, with its log up to entry {survivor.last_index}."]
    if survivor.others:
        lines.append(f"It rejects {', '.join(survivor.others)}. Changes stored only there are lost.")
    return "\n".join([*lines, _ADD_MEMBERS_ADVICE])
