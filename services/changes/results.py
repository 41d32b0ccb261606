"""Defines the result of executing a plan."""

from __future__ import annotations

from dataclasses import dataclass, field

from services.model.keys import NO_KEY, InstanceKey
from services.planning.plan import Refusal


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeResult:
    """The result of a failover, repair or operation. ``successor`` is NO_KEY if no server was promoted."""

    successor: InstanceKey = NO_KEY
    refusal: Refusal | None = None
    failures: dict[InstanceKey, str] = field(default_factory=dict)
    """The servers that could not be changed or restored, with the reasons. A failover reports them lost."""
    participants: tuple[InstanceKey, ...] = ()
    errors: tuple[str, ...] = ()
    verified: bool = False
    """Whether the final check found the successor writable, if the plan was to make it writable."""
    opened: bool = True
    """Whether the successor was made writable. The configuration can leave it read-only."""
    warning: str = ""
    """A warning that explains why the successor cannot commit, and how to fix it."""
    abandoned: str = ""
    """Transactions that the successor lacks although they may have been acknowledged."""
    consequences: tuple[str, ...] = ()
    is_master_back: bool = False
    """Whether a failover was undone because the master had returned."""

    @property
    def error(self) -> str:
        """All errors joined into one line. It is empty if the operation succeeded."""
        return "; ".join(self.errors)

    @property
    def has_successor(self) -> bool:
        return self.successor != NO_KEY
