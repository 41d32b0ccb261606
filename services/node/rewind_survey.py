"""Tells ``orchestray check`` what would make every rewind of a cluster's servers fall back to a copy."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from services.config import Settings
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.mysql.connection import Connection
from services.mysql.errors import MySQLError
from services.mysql.rewind_facts import read_rewind_facts
from services.node.feature_grants import rewind_features
from services.planning.rejoin.rewind_checks import lasting_obstacles
from services.policies.polling import login

__all__ = ["rewind_notes"]

_CONNECT_SECONDS = 5.0


async def rewind_notes(servers: Sequence[Instance], settings: Settings) -> list[str]:
    found: dict[str, list[InstanceKey]] = {}
    for server in servers if rewind_features(settings) and len(servers) > 1 else ():
        if not server.is_last_check_valid or server.in_group or not server.log_bin_enabled:
            continue
        with suppress(MySQLError):  # other notes name a server that cannot be read
            async with await Connection.open(server.key, login(settings), timeout=_CONNECT_SECONDS) as link:
                facts = await read_rewind_facts(link, ())
            for why in (*lasting_obstacles(facts), *_likely_obstacles(server)):
                found.setdefault(why, []).append(server.key)
    return [f"Rewinds of {name_list(keys)} will be refused: {why}" for why, keys in found.items()]


def _likely_obstacles(server: Instance) -> Iterator[str]:
    if server.binlog_format == "MIXED":
        yield "binlog_format is MIXED, which logs most writes as statements"
    if server.event_scheduler and server.scheduled_events:
        yield "it has scheduled events, and needs event_scheduler = OFF in its option file"
