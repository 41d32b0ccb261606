"""Time limits for the steps of a change."""

from __future__ import annotations

import math
from dataclasses import dataclass

from services.model.backoff import Backoff

__all__ = ["Timing"]


@dataclass(frozen=True, slots=True)
class Timing:
    """Bounds of a recovery's steps, in seconds."""

    dial: float = 0.5  # a fresh connection to a server that is being judged
    statement: float = 1.5  # any one statement
    stop: float = 10.0  # STOP REPLICA, which waits for a receiver that hangs in a connect
    no_progress: float = 10.0  # an applier that drains (ReasonableReplicationLagSeconds)
    drain_within: float = math.inf  # all of it, if FailMasterPromotionIfSQLThreadNotUpToDate
    obstacles: float = 5.0  # a planned takeover: for clients that would hold up the closing of the master
    catch_up: float = 20.0  # its candidate's lag (ReasonableMaintenanceReplicationLagSeconds)
    prepare: float = 300.0  # the whole catch-up, or the rollback of killed transactions
    close: float = 0.3  # the closing; nobody can write meanwhile
    switch: float = 1.0  # then, until the new master has executed everything
    connect_replica: float = 5.0  # a re-pointed receiver until it receives
    connect_in_switch: float = 0.6  # the same while no server is writable
    copy: float = 86400.0  # of a rebuild (RebuildTimeoutSeconds)
    poll: float = 0.005  # first pause between two checks of a condition; grows tenfold at most

    def polling(self) -> Backoff:
        """Return the pauses between checks of a condition that a step waits for."""
        return Backoff(self.poll, 10 * self.poll, factor=1.5)
