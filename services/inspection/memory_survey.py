"""Lists a master's MEMORY tables for ``orchestray check`` and for the plan of a rolling restart."""

from __future__ import annotations

from dataclasses import replace

from services.config import Settings
from services.inspection.setup_survey import read_setup
from services.model.instance import Instance
from services.model.request_errors import UnavailableError
from services.mysql.binlogs.memory_tables import read_memory_tables
from services.mysql.errors import MySQLError
from services.planning.operations.memory_tables import restart_effect
from services.planning.setup.model import ServerSetup
from services.policies.polling import login


async def memory_notes(master: Instance | None, settings: Settings) -> list[str]:
    if master is None or not master.is_last_check_valid or master.in_group:
        return []
    try:
        found = await read_memory_tables(master.key, login(settings))
    except MySQLError as error:
        return [f"MEMORY tables cannot be ruled out, because the tables cannot be listed: {error}"]
    effect = restart_effect(found, is_mariadb=master.is_mariadb)
    fix = "convert to InnoDB, or rolling-restart needs --empty-memory-tables"
    return [f"{effect[0].upper()}{effect[1:]}: {fix}"] if effect else []


async def read_restart_setup(master: Instance, settings: Settings) -> ServerSetup | None:
    """Return None if the server is unreachable. Raises UnavailableError, rather than miss such a table."""
    if not master.is_last_check_valid:
        return None
    try:
        found = await read_memory_tables(master.key, login(settings))
    except MySQLError as error:
        raise UnavailableError(f"the MEMORY tables cannot be listed: {error}") from None
    return replace(await read_setup(master, settings) or ServerSetup(master, {}), memory_tables=found)
