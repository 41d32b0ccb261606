"""A requested operation, and the settings that apply to it."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.planning.operations.control_subject import ControlPolicy
from services.planning.operations.move_checks import Servers
from services.planning.operations.takeover import TakeoverPolicy
from services.planning.rejoin.rejoin import RejoinRules

__all__ = ["OperationPolicy", "OperationRequest"]


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationRequest:
    """``name`` is that of the route: ``stop-replica``."""

    name: str
    key: InstanceKey
    """The server that it is about; of a takeover, the master."""
    other: InstanceKey = NO_KEY
    """The server that it is to follow, or that is to take its place."""
    argument: str = ""
    force: bool = False
    """Do it although a precondition fails that protects others; of a forced takeover: accept a loss."""
    by: str = ""
    """Who requests it, as the audit shows it."""
    plan: str = ""
    """The id of the plan that was confirmed: with another one the operation is refused."""

    is_paused: bool = False
    """Of a durability policy: the cluster's recoveries are switched off."""

    def __str__(self) -> str:
        other = f" {self.other}" if self.other != NO_KEY else ""
        by = f", requested by {self.by}" if self.by else ""
        return f"{self.name} of {self.key}{other}{by}"


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationPolicy:
    takeover: TakeoverPolicy = field(default_factory=TakeoverPolicy)
    control: ControlPolicy = field(default_factory=ControlPolicy)

    @property
    def rejoin(self) -> RejoinRules:
        return RejoinRules(
            queries_account=self.takeover.queries_account,
            is_managed=self.takeover.promotion.durability.is_managed,
        )

    def servers(self, instances: Iterable[Instance]) -> Servers:
        return Servers(instances, self.takeover.replication, self.takeover.promotion.ignores)
