"""Assesses a managed cluster: which replicas acknowledge, which ones should, and whether commits wait."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from services.model.commit_wait import is_waiting_for_ack
from services.model.durability_policy import (
    DurabilityPolicy,
    has_restarted,
    is_about_to_stop,
    is_excluded_from_automation,
    is_pending_writable,
    is_unprotected,
)
from services.model.instance import CheckOutcome, Instance
from services.model.receiver_restarts import may_restart_receiver
from services.model.records.cluster_record import WriteState
from services.model.records.durability_record import NO_RECORD, DurabilityRecord, Protection
from services.model.server_runs import is_same_run
from services.planning.frozen_cluster import acknowledges
from services.planning.semi_sync.blocking_check import is_acknowledging
from services.planning.semi_sync.commit_holders import clients_of
from services.planning.semi_sync.cut_off_master import (
    count_possible_acknowledgers,
    without_needless_releases,
)
from services.planning.semi_sync.planned_stops import must_prepare_stop
from services.planning.semi_sync.replica_selection import (
    configured_wait_count,
    eligible_semi_sync_replicas,
    with_wait_count,
)


def is_up(master: Instance) -> bool:
    return master.is_last_check_valid or master.may_be_waiting_for_ack


def has_other_writer(master: Instance, cluster: Sequence[Instance]) -> bool:
    """Return whether another server is writable, so that unblocking commits would create two writers."""
    return any(
        server.key != master.key
        and (server.cluster_name == master.cluster_name or server.key in master.durability.replicas)
        and (server.is_co_master or not server.replication_running)
        and not server.follows_group_primary  # the member that feeds its group is checked instead
        and server.is_last_check_valid
        and not server.read_only
        for server in cluster
    )


def with_replicas(record: DurabilityRecord, *replicas: Instance) -> DurabilityRecord:
    return replace(record, replicas=tuple(sorted({*record.replicas, *(replica.key for replica in replicas)})))


class Situation:
    """The facts from which a durability policy plans. ``wanted`` are the replicas that should acknowledge."""

    def __init__(self, master: Instance, cluster: Sequence[Instance], policy: DurabilityPolicy) -> None:
        self._master, self._record, self._cluster, self._policy = master, master.durability, cluster, policy
        self.direct = [server for server in cluster if server.master_key == master.key]
        self.changeable = [
            server
            for server in cluster
            if server.key != master.key
            and server.cluster_name == master.cluster_name
            and server.is_last_check_valid
            and not is_excluded_from_automation(server)
        ]
        self.is_paused = policy.is_paused or is_excluded_from_automation(master)
        self.has_rebooted = is_pending_writable(master)
        self.count = max(1, master.semi_sync_master_wait_count)
        self.waits = master.semi_sync_master_enabled and (master.is_standby or not master.read_only)
        self.is_cut_off = not is_up(master)
        self.is_stuck = (
            count_possible_acknowledgers(self.direct) < self.count
            if self.is_cut_off
            else is_waiting_for_ack(master.commit_wait)
        )
        self.available = self._count_available()
        self.is_blocked = self.waits and self.available < self.count
        self._stopping = {peer.key for peer in self.direct if policy.may_continue and is_about_to_stop(peer)}
        self.is_last_leaving = not self.is_paused and any(
            must_prepare_stop(peer, master, cluster, policy)
            for peer in self.direct
            if peer.key in self._stopping
        )
        """Whether planned work is about to stop the only replica that acknowledges."""
        self.wanted = self._choose_replicas()
        self.reliable = [replica for replica in self.wanted if is_acknowledging(replica)]

    def _count_available(self) -> int:
        """Count the replicas that may acknowledge, including unreachable ones unless commits are stuck."""
        certain = sum(map(is_acknowledging, self.direct))
        if self.is_stuck:
            return min(certain, self.count - 1)
        clients = clients_of(self._master, self.direct)
        return (
            certain
            + clients.unknown
            + sum(
                not replica.is_last_check_valid
                and replica.last_check_outcome is not CheckOutcome.REFUSED
                and replica.key in clients.connected
                and acknowledges(replica)
                for replica in self.direct
            )
        )

    def _choose_replicas(self) -> list[Instance]:
        master, policy = self._master, self._policy
        if not master.semi_sync_available:
            return []
        is_urgent = self.is_blocked or self.has_rebooted or self.is_last_leaving
        ready = [
            replica
            for replica in self.direct
            if replica.key not in self._stopping
            if is_acknowledging(replica)
            or (
                replica.is_receiving
                # Without the master, waiting commits are released by applying the relay log.
                and (replica.replication_running or not self.is_cut_off)
                and self.may_join(replica)
                and (is_urgent or not self.is_lagging(replica))
            )
        ]
        count = configured_wait_count(master)
        if self.is_stuck:  # The preferred replicas look healthy but do not acknowledge.
            anywhere = policy if policy.requires_remote_ack(master) else replace(policy, name="lossless")
            return eligible_semi_sync_replicas(master, ready, anywhere, count)
        chosen = eligible_semi_sync_replicas(master, ready, policy, count)
        return chosen[:count] if policy.is_exact else chosen

    def _lost_setting_on_restart(self, replica: Instance) -> bool:
        """Return whether a restart, rather than a DBA, has disabled semi-sync on a recorded replica."""
        member = self._master.cluster_record.member(replica.key)
        run = member.acknowledging_run if member is not None else 0
        return bool(run) and not is_same_run(replica.started_at, run)

    def may_join(self, replica: Instance) -> bool:
        is_paused = self.is_paused or is_excluded_from_automation(replica)
        if replica.maintenance or (is_paused and not self._lost_setting_on_restart(replica)):
            return False
        return replica.semi_sync_replica_status or self.may_restart(replica)

    def may_restart(self, replica: Instance) -> bool:
        """Return whether the replica's IO thread may be restarted."""
        is_urgent = self.is_blocked or self.has_rebooted
        return may_restart_receiver(replica, self._master, self._cluster, restores_commits=is_urgent)

    def may_unblock(self, server: Instance) -> bool:
        """Return whether its source side may be disabled. In a pause, only a restart's effect is undone."""
        is_member = server.key != self._master.key and server.cluster_name == self._master.cluster_name
        if not is_member or server.maintenance:
            return False
        if self.is_paused or is_excluded_from_automation(server):
            return is_up(server) and server.is_replica and server.has_booted_as_source
        return is_up(server)

    def is_lagging(self, replica: Instance) -> bool:
        return (replica.replication_lag_seconds or 0) > self._policy.lag_seconds

    def observed_record(self) -> DurabilityRecord:
        """Return the durability record, weakened to reflect external changes to the servers."""
        master, record = self._master, self._record
        if record == NO_RECORD:
            is_deliberate = master.read_only and master.cluster_record.writes is not WriteState.WRITABLE
            record = DurabilityRecord(
                protection=Protection.PENDING,
                full_count=max(server.durability.full_count for server in self._cluster),  # after a takeover
                started_at=master.started_at if is_deliberate else 0,
            )
        if is_unprotected(master):
            record = replace(record, protection=Protection.SUSPENDED)
        if not master.read_only and has_restarted(master):
            record = replace(record, started_at=master.started_at, is_held=False)
        if record.wait_count > self.count:  # a restart has reset it, or a DBA has lowered it
            full = max(record.full_count, record.wait_count) if self.has_rebooted else 0
            record = with_wait_count(record, self.count, full)
        record = without_needless_releases(record, self.direct)
        return with_replicas(record, *(replica for replica in self.direct if acknowledges(replica)))
