"""Checks for stuck commits on a master that appears to have stopped writing.

The process list is sampled only while a master commits nothing, or a poll is overdue. A master that is merely
idle has no committing sessions, and is sampled at increasing intervals.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterable
from dataclasses import replace

from services.model.backoff import Backoff
from services.model.commit_wait import (
    WAITING_STATES,
    CommitWait,
    StuckCommitDetector,
    WaitCause,
    WaitingSession,
    is_waiting_for_ack,
)
from services.model.coordinates import BinlogCoordinates
from services.model.instance import Instance
from services.mysql.clients.lock_holders import find_lock_holder
from services.mysql.clients.processes import (
    PROCESS_LIST,
    Process,
    parse_processes,
)
from services.mysql.connection import Connection, Row
from services.mysql.dialect import Dialect
from services.mysql.errors import UNCONVERTIBLE_TEXT, MySQLError, StatementError
from services.mysql.polling.poll import PolledServer
from services.mysql.protocol.column_values import flag, named_values
from services.mysql.watching.heartbeat import AcknowledgementWatch

_PAUSE_SECONDS = (4.0, 60.0)
_FIRST_PAUSE_SECONDS, _SAMPLE_SECONDS, _LOCKED_SECONDS = 0.001, 0.1, 2.5
_COUNTERS = (
    "SHOW GLOBAL STATUS WHERE Variable_name IN "
    "('Rpl_semi_sync_master_wait_sessions', 'Rpl_semi_sync_master_yes_tx')"
)
_UNACKNOWLEDGED = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master_no_tx'"
_DISK_FULL_STATE = "waiting for someone to free space"


class CommitSampler:
    """Samples the process list for one watcher. All timestamps are from the monotonic clock."""

    def __init__(self) -> None:
        self.found: CommitWait | None = None
        """The wait that the last sample detected. It is cleared when the server writes again."""
        self.looked_at = 0.0  # time of the last successful sample
        self.was_writable = False  # in that sample
        self.is_disk_full = False
        """Whether a thread of a replica has waited for disk space since its last successful poll."""
        self._has_queue = False  # whether other commits were queued behind one that waited for a replica
        self._watch = StuckCommitDetector()
        self._acknowledgements = AcknowledgementWatch()
        self._last_position: BinlogCoordinates | None = None
        self._last_executed = ""
        self._not_before = 0.0
        self._backoff = Backoff(*_PAUSE_SECONDS)

    def is_stuck_for(self, seconds: float) -> bool:
        return self.found is not None and self.found.seconds >= seconds

    def is_due(
        self, position: BinlogCoordinates | None, now: float, executed: str = "", *, is_stalled: bool = False
    ) -> bool:
        """Note a poll, and return whether a sample must follow. Only a writable master has a ``position``.

        MySQL keeps logging new commits while earlier ones wait, so its ``executed`` GTIDs decide, if any.
        Neither shows the end of a wait while the acknowledgements have stalled.
        """
        has_moved = position is None or position != self._last_position
        has_committed = executed != self._last_executed if executed and position is not None else has_moved
        self._last_position, self._last_executed = position, executed
        if has_moved or has_committed:
            self._not_before = now
            self._backoff.reset()
        has_committed = has_committed and not is_stalled
        if has_committed:
            self.found = None
        return not has_committed and now >= self._not_before

    async def after_poll(
        self, server: PolledServer, polled: Instance, *, timeout: float, may_sample: bool
    ) -> None:
        """Forget a wait if the master has committed since the previous poll. Otherwise take a due sample."""
        now, self.is_disk_full = time.monotonic(), False
        executed = polled.executed_gtid_set if polled.gtid_mode == "ON" else ""
        position = polled.self_coordinates if is_writable_master(polled) else None
        is_stalled = (
            position is not None
            and polled.semi_sync_master_status
            and not self._acknowledgements.has_progress(*server.commit_counters)
        )
        if self.is_due(position, now, executed, is_stalled=is_stalled) and may_sample:
            await self.take_sample(server.connection, server.dialect, timeout=timeout)
            if self.found is None:
                self._not_before = now + self._backoff.next()

    async def is_log_locked(self, connection: Connection, dialect: Dialect, *, timeout: float) -> bool:
        """Return whether a MariaDB poll would hang: the commits behind a waiting one lock the binary log.

        The session of such a poll would survive a disconnect and a KILL. Raises LostError.
        """
        began, first, pauses = time.monotonic(), None, Backoff(_FIRST_PAUSE_SECONDS, _SAMPLE_SECONDS)
        with contextlib.suppress(StatementError):
            while (waited := time.monotonic() - began) < _LOCKED_SECONDS:
                counters = named_values((await connection.query(_COUNTERS, timeout=timeout))[0])
                acknowledged = counters.get("rpl_semi_sync_master_yes_tx")
                first = first or acknowledged
                if not int(counters.get("rpl_semi_sync_master_wait_sessions", 0)) or acknowledged != first:
                    return False
                if waited > _SAMPLE_SECONDS:  # a busy master always has a commit that waits
                    await self.take_sample(connection, dialect, timeout=timeout)
                    if not self._has_queue or is_waiting_for_ack(self.found):
                        return self._has_queue
                await asyncio.sleep(pauses.next())
        return False

    async def check_disk(self, connection: Connection, dialect: Dialect, *, timeout: float) -> None:
        with contextlib.suppress(MySQLError):
            (sessions,) = await _read_sessions(connection, dialect, [_DISK_FULL_STATE], timeout=timeout)
            self.is_disk_full = any(map(_waits_for_space, parse_processes(sessions)))

    async def take_sample(self, connection: Connection, dialect: Dialect, *, timeout: float) -> None:
        """Sample the process list. Errors leave ``found`` unchanged: they are minor or fail the next poll."""
        sql = f"SELECT {dialect.executed} AS executed, {dialect.is_read_only} AS read_only"
        first = (
            (_UNACKNOWLEDGED, sql) if dialect.mariadb else (sql,)
        )  # the state must cover the counted commits
        with contextlib.suppress(MySQLError):
            *counter, (state,), rows = await _read_sessions(
                connection, dialect, WAITING_STATES, *first, timeout=timeout
            )
            now = self.looked_at = time.monotonic()
            executed, self.was_writable = str(state["executed"] or ""), not flag(state["read_only"])
            sessions = parse_processes(rows)
            waiting = {
                one.id: WaitingSession(cause, one.seconds) for one in sessions if (cause := one.commit_wait)
            }
            causes = {wait.cause for wait in waiting.values()}
            self._has_queue = causes >= {WaitCause.ACKNOWLEDGEMENT, WaitCause.SERVER}
            self.found = self._watch.seen(waiting, executed, now)
            if self.found is not None and dialect.mariadb:
                unacknowledged = sum(int(row["Value"]) for row in counter[0])
                self.found = replace(self.found, executed=executed, unacknowledged=unacknowledged)
            if self.found is None or not self.found.seconds:
                return
            if any(map(_waits_for_space, sessions)):
                self.found = replace(self.found, is_disk_full=True)
            elif self.found.cause is WaitCause.READ_LOCK:
                self.found = replace(self.found, holder=await find_lock_holder(connection, timeout=timeout))


def _waits_for_space(session: Process) -> bool:
    return session.state.lower() == _DISK_FULL_STATE


async def _read_sessions(
    connection: Connection, dialect: Dialect, states: Iterable[str], *first: str, timeout: float
) -> list[list[Row]]:
    """Return the rows of the ``first`` statements, and then at least the sessions in these states."""
    try:
        return await connection.query("; ".join((*first, dialect.sessions_query(states))), timeout=timeout)
    except StatementError as error:
        if error.errno != UNCONVERTIBLE_TEXT:
            raise
        return await connection.query("; ".join((*first, PROCESS_LIST)), timeout=timeout)


def is_writable_master(instance: Instance) -> bool:
    """Return whether the server is writable and has replicas or source-side semi-sync enabled."""
    if instance.group_state not in ("", "OFFLINE"):
        return False  # the idle applier of a replication group shows as waiting in COMMIT
    return (bool(instance.replicas) or instance.semi_sync_master_enabled) and not instance.read_only
