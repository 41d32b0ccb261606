"""Tells an IO thread that receives nothing from one that is receiving a large event.

Both say that they run, and the position of neither moves. But the replica's ``Bytes_received`` grows with
each part of an event. It also counts the statements of clients, for which an allowance is made.
"""

from __future__ import annotations

import asyncio
import re

from services.changes.steps.relay_logs import channel_of, read_position
from services.mysql.column_values import named_values
from services.mysql.session import FencedSession

__all__ = ["OBSERVE_SECONDS", "is_silent"]

OBSERVE_SECONDS = 1.0
_COUNTERS = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Bytes_received', 'Questions', 'Connections')"
_STATEMENT_BYTES, _LOGIN_BYTES = 400, 3000
_AWAITS_EVENT = re.compile(r"Waiting for \w+ to send event")
_SENDING = re.compile("Sending|Writing")
"""The states of a dump thread that has more to send than its socket can take."""
_BUSY_STATEMENTS = 50
"""From this many statements on, their allowance can hide an event that arrives over a slow network."""


async def is_silent(replica: FencedSession, master: FencedSession) -> bool:
    """Watch a running IO thread for `OBSERVE_SECONDS`, and return whether it has received nothing."""
    position, before = await _awaited_position(replica), await _read_counters(replica)
    if position is None:
        return False
    await asyncio.sleep(OBSERVE_SECONDS)
    grown = {name: value - before[name] for name, value in (await _read_counters(replica)).items()}
    allowance = _STATEMENT_BYTES * grown["questions"] + _LOGIN_BYTES * grown["connections"]
    if grown["bytes_received"] > allowance or await _awaited_position(replica) != position:
        return False
    return grown["questions"] < _BUSY_STATEMENTS or not any(
        str(row["Command"]).startswith("Binlog Dump") and _SENDING.match(str(row["State"]))
        for row in await master.read("SHOW PROCESSLIST")
    )


async def _awaited_position(replica: FencedSession) -> str | None:
    """Return None unless the thread reads from the network. A restart does not help a slow or full disk."""
    channel = await channel_of(replica)
    is_reading = channel is not None and _AWAITS_EVENT.match(str(channel["Replica_IO_State"]))
    return read_position(channel) if channel is not None and is_reading else None


async def _read_counters(replica: FencedSession) -> dict[str, int]:
    return {name: int(value) for name, value in named_values(await replica.read(_COUNTERS)).items()}
