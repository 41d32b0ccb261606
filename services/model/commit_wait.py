"""Detects stuck commits and their cause."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import NamedTuple

from services.model.value import Value


class WaitCause(StrEnum):
    """The reason why a commit waits, in priority order: a wait for a semi-sync ACK blocks other sessions."""

    ACKNOWLEDGEMENT = "acknowledgement"  # from a semi-sync replica
    SERVER = "server"  # a full or unresponsive disk, or a very slow transaction
    READ_LOCK = "read lock"  # FLUSH TABLES WITH READ LOCK, or a backup


WAITING_STATES: Mapping[str, WaitCause] = {
    "waiting for semi-sync ack from replica": WaitCause.ACKNOWLEDGEMENT,
    "waiting for semi-sync ack from slave": WaitCause.ACKNOWLEDGEMENT,
    "waiting for handler commit": WaitCause.SERVER,
    "query end": WaitCause.SERVER,  # MySQL 5.7
    "commit": WaitCause.SERVER,  # MariaDB, like the next two
    "waiting for someone to free space": WaitCause.SERVER,
    "waiting for prior transaction to commit": WaitCause.SERVER,
    "waiting for global read lock": WaitCause.READ_LOCK,
    "waiting for commit lock": WaitCause.READ_LOCK,
    "waiting for backup lock": WaitCause.READ_LOCK,
    "waiting for table backup lock": WaitCause.READ_LOCK,  # Percona Server 8
}
"""The process list states, in lower case, in which a commit can be stuck."""


class LockHolder(Value, frozen=True):
    """The head of a lock's queue. ``session`` is 0 if the server only shows which sessions it may be."""

    session: int
    text: str


class CommitWait(Value, frozen=True):
    """The number of blocked sessions and their longest wait, during which no transaction was committed."""

    cause: WaitCause
    sessions: int
    seconds: int
    is_disk_full: bool = False
    holder: LockHolder | None = None
    executed: str = ""
    """The GTID state of a MariaDB server, whose polls can hang while commits wait."""
    unacknowledged: int = 0
    """Its ``Rpl_semi_sync_master_no_tx`` at that state."""


def is_waiting_for_ack(wait: CommitWait | None) -> bool:
    """Return whether commits have waited for a semi-sync ACK longer than network latency can explain."""
    return wait is not None and wait.cause is WaitCause.ACKNOWLEDGEMENT and wait.seconds >= 1


class WaitingSession(NamedTuple):
    """A waiting session in one sample of the process list."""

    cause: WaitCause
    seconds: int
    """The running time of the session's statement, in whole seconds."""


class StuckCommitDetector:
    """Detects stuck commits by comparing successive samples of a server's process list.

    One sample is not enough, because a busy server always has sessions that are committing.
    """

    def __init__(self) -> None:
        self._since: dict[int, float] = {}
        self._executed = ""

    def seen(self, waiting: Mapping[int, WaitingSession], executed: str, now: float) -> CommitWait | None:
        """Record the sessions in `WAITING_STATES` and the executed GTIDs, and return the current wait."""
        # Without GTIDs, the only sign of a finished commit is that its session has left the waiting states.
        has_ended = not executed and not self._since.keys() <= waiting.keys()
        since = {} if has_ended or executed != self._executed else self._since
        self._executed = executed
        self._since = {  # a session that commits repeatedly may have started a new statement
            session: max(since.get(session, now), now - wait.seconds - 1) for session, wait in waiting.items()
        }
        causes = [wait.cause for wait in waiting.values()]
        cause = next((candidate for candidate in WaitCause if candidate in causes), None)
        if cause is None:
            return None
        return CommitWait(cause, causes.count(cause), int(now - min(self._since.values())))
