"""Records of replicas that have stopped acknowledging a master's commits."""

from __future__ import annotations

from enum import StrEnum

from services.model.coordinates import NO_COORDINATES, BinlogCoordinates
from services.model.keys import NO_KEY, InstanceKey
from services.model.value import Value


class Position(Value, frozen=True):
    """A point in a master's history. ``coordinates`` are used where replicas have no GTIDs."""

    gtids: str = ""
    coordinates: BinlogCoordinates = NO_COORDINATES
    is_known: bool = True


NO_POSITION = Position(is_known=False)


class DepartureCause(StrEnum):
    UNREACHABLE = "unreachable"
    RELAY_LOG_LOST = "relay-log-lost"
    RECONFIGURED = "reconfigured"  # moved to another source, or semi-sync disabled
    PROMOTED = "promoted"  # the master itself, for the commits that it acknowledged as a replica


class Departure(Value, frozen=True, kw_only=True):
    """A replica whose acknowledgements can no longer be verified by reading it during a failover."""

    key: InstanceKey = NO_KEY
    server_id: int = 0
    cause: DepartureCause = DepartureCause.UNREACHABLE
    since: float = 0.0
    """The time when the departure was detected, on the snapshot's clock."""
    bound: Position = NO_POSITION
    """The replica acknowledged nothing after this position, so any replica that reached it is promotable."""
    is_overdue: bool = False
    """Whether the master was still up after the replica had been unreachable for ``AbsentReplicaSeconds``."""
    is_released: bool = False
    """Whether the replica is unreachable, overdue and disconnected, and another one has reached ``bound``."""
