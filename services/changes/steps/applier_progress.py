"""Detects whether an applier is making progress, from its positions and the state of its threads.

Positions do not advance during a long transaction or ALTER. Global counters cannot distinguish this from an
idle or blocked applier, because other sessions, including orchestray's polls, also increment them. The
process list can, on both flavours and without performance_schema. Only row lock waits are read from InnoDB.
"""

from __future__ import annotations

import time

from services.mysql.clients.open_transactions import read_open_transactions
from services.mysql.clients.processes import (
    PROCESS_LIST,
    Process,
    parse_processes,
)
from services.mysql.connection import Row
from services.mysql.session import FencedSession

_ENGINE_WORK = (
    "SHOW GLOBAL STATUS WHERE Variable_name IN ('Innodb_buffer_pool_read_requests', 'Innodb_data_read', "
    "'Innodb_data_written', 'Key_write_requests', 'Handler_update', 'Handler_delete')"
)
_CHECK_INTERVAL_SECONDS = 0.2
"""InnoDB refreshes innodb_trx only if the table has not been read for 0.1 s."""
_GRACE_FACTOR = 6.0
"""Multiplies the timeout when a busy thread is weak evidence of progress: the storage engines are idle (the
disk may be hung), or the thread may belong to another channel."""


class Progress:
    """Tracks the progress of one applier. ``patience`` is the stall timeout in seconds."""

    def __init__(self, session: FencedSession, patience: float) -> None:
        self._session = session
        self._patience = patience
        self._positions = ""
        self._counters: list[Row] = []
        self._busy_at = self._certain_at = self._checked_at = time.monotonic()
        self._blocked_at: float | None = None

    @property
    def blocked_seconds(self) -> float:
        """Return how long the applier has been seen waiting for a lock at its current position."""
        return 0.0 if self._blocked_at is None else time.monotonic() - self._blocked_at

    async def has_ended(self, positions: str) -> bool:
        """Return whether the positions and threads have stalled past the timeout. May raise MySQLError."""
        now = time.monotonic()
        if positions != self._positions:
            self._positions, self._blocked_at = positions, None
            self._busy_at = self._certain_at = self._checked_at = now
        if now - self._checked_at < _CHECK_INTERVAL_SECONDS:
            return False
        transactions, (threads, counters) = await read_open_transactions(
            self._session.read_all, PROCESS_LIST, _ENGINE_WORK
        )
        waiting = {transaction.session for transaction in transactions if transaction.waits_for_lock}
        appliers = list(filter(_may_apply, parse_processes(threads)))
        is_blocked = any(applier.id in waiting or applier.waits_for_lock for applier in appliers)
        self._blocked_at = (self._blocked_at or now) if is_blocked else None
        if {applier.id for applier in appliers if applier.is_applying} - waiting:
            self._busy_at = now
            if counters != self._counters and not self._session.several_sources:
                self._certain_at = now
        self._counters, self._checked_at = counters, time.monotonic()
        return now - self._busy_at > self._patience or now - self._certain_at > self._patience * _GRACE_FACTOR


def _may_apply(thread: Process) -> bool:
    is_internal = thread.is_system or not thread.host
    return is_internal and not (thread.command == "Daemon" or thread.is_idle or thread.is_mariadb_receiver)
