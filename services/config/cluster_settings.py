"""Validates ``ClusterSettings``, which overrides some keys for individual clusters."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar

from services.config.errors import InvalidValueError, SuspiciousValueError
from services.config.kinds import Kind, display_value
from services.config.values import FrozenMap

BY_CLUSTER = frozenset(
    {
        "FailureHoldDownMilliseconds", "WitnessWaitMilliseconds", "AheadReplicaWaitSeconds",
        "UnresponsiveMasterSeconds", "AbsentReplicaSeconds",
        "FailureDetectionPeriodBlockMinutes", "RecoveryPeriodBlockSeconds", "FenceOldMasterSeconds",
        "PromotionIgnoreHostnameFilters", "PreventCrossDataCenterMasterFailover",
        "PreventCrossRegionMasterFailover", "FailMasterPromotionOnLagMinutes",
        "FailMasterPromotionIfSQLThreadNotUpToDate", "InstanceBulkOperationsWaitTimeoutSeconds",
        "ApplyMySQLPromotionAfterMasterFailover", "MasterFailoverDetachReplicaMasterHost",
        "DetachLostReplicasAfterMasterFailover", "MasterFailoverLostInstancesDowntimeMinutes",
        "OnFailureDetectionProcesses", "PreFailoverProcesses", "FenceProcesses", "FenceProcessesRequired",
        "PostMasterFailoverProcesses", "PostFailoverProcesses", "PostUnsuccessfulFailoverProcesses",
        "PostIntermediateMasterFailoverProcesses", "CoMasterRecoveryMustPromoteOtherCoMaster",
        "RecoverLockedSemiSyncMaster", "RejoinPolicy", "ReplaceLivingMasterAfterSeconds",
        "PreGracefulTakeoverProcesses", "PostGracefulTakeoverProcesses", "PostTakeMasterProcesses",
        "HookTimeoutSeconds", "PreFailoverProcessesTimeoutSeconds", "HookAsyncTimeoutSeconds",
        "HookOutputBytes", "DurabilityPolicy", "OnLastReplicaLost", "RejoinByRewind",
        "MoveScheduledEvents", "CloseConnectionsAfterTakeover", "CloseConnectionsAgainAfterSeconds",
        "PreRebuildProcesses", "RebuildProcesses", "RebuildTimeoutSeconds",
        "FailRecoveryOnFailedPostFailoverProcesses", "TestReplicationLogins", "ReplicationCredentialsQuery",
        "ReplicationUser", "ReplicationPassword",
        "ProxySQLAdminAddress", "ProxySQLWriterHostgroup", "ProxySQLReaderHostgroup", "ProxySQLHostgroups",
        "ProxySQLPreFailoverAction", "ProxySQLDrainMilliseconds", "RequireFollowingProxies",
        "HAProxyWriterPort",
    }
)  # fmt: skip
"""The keys that can be overridden per cluster."""


@dataclass(frozen=True, slots=True)
class ClusterValues(Kind[FrozenMap[Any]]):
    """Parses the overrides of one cluster. Each value is validated like the global key of the same name."""

    kinds: Mapping[str, Kind[Any]] = field(repr=False, compare=False)
    """The kind of every global key, by name."""
    label: ClassVar[str] = "map"

    def read(self, value: object) -> FrozenMap[Any]:
        if not isinstance(value, Mapping):
            raise InvalidValueError(
                f'{display_value(value)} is not an object; use one such as {{"PreFailoverProcesses": []}}'
            )
        overrides: dict[str, Any] = {}
        for name, given in value.items():
            if name not in BY_CLUSTER:
                why = "cannot be set per cluster" if name in self.kinds else "is not a known key"
                raise InvalidValueError(
                    f"{display_value(name)} {why}; remove it (docs/reference/configuration.md "
                    "lists the per-cluster keys)"
                )
            try:
                overrides[name] = self.kinds[name].read(given)
            except SuspiciousValueError as error:
                raise InvalidValueError(f"{name}: {error.notes[0]}") from None
            except InvalidValueError as error:
                raise InvalidValueError(f"{name}: {error}") from None
        return FrozenMap(overrides)
