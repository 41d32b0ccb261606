"""Commits that do not end, and what they wait for. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from services.model.fast_pickle import fast_pickle

__all__ = ["WAITING_STATES", "CommitWait", "CommitWatch", "WaitCause", "Waiting", "lacks_acknowledgement"]


class WaitCause(str, Enum):
    """The first that applies counts: others wait for a session that waits for an acknowledgement."""

    ACKNOWLEDGEMENT = "acknowledgement"  # of a semi-sync replica
    SERVER = "server"  # its disk is full or does not answer, or one transaction takes very long
    READ_LOCK = "read lock"  # FLUSH TABLES WITH READ LOCK, or a backup


WAITING_STATES: Mapping[str, WaitCause] = {
    "waiting for semi-sync ack from replica": WaitCause.ACKNOWLEDGEMENT,
    "waiting for semi-sync ack from slave": WaitCause.ACKNOWLEDGEMENT,
    "waiting for handler commit": WaitCause.SERVER,
    "query end": WaitCause.SERVER,  # MySQL 5.7
    "commit": WaitCause.SERVER,  # from here on MariaDB
    "waiting for someone to free space": WaitCause.SERVER,
    "waiting for prior transaction to commit": WaitCause.SERVER,
    "waiting for global read lock": WaitCause.READ_LOCK,
    "waiting for commit lock": WaitCause.READ_LOCK,
    "waiting for backup lock": WaitCause.READ_LOCK,
}
"""States of a client's session, in small letters, in which a commit can be stuck."""


@fast_pickle
@dataclass(frozen=True, slots=True)
class CommitWait:
    """``sessions`` have waited for ``seconds`` at most, and no transaction was added meanwhile."""

    cause: WaitCause
    sessions: int
    seconds: int


def lacks_acknowledgement(wait: CommitWait | None) -> bool:
    """Commits have waited for a semi-sync replica for longer than any network takes."""
    return wait is not None and wait.cause is WaitCause.ACKNOWLEDGEMENT and wait.seconds >= 1


class Waiting(NamedTuple):
    """One session at one look."""

    cause: WaitCause
    seconds: int
    """How long its statement has run, in whole seconds."""


class CommitWatch:
    """Finds out from several looks at a server whether its commits are stuck.

    One look is not enough: a busy server always has sessions that commit.
    """

    def __init__(self) -> None:
        self._since: dict[int, float] = {}
        self._executed = ""

    def seen(self, waiting: Mapping[int, Waiting], executed: str, now: float) -> CommitWait | None:
        """``waiting`` has the sessions in `WAITING_STATES`, ``executed`` all transactions of the server."""
        # Without GTIDs, it shows that a commit has ended that its session does something else.
        has_ended = not executed and not self._since.keys() <= waiting.keys()
        since = {} if has_ended or executed != self._executed else self._since
        self._executed = executed
        self._since = {  # a session that commits again and again has begun another statement since
            session: max(since.get(session, now), now - one.seconds - 1) for session, one in waiting.items()
        }
        causes = [one.cause for one in waiting.values()]
        cause = next((one for one in WaitCause if one in causes), None)
        if cause is None:
            return None
        return CommitWait(
            cause,
            causes.count(cause),
            int(now - min(self._since.values())),
        )
