"""Ends or renews the downtimes of servers that were lost in a recovery.

Such a downtime lasts a year and is renewed until the server is back, meaning that it replicates within its
cluster or is the only master with the cluster's alias. Servers in a fragment, which an earlier failover left
attached to the old master, count as lost even though they replicate.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, replace

from services.host.times import add_seconds, utc_now
from services.model.instance import Instance
from services.model.records.recoveries import AuditEntry, ReportEvent
from services.model.records.registrations import Downtime
from services.model.topology.tree import Topology
from services.store.registrations import RegistrationStore

LOST_SECONDS = 365 * 86400.0
_RENEW_SECONDS = LOST_SECONDS - 86400.0
_MIN_AGE_SECONDS = 60.0


@dataclass(frozen=True, slots=True)
class DowntimeChanges:
    lifted: tuple[Downtime, ...]
    renewed: tuple[Downtime, ...]
    """The renewed downtimes, with their new end times."""


def due_changes(downtimes: Iterable[Downtime], topology: Topology, now: str) -> DowntimeChanges:
    """Return the downtimes to end or renew at ``now``. A downtime shorter than a year is never renewed."""
    lifted, renewed = [], []
    for downtime in downtimes:
        if not downtime.is_for_lost_server:
            continue
        instance = topology.instances.get(downtime.key)
        is_old = downtime.begins_at <= add_seconds(now, -_MIN_AGE_SECONDS)
        if is_old and instance is not None and _has_returned(instance, topology):
            lifted.append(downtime)
        elif _is_renewable(downtime) and downtime.ends_at < add_seconds(now, _RENEW_SECONDS):
            renewed.append(replace(downtime, ends_at=add_seconds(now, LOST_SECONDS)))
    return DowntimeChanges(tuple(lifted), tuple(renewed))


async def update_lost_downtimes(
    downtimes: tuple[Downtime, ...], topology: Topology, store: RegistrationStore, event: ReportEvent
) -> tuple[Downtime, ...]:
    """End or renew the due downtimes in the store, and return those that remain. Raises StoreError."""
    due = due_changes(downtimes, topology, utc_now())
    for downtime in due.lifted:
        message = f"{downtime.key} is back in its cluster: its downtime has ended"
        entry = AuditEntry(at=utc_now(), type="end-downtime", instance=downtime.key, message=message)
        if await store.end_downtime(downtime.key, entry):
            event("downtime", message, downtime.key, "")
    for downtime in due.renewed:
        await store.begin_downtime(downtime)
    return tuple(downtime for downtime in downtimes if downtime not in due.lifted)


def _is_renewable(downtime: Downtime) -> bool:
    return downtime.ends_at >= add_seconds(downtime.begins_at, LOST_SECONDS)


def _has_returned(instance: Instance, topology: Topology) -> bool:
    cluster = topology.cluster_of(instance.key)
    if not instance.is_last_check_valid or cluster is None or cluster.is_fragment:
        return False
    if instance.replication_running:
        return True
    clusters = Counter(other.alias for other in topology.clusters)
    return not instance.is_replica and instance.replication_depth == 0 and clusters[cluster.alias] == 1
