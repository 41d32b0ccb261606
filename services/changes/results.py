"""How a plan ended."""

from __future__ import annotations

from dataclasses import dataclass, field

from services.model.keys import NO_KEY, InstanceKey
from services.planning.plan import Refusal

__all__ = ["ChangeResult"]


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeResult:
    """How a failover, repair or operation ended. ``successor`` is NO_KEY if no server was promoted."""

    successor: InstanceKey = NO_KEY
    refusal: Refusal | None = None
    failures: dict[InstanceKey, str] = field(default_factory=dict)
    """The servers that could not be changed or rolled back, with the reasons. A failover has lost them."""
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
    def error(self) -> str:
        """All errors in one line. An operation was done if this is empty."""
        return "; ".join(self.errors)

    @property
    def has_successor(self) -> bool:
        return self.successor != NO_KEY
