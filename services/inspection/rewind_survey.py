"""Tells ``orchestray check`` what would make a rewind of a cluster's servers fall back to a copy."""

from __future__ import annotations

from collections.abc import Sequence

from services.config import Settings
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.mysql.binlogs.rewind_facts import read_rewind_facts
from services.mysql.connection import Connection
from services.mysql.errors import MySQLError
from services.planning.rejoin.rewind import polled_obstacles
from services.planning.rejoin.rewind_checks import lasting_obstacles, refused_changes
from services.policies.features import rewind_features
from services.policies.polling import login

_CONNECT_SECONDS = 5.0


async def rewind_notes(servers: Sequence[Instance], settings: Settings) -> list[str]:
    found: dict[str, list[InstanceKey]] = {}
    for server in servers if rewind_features(settings) and len(servers) > 1 else ():
        if not server.is_last_check_valid or server.in_group or not server.log_bin_enabled:
            continue
        for outcome in dict.fromkeys(await _predict_refusals(server, settings)):
            found.setdefault(outcome, []).append(server.key)
    return [f"Rewinds of {name_list(keys)} {outcome}" for outcome, keys in found.items()]


async def _predict_refusals(server: Instance, settings: Settings) -> list[str]:
    refusals = [f"will be refused: {why}" for why in polled_obstacles(server)]
    if server.binlog_format == "MIXED":
        refusals.append("will be refused: binlog_format is MIXED, which logs most writes as statements")
    try:
        async with await Connection.open(server.key, login(settings), timeout=_CONNECT_SECONDS) as link:
            facts = await read_rewind_facts(link, None)
    except MySQLError as error:
        return [*refusals, f"may be refused, because the tables could not be checked: {error.reason}"]
    return [
        *refusals,
        *(f"will be refused: {why}" for why in lasting_obstacles(facts)),
        *(f"will be refused if an errant transaction {change}" for change in refused_changes(facts)),
    ]
