"""When each server was added and last polled, and which servers lack a poll.

Times are seconds of the inventory's monotonic clock.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from heapq import nsmallest

from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.topology.tree import Cluster, Topology
from services.monitoring.policy import MISSED_POLLS, InventoryPolicy

__all__ = ["PollTimes"]

_FIRST_POLL_SECONDS = 15.0
_SOON_SECONDS = 0.5
_NAMED_AT_MOST = 20
_WATCHED_SECONDS = 600.0


class PollTimes:
    """``instances`` are those of the inventory, as they are at each call, ``unpolled`` those never polled."""

    def __init__(
        self,
        instances: Mapping[InstanceKey, Instance],
        unpolled: Set[InstanceKey],
        policy: InventoryPolicy,
    ) -> None:
        self.policy = policy
        self._unpolled = unpolled
        self._instances = instances
        self._added_at: dict[InstanceKey, float] = {}
        self._reported_at: dict[InstanceKey, float] = {}  # last report of its probe
        self._awaited_since: dict[InstanceKey, float] = {}
        self._awaited_by_any: tuple[float, tuple[InstanceKey, ...]] = (0.0, ())
        """By clusters without an id, and until when that counts."""

    def add(self, key: InstanceKey, now: float) -> None:
        self._added_at[key] = now

    def report(self, key: InstanceKey, now: float) -> None:
        """A probe has reported on this server."""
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

    def overdue(self, now: float, longest_interval: float) -> tuple[InstanceKey, ...]:
        """Servers that should be polled, and on which no probe has reported for three poll intervals.

        ``longest_interval``: seconds between polls of servers that do not answer, at most.
        """
        latest, reports = now - self.policy.missed_seconds, self._reported_at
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
            return now - at > MISSED_POLLS * longest_interval  # one that does not answer is polled less often

        return tuple(sorted(filter(is_overdue, late)))

    def awaiting_first(self, cluster: Cluster, topology: Topology, now: float) -> tuple[InstanceKey, ...]:
        """Servers that belong to a cluster, or may, and of which no poll has ended yet; the first of them.

        What the store has of them may be old: one of them may have transactions that no other server has.
        They are awaited for a while from the first call that names them; then they count as unreachable.
        """
        if not self._unpolled:
            self._awaited_since.clear()
            return ()
        if cluster.id:
            return self._awaited(self._unpolled & self._related(cluster, topology), now)
        # Its master was never polled, and any server may be its replica. There may be many such clusters.
        until, awaited = self._awaited_by_any
        if now >= until:
            awaited = self._awaited(self._unpolled, now)
            self._awaited_by_any = now + _SOON_SECONDS, awaited
        return awaited

    def _awaited(self, unpolled: Set[InstanceKey], now: float) -> tuple[InstanceKey, ...]:
        since = self._awaited_since
        awaited = [key for key in unpolled if now - since.setdefault(key, now) < _FIRST_POLL_SECONDS]
        return tuple(nsmallest(_NAMED_AT_MOST, awaited))

    def _related(self, cluster: Cluster, topology: Topology) -> set[InstanceKey]:
        related = {cluster.master_key, *cluster.instance_keys}
        for other in topology.clusters:
            if other.id == cluster.id:  # a fragment left by an earlier failover
                related.update(other.instance_keys)
        for key in cluster.instance_keys:
            related.update(self._instances[key].replicas if key in self._instances else ())
        return related

    def long_unseen(self, now: float, utc_limit: str, seconds: float) -> tuple[InstanceKey, ...]:
        """Servers last seen before ``utc_limit``, or never in ``seconds``; all watched for a while here.

        For a node that was itself away for so long every server is long unseen: it polls them first.
        """

        def is_unseen(key: InstanceKey, instance: Instance) -> bool:
            is_watched = instance.checked_at or self.policy.ignores_host(key)
            watched = now - self._added_at.get(key, now) if is_watched else 0.0
            if not instance.last_seen_timestamp:
                return watched > seconds
            return instance.last_seen_timestamp < utc_limit and watched > min(seconds, _WATCHED_SECONDS)

        return tuple(key for key, instance in self._instances.items() if is_unseen(key, instance))
