"""The settings that the analysis depends on."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from services.model.durability_policy import UNMANAGED, DurabilityPolicy

__all__ = ["AnalysisPolicy"]


def _no_cluster(_name: str, _alias: str) -> bool:
    return False


def _unmanaged(_name: str, _alias: str) -> DurabilityPolicy:
    return UNMANAGED


def _no_host(_hostname: str) -> bool:
    return False


@dataclass(frozen=True, slots=True, kw_only=True)
class AnalysisPolicy:
    """Defaults are those of orchestrator. ``services.policies`` fills it from the configuration."""

    instance_poll_seconds: int = 5
    reasonable_instance_check_seconds: int = 1
    reasonable_replication_lag_seconds: int = 10
    reasonable_locked_semi_sync_master_seconds: int = 0  # 0: as reasonable_replication_lag_seconds
    stuck_commit_seconds: int = 10
    """Commits that have not ended for so long are stuck."""
    reduce_analysis_count: bool = True
    enforce_exact_semi_sync: bool = False
    recover_non_writeable_master: bool = False
    ignores_hostname: Callable[[str], bool] = _no_host
    """Whether findings about this host are dropped (``RecoveryIgnoreHostnameFilters``)."""
    recovers_master: Callable[[str, str], bool] = _no_cluster
    """Whether the masters of a cluster (name, alias) are recovered automatically."""
    recovers_intermediate_master: Callable[[str, str], bool] = _no_cluster
    reports_deposed: Callable[[str, str], bool] = _no_cluster
    """Whether a deposed master of a cluster that answers is a finding (``RejoinPolicy``)."""
    returns_replicas: bool = False
    """Whether replicas that missed a failover are re-pointed in any cluster (``RejoinPolicy``)."""
    durability: Callable[[str, str], DurabilityPolicy] = _unmanaged
    processing_node_hostname: str = ""
    processing_node_token: str = ""

    @property
    def locked_semi_sync_seconds(self) -> int:
        """For how long coordinates stand still before a master is taken to be locked."""
        return self.reasonable_locked_semi_sync_master_seconds or self.reasonable_replication_lag_seconds

    @property
    def hung_check_seconds(self) -> int:
        """A server of which no check has ended for longer than this has one that hangs.

        orchestrator allows one poll interval less, but counts up to the attempt. Here only the ends of checks
        are known, and a late poll must not be taken for one that hangs.
        """
        return 2 * self.instance_poll_seconds + self.reasonable_instance_check_seconds
