"""A cluster's durability policy, and the rules for which replicas may acknowledge commits."""

from __future__ import annotations

from dataclasses import dataclass

from services.model.downtime_kinds import DowntimeKind
from services.model.instance import Instance, ThreadState
from services.model.records.cluster_record import WriteState
from services.model.records.durability_record import NO_RECORD, Protection
from services.model.rejoin_state import needs_purged_logs
from services.model.server_runs import is_same_run
from services.model.topology.merging import has_lossless_settings


@dataclass(frozen=True, slots=True, kw_only=True)
class DurabilityPolicy:
    name: str = "unmanaged"
    may_continue: bool = False
    """Whether ``OnLastReplicaLost`` is set to ``continue``."""
    uses_priorities: bool = False
    """Whether ``DetectSemiSyncEnforcedQuery`` is configured."""
    is_exact: bool = False
    """The value of ``EnforceExactSemiSyncReplicas``."""
    lag_seconds: int = 10
    """The maximum lag at which a replica counts as caught up."""
    unresponsive_seconds: float = 3
    """The value of ``UnresponsiveMasterSeconds``."""
    moves_events: bool = False
    """The value of ``MoveScheduledEvents``."""
    is_paused: bool = False
    """Whether recoveries are disabled, in which case the policy only restores the recorded state."""

    @property
    def is_managed(self) -> bool:
        return self.name != "unmanaged"

    @property
    def is_cross_zone(self) -> bool:
        return self.name == "cross-zone"

    def requires_remote_ack(self, master: Instance) -> bool:
        """Return whether commits must block rather than be acknowledged in the master's data center."""
        record = master.durability
        return self.is_cross_zone and not self.may_continue and record.is_protected and record.is_cross_zone


UNMANAGED = DurabilityPolicy()


def why_cannot_acknowledge(replica: Instance, master: Instance, policy: DurabilityPolicy) -> str:
    """Return why the replica must not acknowledge, or "" if it can pass all its commits to a new master.

    A stopped SQL thread only postpones that, so such a replica is the last choice but is not excluded.
    """
    checks = (
        (not replica.semi_sync_available, "lacks the semi-sync plugins"),
        (policy.uses_priorities and replica.semi_sync_priority <= 0, "has semi-sync priority 0"),
        (replica.sql_delay_seconds > 0, "is delayed"),
        (replica.has_replication_filters, "has replication filters"),
        (replica.has_several_sources, "has several sources"),
        (
            not (replica.log_bin_enabled and replica.log_replica_updates_enabled),
            "does not log replicated writes",
        ),
        (
            reconnect_loses_relay_log(replica, master) and not replica.semi_sync_replica_status,
            f"has a stopped SQL thread, and would discard transactions that {master.key} has purged",
        ),
    )
    return next((reason for applies, reason in checks if applies), "")


def reconnect_loses_relay_log(replica: Instance, source: Instance) -> bool:
    """Return whether restarting the IO thread, as enabling semi-sync needs, drops irreplaceable events."""
    is_discarded = replica.using_mariadb_gtid and replica.applier_state is ThreadState.STOPPED
    return is_discarded and needs_purged_logs(replica, source)


def is_remote(replica: Instance, master: Instance) -> bool:
    """Return whether the replica is known to be in a different data center from the master."""
    return bool(master.data_center) and replica.data_center not in ("", master.data_center)


def is_unprotected(master: Instance) -> bool:
    """Return whether a previously protected master may have confirmed commits that no replica has."""
    is_lossless = has_lossless_settings(master) and master.semi_sync_master_status
    has_lapsed = master.durability.is_protected and not master.read_only and not is_lossless
    return has_lapsed or master.durability.protection is Protection.SUSPENDED


def has_restarted(master: Instance) -> bool:
    """Return whether the master has restarted since it was recorded as writable, allowing 1 s of jitter."""
    return not is_same_run(master.started_at, master.durability.started_at)


def is_excluded_from_automation(server: Instance) -> bool:
    """Return whether an operator has excluded the server from automatic changes."""
    return bool(server.maintenance) or (server.is_downtimed and not server.is_lost_in_recovery)


def is_about_to_stop(server: Instance) -> bool:
    """Return whether a job is stopping the server. If that job dies, its downtime expires."""
    return server.downtime_kind is DowntimeKind.STOP


def is_pending_writable(master: Instance) -> bool:
    """Return whether the master is read-only because of a restart or the policy, not by a DBA's choice."""
    if not master.read_only or master.durability == NO_RECORD:
        return False
    return master.durability.is_held or (
        master.cluster_record.writes is WriteState.WRITABLE and has_restarted(master)
    )


def is_master_in_service(master: Instance) -> bool:
    """Return whether servers may join the master: it is writable, will be, or is a standby master."""
    return not master.read_only or master.is_standby or is_pending_writable(master)
