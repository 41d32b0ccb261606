"""``orchestray backup``, ``restore`` and ``raft recover`` work on the files of this host's node."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import sys
import time
from collections.abc import Iterator, Sequence
from http.client import HTTPException
from pathlib import Path
from urllib.error import HTTPError

from actors.predecessor import await_predecessor
from api.cli.own_node import OwnNode
from api.cli.preflight import NodeLock, PreflightError
from services.config import ConfigurationError, Settings, load
from services.leadership.raft.errors import RaftError
from services.leadership.replicated_store.backup import BackupError, read_backup
from services.model.plurals import many
from services.node.disaster_recovery import back_up, recover_raft, restore
from services.store.errors import StoreError

__all__ = ["run"]

_DESCRIPTIONS = {
    "backup": "Write the store to a file, while the node runs or not.",
    "restore": "Replace the store by a backup. Stop all nodes first. Under raft, restore on one node only.",
    "raft recover": "Make this stopped raft member a new cluster, after a majority was lost for good.",
}
_HEALTH_SECONDS = 10.0
_ADD_OTHERS = (
    "Start it. Then start each other node with an empty RaftDataDir, and run `orchestray raft add HOST`."
)


def run(words: Sequence[str]) -> int:
    """``words`` begin with the command."""
    name, *rest = words
    parser = argparse.ArgumentParser(prog=f"orchestray {name}", description=_DESCRIPTIONS[name])
    parser.add_argument("--config", action="append", metavar="FILE", help="the node's configuration")
    if name != "raft recover":
        parser.add_argument("file", type=Path, metavar="BACKUP")
        replaced = "an existing file" if name == "backup" else "a store that is not empty"
        parser.add_argument("--replace", action="store_true", help=f"replace {replaced}")
    if name == "backup":
        parser.add_argument(
            "--even-if-stale", action="store_true", help="of a raft member that is not healthy"
        )
    if name == "restore":
        parser.add_argument("--verify", action="store_true", help="only check the backup")
    given = parser.parse_args(rest)
    try:
        print({"backup": _back_up, "restore": _restore, "raft recover": _recover}[name](given))
    except (BackupError, ConfigurationError, PreflightError, RaftError, StoreError) as error:
        print(f"orchestray: {error}", file=sys.stderr)
        return 1
    return 0


def _settings(given: argparse.Namespace) -> Settings:
    return load([Path(file) for file in given.config] if given.config else None).settings


@contextlib.contextmanager
def _stopped(settings: Settings) -> Iterator[None]:
    directory = settings.node_directory()
    if directory.exists() and directory.stat().st_uid != os.geteuid():
        raise PreflightError(f"{directory} belongs to another user: run this as the user of the service")
    with contextlib.ExitStack() as held:
        try:
            held.enter_context(NodeLock(directory))
        except PreflightError as error:
            raise PreflightError(f"nothing was done; stop this node first ({error})") from None
        if pids := await_predecessor(directory):
            raise PreflightError(
                f"nothing was done; stop this node first (processes {', '.join(map(str, pids))})"
            )
        yield


def _why_stale(settings: Settings) -> str:
    """Return why this raft member may lack changes, or "". An election is waited for."""
    deadline = time.monotonic() + _HEALTH_SECONDS
    while True:
        try:
            OwnNode(settings).get("api/raft-health", _HEALTH_SECONDS)
        except HTTPError as error:
            if time.monotonic() > deadline:
                return f"is not healthy ({settings.own_url}/api/raft-health returns {error.code})"
        except (OSError, ValueError, HTTPException) as error:
            return f"does not answer at {settings.own_url} ({getattr(error, 'reason', error)})"
        else:
            return ""
        time.sleep(0.2)


def _back_up(given: argparse.Namespace) -> str:
    if given.file.exists() and not (given.replace and given.file.is_file()):
        raise BackupError(f"{given.file} exists: name another file, or add --replace")
    settings = _settings(given)
    if settings.RaftEnabled and not given.even_if_stale and (why := _why_stale(settings)):
        raise BackupError(
            f"this raft member {why}, so its state may be outdated: back up a healthy one, or add "
            "--even-if-stale"
        )
    backup, checksum = asyncio.run(back_up(settings, given.file))
    return f"wrote {given.file}: {many(backup.servers, 'server')}, sha256 of the state {checksum}"


def _restore(given: argparse.Namespace) -> str:
    backup = read_backup(given.file)
    what = f"the state of {backup.made_at}, with {many(backup.servers, 'server')}"
    if given.verify:
        return f"{given.file} is intact: {what}"
    settings = _settings(given)
    with _stopped(settings):
        asyncio.run(restore(settings, backup, replaces=given.replace))
    next_step = (
        f"This node is a new raft cluster. {_ADD_OTHERS}" if settings.RaftEnabled else "Start the nodes."
    )
    return f"restored {what}\nMake sure that any master replaced since then is read-only.\n{next_step}"


def _recover(given: argparse.Namespace) -> str:
    settings = _settings(given)
    if not settings.RaftEnabled:
        raise ConfigurationError(["RaftEnabled: is false, so there is nothing to recover"])
    with _stopped(settings):
        survivor = asyncio.run(recover_raft(settings))
    lines = [f"This node is a new raft cluster, with its log up to entry {survivor.last_index}."]
    if survivor.others:
        lines.append(f"It refuses {', '.join(survivor.others)}, and lacks any change that only they had.")
    return "\n".join([*lines, _ADD_OTHERS])
