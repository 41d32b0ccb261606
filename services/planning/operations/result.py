"""The result that a requested operation returns to its caller."""

from __future__ import annotations

from dataclasses import dataclass

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.recoveries import Recovery
from services.planning.plan import Plan


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationResult:
    plan: Plan
    recovery: Recovery | None = None
    """The operation's record in the store, or None for a dry run."""
    failures: tuple[tuple[InstanceKey, str], ...] = ()
    """The servers that were skipped or failed in a multi-server operation, each with the reason."""
    instances: tuple[Instance, ...] = ()
    """The state of the changed servers after the operation."""
    error: str = ""
    """Why a takeover has failed although its successor is the master: the old master took writes."""
    old_master_clients: int = 0
    """How many client connections the old master had after a takeover's hooks, before any were closed."""
