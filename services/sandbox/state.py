"""Stores the state of ``orchestray sandbox`` between commands.

Each user has at most one sandbox. Its files are readable only by that user:

    sandbox.json            the servers' location, names and accounts
    orchestray.conf.json    an orchestray configuration for monitoring the sandbox
    app.cnf                 MySQL client options for the application account

Each server's folder has a file that identifies its process (see ``Process.write``).
"""

from __future__ import annotations

import json
import shutil
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from services.config import kinds
from services.host.files import replace_file
from services.host.ports import LOOPBACK
from services.host.processes import Process
from services.model.keys import InstanceKey
from services.sandbox.accounts import SCHEMA, Account, Accounts
from services.sandbox.errors import SandboxStateError
from services.sandbox.flavours import FLAVOURS, MARIADB
from services.sandbox.kinds import DEFAULT_KIND
from services.sandbox.server import OPTIONS_FILE, PROCESS_FILE

CLIENT_FILE = "app.cnf"
CONFIGURATION_FILE = "orchestray.conf.json"
_STATE_FILE = "sandbox.json"
_FORMAT = 1
_COPYING_SECONDS = 5.0


@dataclass(frozen=True, slots=True)
class Sandbox:
    """The saved state of a sandbox. ``servers`` is in the order of creation, with the initial master first.

    ``servers`` is empty during startup and after an interrupted start.
    """

    folder: Path
    semi_sync: bool
    accounts: Accounts
    servers: tuple[tuple[str, InstanceKey], ...] = ()
    kind: str = DEFAULT_KIND
    self_healing: bool = False
    version: str = ""

    def process(self, name: str) -> Process | None:
        """Return the most recently started process of the named server, or None if it is not running."""
        process = Process.read(self.folder / name / PROCESS_FILE)
        return process if process is not None and process.is_alive else None

    def processes(self) -> list[Process]:
        """Return all running server processes, including those that an interrupted start did not record.
        Unrecorded containers are not included; ``kill_containers`` finds them by label."""
        running = []
        for file in sorted(self.folder.glob(f"*/{OPTIONS_FILE}")):
            process = self.process(file.parent.name)
            if process is None and self.kind != "docker":
                process = Process.find_by_argument(f"--defaults-file={file}")
            running += [process] if process is not None else []
        return running


def state_directory() -> Path:
    """Return the directory for the sandbox's state files, following the XDG base directory specification."""
    return kinds.state_directory() / "sandbox"


def settings_for(account: Account, seed: InstanceKey, account_query: str) -> dict[str, Any]:
    """Return the settings that orchestray needs to monitor a sandbox and fail over its master."""
    return {
        "MySQLTopologyUser": account.user,
        "MySQLTopologyPassword": account.password,
        "DiscoverySeeds": [str(seed)],
        "HostnameResolveMethod": "none",
        "MySQLHostnameResolveMethod": "@@report_host",
        "RecoverMasterClusterFilters": ["*"],
        **({"ReplicationCredentialsQuery": account_query} if account_query else {}),
    }


def healing_settings(kind: str) -> dict[str, Any]:
    """Return the extra settings for ``--self-healing``. MariaDB has no CLONE, so it is not rebuilt."""
    return {
        "DurabilityPolicy": "lossless",
        "OnLastReplicaLost": "continue",
        "RejoinPolicy": "auto" if kind == MARIADB.name else "rebuild",
        "RejoinByRewind": True,
        "RecoveryPeriodBlockSeconds": 1,
        "ReplicationCredentialsQuery": MARIADB.account_query,
    }


def save(state: Sandbox, directory: Path) -> None:
    """Write the state file and, once the servers have started, the files for orchestray and MySQL clients."""
    content = {
        "format": _FORMAT,
        "folder": str(state.folder),
        "kind": state.kind,
        "self_healing": state.self_healing,
        "version": state.version,
        "semi_sync": state.semi_sync,
        "accounts": asdict(state.accounts),
        "servers": [{"name": name, "host": key.hostname, "port": key.port} for name, key in state.servers],
    }
    replace_file(directory / _STATE_FILE, _json(content))
    if state.servers:
        query = FLAVOURS[state.kind].account_query if state.kind in FLAVOURS else ""
        settings = settings_for(state.accounts.orchestray, state.servers[0][1], query)
        settings |= healing_settings(state.kind) if state.self_healing else {}
        replace_file(directory / CONFIGURATION_FILE, _json(settings))
        write_client_options(state.accounts.application, directory)


def write_client_options(account: Account, directory: Path) -> Path:
    """Write a MySQL client option file and return its path, so that no password has to be printed."""
    file = directory / CLIENT_FILE
    client = f"[client]\nuser={account.user}\npassword={account.password}\nhost={LOOPBACK}\n"
    replace_file(file, f"{client}[mysql]\ndatabase={SCHEMA}\n".encode())
    return file


def load(directory: Path) -> Sandbox | None:
    """Load the saved sandbox, if any. Raises SandboxStateError if the file is invalid or incompatible."""
    file = directory / _STATE_FILE
    try:
        content = json.loads(file.read_text())
        if content["format"] != _FORMAT:
            raise SandboxStateError(f"{file} was written by another version of orchestray; remove it")
        accounts = {name: Account(**account) for name, account in content["accounts"].items()}
        servers = tuple((s["name"], InstanceKey(s["host"], int(s["port"]))) for s in content["servers"])
        kind = content.get("kind", DEFAULT_KIND)
        semi_sync = bool(content["semi_sync"])
        return Sandbox(
            Path(content["folder"]),
            semi_sync,
            Accounts(**accounts),
            servers,
            kind,
            bool(content.get("self_healing")),
            str(content.get("version", "")),
        )
    except FileNotFoundError:
        return None
    except (ValueError, KeyError, TypeError) as error:
        raise SandboxStateError(f"{file} cannot be read ({type(error).__name__}); remove it") from error


def forget(state: Sandbox, directory: Path) -> None:
    """Remove the servers' data and the state files. All servers must be stopped first."""
    deadline = time.monotonic() + _COPYING_SECONDS
    while state.folder.exists() and time.monotonic() < deadline:
        shutil.rmtree(state.folder, ignore_errors=True)  # an interrupted start may still be copying data
    for file in (_STATE_FILE, CONFIGURATION_FILE, CLIENT_FILE):
        (directory / file).unlink(missing_ok=True)


def _json(content: object) -> bytes:
    return json.dumps(content, indent=2).encode() + b"\n"
