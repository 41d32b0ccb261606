"""Tells an IO thread that receives nothing from one that is receiving a large event.

Both say that they run, and the position of neither moves. But a large event follows the first events of its
transaction, which cannot be applied yet, and the replica's ``Bytes_received`` grows with each of its parts.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress

from services.changes.steps.relay_logs import channel_of
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.errors import StatementError
from services.mysql.protocol.column_values import named_values
from services.mysql.session import FencedSession

OBSERVE_SECONDS = 1.0
_COUNTERS = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Bytes_received', 'Questions', 'Connections')"
_STATEMENT_BYTES, _LOGIN_BYTES = 400, 3000
"""The counter includes what clients send, for which these allowances are made."""
_MAX_ALLOWANCE = 40_000
"""A larger one could hide an event that arrives over a slow network."""
_QUEUEING = (
    "SELECT CHANNEL_NAME AS name, QUEUEING_TRANSACTION AS queueing "
    "FROM performance_schema.replication_connection_status"
)
_AWAITS_EVENT = re.compile(r"Waiting for \w+ to send event")


async def is_silent(replica: FencedSession) -> bool:
    """Watch a running IO thread for `OBSERVE_SECONDS`, and return whether it has surely received nothing."""
    first, before = await _reading_channel(replica), await _read_counters(replica)
    if first is None:
        return False
    await asyncio.sleep(OBSERVE_SECONDS)
    grown = {name: value - before[name] for name, value in (await _read_counters(replica)).items()}
    last = await _reading_channel(replica)
    if last is None or last.received != first.received:
        return False
    allowance = _STATEMENT_BYTES * grown["questions"] + _LOGIN_BYTES * grown["connections"]
    if not last.is_applier_behind or grown["bytes_received"] <= min(allowance, _MAX_ALLOWANCE):
        return True
    return await _is_between_transactions(replica, last)


async def _is_between_transactions(replica: FencedSession, channel: ReplicaStatus) -> bool:
    """Return False if that is unknown. Only MySQL's Performance Schema shows it, from 8.0 on."""
    with suppress(StatementError):
        rows = [] if replica.dialect.mariadb else await replica.read(_QUEUEING)
        return any(row["name"] == channel.name and not row["queueing"] for row in rows)
    return False


async def _reading_channel(replica: FencedSession) -> ReplicaStatus | None:
    """Return None unless the thread reads from the network. A restart does not help a slow or full disk."""
    channel = await channel_of(replica)
    return channel if channel is not None and _AWAITS_EVENT.match(channel.receiver_activity) else None


async def _read_counters(replica: FencedSession) -> dict[str, int]:
    return {name: int(value) for name, value in named_values(await replica.read(_COUNTERS)).items()}
