"""Time limits for the steps of a change."""

from __future__ import annotations

import math
from dataclasses import dataclass

from services.model.backoff import Backoff


@dataclass(frozen=True, slots=True)
class Timing:
    reconnect: float = 0.5  # a new connection to a server whose state is being checked
    statement: float = 1.5  # a single statement
    stop: float = 10.0  # STOP REPLICA, which blocks while the IO thread hangs in a connection attempt
    no_progress: float = 10.0  # a stalled SQL thread (ReasonableReplicationLagSeconds)
    drain_within: float = math.inf  # applying a whole relay log (FailMasterPromotionIfSQLThreadNotUpToDate)
    obstacles: float = 5.0  # takeover: waiting for clients that would block setting the master read-only
    catch_up: float = 20.0  # takeover: the candidate's lag (ReasonableMaintenanceReplicationLagSeconds)
    prepare: float = 300.0  # the whole catch-up, or the rollback of killed transactions
    close: float = 0.3  # setting the master read-only, during which all writes are blocked
    switch: float = 1.0  # the new master's final catch-up, once the old master is read-only
    connect_replica: float = 5.0  # a re-pointed IO thread connecting to its new source
    connect_in_switch: float = 0.6  # like connect_replica, but while no server is writable
    copy: float = 86400.0  # copying the data in a rebuild (RebuildTimeoutSeconds)
    poll: float = 0.005  # the initial interval between checks of a condition; grows at most tenfold

    def polling(self) -> Backoff:
        return Backoff(self.poll, 10 * self.poll, factor=1.5)
