"""The settings that the analysis depends on."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from services.model.addresses import match_nothing
from services.model.cluster import Cluster
from services.model.durability_policy import UNMANAGED, DurabilityPolicy
from services.model.keys import InstanceKey
from services.planning.compatibility import ReplicationPolicy


def _unmanaged_policy(_name: str, _alias: str) -> DurabilityPolicy:
    return UNMANAGED


def _no_user(_key: InstanceKey) -> str:
    return ""


@dataclass(frozen=True, slots=True, kw_only=True)
class AnalysisPolicy:
    """Analysis settings, with orchestrator's defaults. ``services.policies`` reads them from the config."""

    instance_poll_seconds: int = 5
    reasonable_instance_check_seconds: int = 1
    reasonable_replication_lag_seconds: int = 10
    reasonable_locked_semi_sync_master_seconds: int = 0  # 0: use reasonable_replication_lag_seconds
    stuck_commit_seconds: int = 10
    """A commit that has been waiting for this long is considered stuck."""
    reduce_analysis_count: bool = True
    enforce_exact_semi_sync: bool = False
    recover_non_writeable_master: bool = False
    configured_user: Callable[[InstanceKey], str] = _no_user
    """Returns the user for which the configuration has a password on a server."""
    ignores_hostname: Callable[[str], bool] = match_nothing
    """Returns whether findings about the given host are ignored (``RecoveryIgnoreHostnameFilters``)."""
    ignores_problems: Callable[[InstanceKey], bool] = match_nothing
    """Returns whether a replica's own trouble is not reported (``ProblemIgnoreHostnameFilters``)."""
    recovers_master: Callable[[str, str], bool] = match_nothing
    """Returns whether the cluster with the given name and alias has automatic master recovery."""
    recovers_intermediate_master: Callable[[str, str], bool] = match_nothing
    reports_deposed: Callable[[str, str], bool] = match_nothing
    """Returns whether a reachable deposed master is reported in the given cluster (``RejoinPolicy``)."""
    has_rebuild_hook: Callable[[str, str], bool] = match_nothing
    """Returns whether the given cluster has ``RebuildProcesses``."""
    tests_logins: Callable[[str, str], bool] = match_nothing
    """Returns the given cluster's ``TestReplicationLogins``."""
    rejoins: Callable[[str, str], bool] = match_nothing
    """Returns whether the given cluster's ``RejoinPolicy`` changes servers."""
    returns_replicas: bool = False
    """Whether any cluster automatically re-points replicas that missed a failover (``RejoinPolicy``)."""
    durability: Callable[[str, str], DurabilityPolicy] = _unmanaged_policy
    replication: ReplicationPolicy = field(default_factory=ReplicationPolicy)
    processing_node_hostname: str = ""
    processing_node_token: str = ""

    def tests_logins_of(self, cluster: Cluster) -> bool:
        names = cluster.name, cluster.alias
        return (
            bool(cluster.id)
            and not cluster.is_fragment
            and self.recovers_master(*names)
            and self.tests_logins(*names)
        )

    @property
    def locked_semi_sync_seconds(self) -> int:
        """The time without binary log progress after which a semi-sync master is considered locked."""
        return self.reasonable_locked_semi_sync_master_seconds or self.reasonable_replication_lag_seconds

    @property
    def hung_check_seconds(self) -> int:
        """The time without a completed check after which a server's check is considered hung.

        orchestrator allows one poll interval less, but measures up to the start of the attempt. Only
        completion times are known here, and a late poll must not be mistaken for a hung one.
        """
        return 2 * self.instance_poll_seconds + self.reasonable_instance_check_seconds
