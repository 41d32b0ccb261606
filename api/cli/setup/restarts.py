"""Restarts servers through ``--via``: directly while no node manages them, or else in a rolling restart."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from api.cli.client.options import parse
from api.cli.rolling_restart.cluster import ClusterApi, Server
from api.cli.rolling_restart.command import RestartCommand
from api.cli.rolling_restart.job import RollingRestart
from api.cli.setup.administrator import Administrator
from api.cli.setup.waits import wait_until
from services.model.keys import InstanceKey
from services.mysql.errors import MySQLError
from services.planning.setup.model import SetupError
from services.planning.setup.refusals import WAIT_SECONDS

_TIMEOUT_SECONDS = 1800.0


class _Commands(RestartCommand):
    def __init__(self, commands: Mapping[str, str]) -> None:
        self._commands = commands

    def check(self, servers: Sequence[Server]) -> None:
        """Each server has a command of its own."""

    def text_for(self, server: Server) -> str:
        return self._commands[server.name]


def restart_directly(key: InstanceKey, command: str, admin: Administrator) -> None:
    """Return once the server answers again. Raises SetupError."""

    def answers() -> bool:
        try:
            return bool(admin.read(key, "SELECT 1"))
        except MySQLError:
            return False

    try:
        subprocess.run(
            ["/bin/sh", "-c", command], stdin=subprocess.DEVNULL, timeout=_TIMEOUT_SECONDS, check=True
        )
    except subprocess.SubprocessError as error:
        raise SetupError(f"{key} was not restarted ({error}): see its error log") from None
    wait_until(answers, f"{key} to start", WAIT_SECONDS)


def restart_in_turn(
    config: Path, master: InstanceKey, commands: Mapping[InstanceKey, str], note: Callable[[str], None]
) -> None:
    """Restart these servers. If the master is one of them, it is the master again afterwards."""
    by_name = {str(key): command for key, command in commands.items()}
    options = parse(
        ["--config", str(config)], {name: value for name, value in os.environ.items() if name == "USER"}
    )
    job = RollingRestart(
        ClusterApi(options, str(master), "", only=by_name),
        _Commands(by_name),
        timeout=_TIMEOUT_SECONDS,
        switches_back=master in commands,
        empties_tables=False,
    )
    job.prepare()
    job.run()
    for name in by_name:
        note(f"{name}: restarted")
