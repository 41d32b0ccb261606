"""Looks for commits that do not end, on a master that seems to write nothing.

A poll shows that a master writes: its binary log grows. Only while it stands still, or while a poll gets no
answer, the sessions of its clients are read too. A master that is merely idle has none that commit, and is
looked at less and less often.
"""

from __future__ import annotations

import contextlib
import time

from services.model.backoff import Backoff
from services.model.commit_wait import WAITING_STATES, CommitWait, CommitWatch, Waiting
from services.model.instance import Instance
from services.mysql.connection import Connection
from services.mysql.dialect import Dialect
from services.mysql.errors import MySQLError

__all__ = ["CommitLook", "takes_writes"]

_PAUSE_SECONDS = (4.0, 60.0)


class CommitLook:
    """Belongs to one watcher. Times are of the monotonic clock."""

    def __init__(self) -> None:
        self.found: CommitWait | None = None
        """By the last look, as long as nothing was written since."""
        self.looked_at = 0.0
        """When it was answered last."""
        self._watch = CommitWatch()
        self._place: object = None
        self._not_before = 0.0
        self._backoff = Backoff(*_PAUSE_SECONDS)

    def is_stuck_for(self, seconds: float) -> bool:
        return self.found is not None and self.found.seconds >= seconds

    async def after_poll(
        self, connection: Connection, dialect: Dialect, polled: Instance, *, timeout: float
    ) -> None:
        """Look if that is due: the server takes writes, and wrote nothing since the last poll."""
        now = time.monotonic()
        if polled.self_coordinates != self._place or not takes_writes(polled):
            self._place, self.found = polled.self_coordinates, None
            self._not_before = now
            self._backoff.reset()
        elif now >= self._not_before:
            await self.look(connection, dialect, timeout=timeout)
            if self.found is None:
                self._not_before = now + self._backoff.next()

    async def look(self, connection: Connection, dialect: Dialect, *, timeout: float) -> None:
        """Without an answer ``found`` stays. What fails here fails in the next poll too, or is minor."""
        sql = f"SELECT {dialect.executed} AS executed; {dialect.sessions_in(WAITING_STATES)}"
        with contextlib.suppress(MySQLError):
            executed, sessions = await connection.query(sql, timeout=timeout)
            now = self.looked_at = time.monotonic()
            waiting = {
                int(row["Id"]): Waiting(cause, int(row["Time"] or 0))
                for row in sessions
                if (cause := WAITING_STATES.get(str(row["State"]).lower())) is not None
            }
            self.found = self._watch.seen(waiting, str(executed[0]["executed"] or ""), now)


def takes_writes(instance: Instance) -> bool:
    """It is the master of others, and open."""
    return (bool(instance.replicas) or instance.semi_sync_master_enabled) and not instance.read_only
