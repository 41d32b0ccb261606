"""The cluster of a dead master once its replicas receive nothing any more: what a promotion is decided on."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey

__all__ = ["Frozen", "acknowledges", "indirect_replicas", "is_spared", "was_never_seen"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Frozen:
    """What is known once the receivers are stopped."""

    cluster_id: str
    failed: Instance
    """As last seen alive."""
    reachable: tuple[Instance, ...]
    """Direct replicas, read afresh; their receivers are stopped."""
    unreachable: tuple[Instance, ...]
    """Direct replicas that could not be stopped, as last seen."""
    seen: tuple[Instance, ...] = ()
    """The reachable ones as they were last seen before, if they were."""
    why: Mapping[InstanceKey, str] = field(default_factory=dict)
    """Why each of the unreachable ones is left out."""
    below: tuple[Instance, ...] = ()
    """The other servers of the cluster and the master's side replicas, as last seen."""
    strays: tuple[Instance, ...] = ()
    """Recorded members that appear in other clusters, and their sources."""


def acknowledges(replica: Instance) -> bool:
    # The setting takes effect when a receiver connects; the status is that of the last connection.
    return replica.semi_sync_replica_enabled or replica.semi_sync_replica_status


def was_never_seen(failed: Instance) -> bool:
    """It was already down at the first poll, so its settings are unknown."""
    return not failed.seen_at and not failed.last_seen_timestamp and failed.version == "Unknown"


def indirect_replicas(master: Instance, cluster: Iterable[Instance]) -> tuple[Instance, ...]:
    return tuple(one for one in cluster if master.key not in (one.key, one.master_key))


def is_spared(replica: Instance) -> bool:
    """Its receiver is stopped last: MariaDB cannot restart it without losing the relay log, if the SQL thread
    is stopped too."""
    is_stalled = replica.using_mariadb_gtid and replica.applier_state is ThreadState.STOPPED
    return is_stalled and replica.receiver_state is not ThreadState.STOPPED
