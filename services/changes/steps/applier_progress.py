"""Whether an applier makes progress: by its positions, and within a long transaction by its threads.

No position moves during a long transaction or ALTER. Global counters cannot tell that from an idle or blocked
applier, because other sessions move them too, our own polls included. The process list can, on both flavours
and without performance_schema; only waits for row locks have to be looked up in InnoDB.
"""

from __future__ import annotations

import re
import time

from services.mysql.connection import Row
from services.mysql.session import ActingSession

__all__ = ["Progress"]

_NOT_APPLYING = re.compile(
    r"$|waiting|\w+ has read all|user lock"  # idle, delayed or blocked
    r"|(re)?connecting|checking \w+ version|registering|requesting|queueing",  # an IO thread
    re.IGNORECASE,
)
_LOCK_WAITS = (
    "SELECT trx_mysql_thread_id AS id FROM information_schema.innodb_trx WHERE trx_state = 'LOCK WAIT'"
)
_ENGINE_WORK = (
    "SHOW GLOBAL STATUS WHERE Variable_name IN ('Innodb_buffer_pool_read_requests', 'Innodb_data_read', "
    "'Innodb_data_written', 'Key_write_requests', 'Handler_update', 'Handler_delete')"
)
_LOOK_SECONDS = 0.2
"""InnoDB refreshes its list of transactions only after 0.1 s without a reader."""
_DOUBTFUL = 6.0
"""A busy thread counts for this many times the patience if the storage engines do no work (the disk may
hang), or if it may belong to another channel."""


class Progress:
    """Of one applier, from now on. ``patience`` in seconds."""

    def __init__(self, session: ActingSession, patience: float) -> None:
        self._session = session
        self._patience = patience
        self._positions = ""
        self._counters: list[Row] = []
        self._busy_at = self._certain_at = self._looked_at = time.monotonic()

    async def has_ended(self, positions: str) -> bool:
        """For the patience, ``positions`` have not moved and no thread has worked. Raises as reading does."""
        now = time.monotonic()
        if positions != self._positions:
            self._positions = positions
            self._busy_at = self._certain_at = self._looked_at = now
        if now - self._looked_at < _LOOK_SECONDS:
            return False
        threads, waits, counters = await self._session.read_all("SHOW PROCESSLIST", _LOCK_WAITS, _ENGINE_WORK)
        if {int(row["Id"]) for row in threads if _applies(row)} - {int(row["id"]) for row in waits}:
            self._busy_at = now
            if counters != self._counters and not self._session.several_sources:
                self._certain_at = now
        self._counters, self._looked_at = counters, time.monotonic()
        return now - self._busy_at > self._patience or now - self._certain_at > self._patience * _DOUBTFUL


def _applies(thread: Row) -> bool:
    is_internal = thread["User"] == "system user" or not thread["Host"]
    may_apply = thread["Command"] not in ("Daemon", "Sleep", "Slave_IO")
    return is_internal and may_apply and not _NOT_APPLYING.match(str(thread["State"] or ""))
