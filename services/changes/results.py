"""How a plan ended."""

from __future__ import annotations

from dataclasses import dataclass, field

from services.model.keys import NO_KEY, InstanceKey
from services.planning.plan import Refusal

__all__ = ["OperationOutcome", "RecoveryResult"]


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryResult:
    """How a recovery ended. ``successor`` is NO_KEY if no server was promoted."""

    successor: InstanceKey = NO_KEY
    refusal: Refusal | None = None
    lost: dict[InstanceKey, str] = field(default_factory=dict)
    participants: tuple[InstanceKey, ...] = ()
    errors: tuple[str, ...] = ()
    verified: bool = False
    """The successor was seen to be writable in the end, if it was to be opened."""
    opened: bool = True
    """False: the successor was left read-only, as configured."""
    warning: str = ""
    """Why the successor cannot commit, and what to do about it."""
    abandoned: str = ""
    """Transactions that the successor lacks although they may have been acknowledged."""

    @property
    def succeeded(self) -> bool:
        return self.successor != NO_KEY


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationOutcome:
    error: str = ""
    """Why it was not done; "" if it was."""
    failures: tuple[tuple[InstanceKey, str], ...] = ()
    """Servers of several for which it was not done, or what could not be put back, each with the reason."""
    successor: InstanceKey = NO_KEY
    """Of a takeover: the server that is the master now."""
