"""Tracks when each server was added and last polled, and finds the servers whose polls are missing.

Times are in seconds on the inventory's monotonic clock.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from heapq import nsmallest

from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.topology.ancestry import was_never_polled
from services.model.topology.tree import Cluster, Topology
from services.monitoring.policy import MISSED_POLLS, InventoryPolicy

_FIRST_POLL_SECONDS = 15.0
_AWAITED_CACHE_SECONDS = 0.5
_MAX_LISTED = 20
_WATCHED_SECONDS = 600.0


class PollTimes:
    """Poll timestamps per server. ``instances`` and ``unpolled`` (never polled) are live inventory views."""

    def __init__(
        self, instances: Mapping[InstanceKey, Instance], unpolled: Set[InstanceKey], policy: InventoryPolicy
    ) -> None:
        self.policy = policy
        self._unpolled = unpolled
        self._instances = instances
        self._added_at: dict[InstanceKey, float] = {}
        self._reported_at: dict[InstanceKey, float] = {}  # time of the last probe report
        self._awaited_since: dict[InstanceKey, float] = {}
        self._awaited_cache: tuple[float, tuple[InstanceKey, ...]] = (0.0, ())
        """The result of `awaiting_first_poll` for clusters without an id, as (expiry time, servers)."""

    def add(self, key: InstanceKey, now: float) -> None:
        self._added_at[key] = now

    def report(self, key: InstanceKey, now: float) -> None:
        self._reported_at[key] = now

    def remove(self, key: InstanceKey) -> None:
        self._added_at.pop(key, None)
        self._reported_at.pop(key, None)
        self._awaited_since.pop(key, None)

    def rename(self, key: InstanceKey, own: InstanceKey, now: float) -> None:
        self._added_at[own] = self._added_at.pop(key, now)
        if key in self._reported_at:
            self._reported_at[own] = self._reported_at.pop(key)

    def has_report(self, key: InstanceKey) -> bool:
        return key in self._reported_at

    def overdue(self, now: float, longest_interval: float, slowdown: float = 1.0) -> tuple[InstanceKey, ...]:
        """Return the monitored servers for which no probe has reported for three poll intervals.

        ``longest_interval`` is the maximum number of seconds between polls of an unreachable server. Both
        are stretched by the ``slowdown`` of an overloaded node, which has its own warning.
        """
        latest, reports = now - self.policy.missed_seconds * slowdown, self._reported_at
        late = [key for key, at in reports.items() if at < latest]
        if len(reports) < len(self._instances):
            unreported = self._instances.keys() - reports.keys()
            late += [key for key in unreported if self._added_at.get(key, now) < latest]

        def is_overdue(key: InstanceKey) -> bool:
            if self.policy.ignores_host(key):
                return False
            if self._instances[key].last_check_outcome in (CheckOutcome.OK, CheckOutcome.UNKNOWN):
                return True
            at = reports.get(key, self._added_at.get(key, now))
            return (
                now - at > MISSED_POLLS * longest_interval * slowdown
            )  # unreachable servers are polled less often

        return tuple(sorted(filter(is_overdue, late)))

    def awaiting_first_poll(
        self, cluster: Cluster, topology: Topology, now: float
    ) -> tuple[InstanceKey, ...]:
        """Return a limited number of actual or possible cluster members whose first poll has not finished.

        Their stored state may be stale, and they may hold transactions that no other server has. Each is
        awaited for a limited time from the first call that returns it, and then counts as unreachable.
        """
        if not self._unpolled:
            self._awaited_since.clear()
            return ()
        master = self._instances.get(cluster.master_key)
        has_unknown_members = (
            master is not None and was_never_polled(master) and not master.cluster_record.members
        )
        if cluster.id and not has_unknown_members:
            return self._still_awaited(self._unpolled & self._related_servers(cluster, topology), now)
        # The master was never polled, so any server may be its replica. Cached, as many clusters may ask.
        until, awaited = self._awaited_cache
        if now >= until:
            awaited = self._still_awaited(self._unpolled, now)
            self._awaited_cache = now + _AWAITED_CACHE_SECONDS, awaited
        return awaited

    def _still_awaited(self, unpolled: Set[InstanceKey], now: float) -> tuple[InstanceKey, ...]:
        since = self._awaited_since
        awaited = [key for key in unpolled if now - since.setdefault(key, now) < _FIRST_POLL_SECONDS]
        return tuple(nsmallest(_MAX_LISTED, awaited))

    def _related_servers(self, cluster: Cluster, topology: Topology) -> set[InstanceKey]:
        related = {cluster.master_key, *cluster.instance_keys}
        for other in topology.clusters:
            if other.id == cluster.id:  # a fragment left by an earlier failover
                related.update(other.instance_keys)
        for key in cluster.instance_keys:
            if (server := self._instances.get(key)) is not None:
                # A restored store has no poll results, so only the cluster record knows the members.
                related.update(server.replicas, (member.key for member in server.cluster_record.members))
        return related

    def long_unseen_servers(self, now: float, utc_limit: str, seconds: float) -> tuple[InstanceKey, ...]:
        """Return the servers last seen before ``utc_limit``, or never seen in ``seconds`` of monitoring.

        This node must have monitored them for a while, or all servers would qualify after a node outage.
        """

        def is_unseen(key: InstanceKey, instance: Instance) -> bool:
            is_watched = instance.checked_at or self.policy.ignores_host(key)
            watched = now - self._added_at.get(key, now) if is_watched else 0.0
            if not instance.last_seen_timestamp:
                return watched > seconds
            return instance.last_seen_timestamp < utc_limit and watched > min(seconds, _WATCHED_SECONDS)

        return tuple(key for key, instance in self._instances.items() if is_unseen(key, instance))
