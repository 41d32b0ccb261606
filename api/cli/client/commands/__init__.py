"""The commands of ``orchestray -c``, including those of orchestrator and its client, grouped by subject.

``help``, ``which-api`` and ``api`` have no fixed API path, and are implemented in ``api.cli.client.main``.
"""

from __future__ import annotations

from collections.abc import Mapping

from api.cli.client.command import Command
from api.cli.client.commands.composed import COMPOSED
from api.cli.client.commands.raft import RAFT
from api.cli.client.commands.recovery import RECOVERY
from api.cli.client.commands.registrations import REGISTRATIONS
from api.cli.client.commands.replication import REPLICATION
from api.cli.client.commands.topology import TOPOLOGY

__all__ = ["COMMANDS"]

COMMANDS: Mapping[str, Command] = {
    name: command
    for command in (*TOPOLOGY, *RECOVERY, *REGISTRATIONS, *REPLICATION, *RAFT, *COMPOSED)
    for name in command.names
}
