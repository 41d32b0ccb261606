"""What a master's record keeps about replicas that stopped acknowledging its commits."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from services.model.coordinates import NO_COORDINATES, BinlogCoordinates
from services.model.keys import NO_KEY, InstanceKey

__all__ = ["NO_POSITION", "Departure", "DepartureCause", "Position"]


@dataclass(frozen=True, slots=True)
class Position:
    """A point in a master's history. ``coordinates`` are used where replicas have no GTIDs."""

    gtids: str = ""
    coordinates: BinlogCoordinates = NO_COORDINATES
    is_known: bool = True


NO_POSITION = Position(is_known=False)


class DepartureCause(str, Enum):
    UNREACHABLE = "unreachable"
    RELAY_LOG_LOST = "relay-log-lost"
    RECONFIGURED = "reconfigured"  # moved to another source, or semi-sync disabled
    PROMOTED = "promoted"  # the master itself, for what it acknowledged to its predecessor


@dataclass(frozen=True, slots=True, kw_only=True)
class Departure:
    """A replica whose acknowledgements can no longer be verified by reading it during a failover."""

    key: InstanceKey = NO_KEY
    server_id: int = 0
    cause: DepartureCause = DepartureCause.UNREACHABLE
    since: float = 0.0
    """When it was noticed, on the snapshot's clock."""
    bound: Position = NO_POSITION
    """It acknowledged nothing after this point, so a replica that has reached it can be promoted."""
    is_overdue: bool = False
    """The master was up after the replica had been unreachable for ``AbsentReplicaSeconds``."""
    is_released: bool = False
    """Unreachable, overdue, disconnected from the master, and another replica has reached ``bound``."""
