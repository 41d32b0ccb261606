"""Why ``RejoinPolicy`` has left a server to the DBA."""

from __future__ import annotations

from dataclasses import dataclass

from services.model.keys import InstanceKey


@dataclass(frozen=True, slots=True)
class DeclinedRepair:
    server: InstanceKey
    started_at: int
    """The reason applies only to this run of the server."""
    why: str
