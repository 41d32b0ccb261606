"""``ClusterSettings``: values of some keys that hold for single clusters."""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import TYPE_CHECKING, Any, ClassVar, cast

from services.config.errors import DoubtfulValueError, UnfitValueError
from services.config.filters import matching_filters
from services.config.kinds import Kind, shown
from services.config.values import FrozenMap

if TYPE_CHECKING:
    from services.config.settings import EffectiveSettings, Settings

__all__ = ["BY_CLUSTER", "ClusterValues", "settings_for", "values_in_use"]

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
        "HookOutputBytes", "DurabilityPolicy", "OnLastReplicaLost", "MoveScheduledEvents",
        "PreRebuildProcesses", "RebuildProcesses", "RebuildTimeoutSeconds",
        "FailRecoveryOnFailedPostFailoverProcesses",
        "ProxySQLAdminAddress", "ProxySQLWriterHostgroup", "ProxySQLReaderHostgroup", "ProxySQLHostgroups",
        "ProxySQLPreFailoverAction", "ProxySQLDrainMilliseconds",
    }
)  # fmt: skip
"""The keys that may be given there."""


class ClusterValues(Kind[FrozenMap[Any]]):
    """The values of one cluster, by key, each of the kind of its key."""

    __slots__ = ()
    label: ClassVar[str] = "map"

    def read(self, value: object) -> FrozenMap[Any]:
        from services.config.settings import KEYS  # which has this kind in its table

        if not isinstance(value, Mapping):
            raise UnfitValueError(
                f'{shown(value)} is no object; give one, such as {{"PreFailoverProcesses": []}}'
            )
        found: dict[str, Any] = {}
        for name, given in value.items():
            if name not in BY_CLUSTER:
                why = "holds for all clusters" if name in KEYS else "is not a known key"
                raise UnfitValueError(
                    f"{shown(name)} {why}; remove it, docs/configuration.md lists the others"
                )
            try:
                found[name] = KEYS[name].kind.read(given)
            except DoubtfulValueError as error:
                raise UnfitValueError(f"{name}: {error.notes[0]}") from None
            except UnfitValueError as error:
                raise UnfitValueError(f"{name}: {error}") from None
        return FrozenMap(found)


def settings_for(settings: Settings, name: str, alias: str) -> EffectiveSettings:
    """Those of the cluster with this name and alias. Of several filters that match the most exact decides."""
    if not settings.ClusterSettings:
        return cast("EffectiveSettings", settings)
    values: dict[str, Any] = {}
    for entry in matching_filters(settings.ClusterSettings, name, alias):
        values.update(settings.ClusterSettings[entry])
    return cast("EffectiveSettings", _with(settings, FrozenMap(values)) if values else settings)


def values_in_use(settings: Settings, key: str) -> set[Any]:
    """The global value of a key, and those of all clusters."""
    return {getattr(settings, key), *(one[key] for one in settings.ClusterSettings.values() if key in one)}


@lru_cache(maxsize=256)
def _with(settings: Settings, values: FrozenMap[Any]) -> Settings:
    from dataclasses import replace

    return replace(settings, **values)
