"""A requested operation, and the settings that apply to it."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.planning.control_subject import ControlPolicy
from services.planning.operations.takeover import TakeoverPolicy
from services.planning.rejoin.rejoin import RejoinRules
from services.planning.relocation.move_checks import Servers


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationRequest:
    """A request to run an operation. ``name`` is the API route's name, such as ``stop-replica``."""

    name: str
    key: InstanceKey
    """The server to operate on. For a takeover, this is the current master."""
    other: InstanceKey = NO_KEY
    """The new source of that server, or the server that replaces it."""
    argument: str = ""
    force: bool = False
    """Whether to override checks that protect other servers or, in a forced takeover, to accept data loss."""
    by: str = ""
    """The requester's name, as shown in the audit log."""
    plan: str = ""
    """The id of the plan that the user confirmed. The operation is refused if its plan has changed."""

    is_paused: bool = False
    """Whether recoveries are disabled for the cluster. Policy changes and retirements use this."""
    cluster_id: str = ""
    """The cluster that a rebuild adds the server to."""

    def __str__(self) -> str:
        other = f" {self.other}" if self.other != NO_KEY else ""
        by = f", requested by {self.by}" if self.by else ""
        return f"{self.name} of {self.key}{other}{by}"


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationPolicy:
    takeover: TakeoverPolicy = field(default_factory=TakeoverPolicy)
    control: ControlPolicy = field(default_factory=ControlPolicy)
    repairs_read_only: bool = False
    """The value of ``RecoverNonWriteableMaster``."""

    @property
    def rejoin(self) -> RejoinRules:
        durability = self.takeover.promotion.durability
        return RejoinRules(
            queries_account=self.takeover.queries_account,
            is_managed=durability.is_managed,
            may_continue=durability.is_managed and durability.may_continue and not durability.is_paused,
        )

    def servers(self, instances: Iterable[Instance]) -> Servers:
        return Servers(instances, self.takeover.replication, self.takeover.promotion.ignores)
