"""Builds the policies for requested operations."""

from __future__ import annotations

from services.config import EffectiveSettings
from services.model.keys import InstanceKey
from services.planning.control_subject import ControlPolicy
from services.planning.operations.kinds import kind_of
from services.planning.operations.request import OperationPolicy
from services.planning.operations.takeover import TakeoverPolicy
from services.policies.analysis import replication_policy
from services.policies.recovery import promotion_policy


def operation_policy(
    settings: EffectiveSettings, name: str, deposed: frozenset[InstanceKey] = frozenset()
) -> OperationPolicy:
    """Build the policy for the named operation. ``deposed`` are the former masters that were replaced."""
    takeover = TakeoverPolicy(
        replication=replication_policy(settings),
        promotion=promotion_policy(settings),
        queries_account=settings.has_replication_account,
        may_choose=kind_of(name).chooses_successor,
        forced=kind_of(name).is_forced_takeover,
    )
    control = ControlPolicy(use_super_read_only=settings.UseSuperReadOnly, deposed=deposed)
    return OperationPolicy(
        takeover=takeover, control=control, repairs_read_only=settings.RecoverNonWriteableMaster
    )
