"""The state of a failed master's cluster after the IO threads have stopped. Promotions are planned on it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from services.model.instance import Instance, ThreadState
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey


@dataclass(frozen=True, slots=True, kw_only=True)
class FrozenCluster:
    """A snapshot of the cluster, taken after the replicas' IO threads have been stopped."""

    cluster_id: str
    failed: Instance
    """The failed master, as of its last successful poll."""
    reachable: tuple[Instance, ...]
    """The direct replicas, read again after their IO threads were stopped."""
    unreachable: tuple[Instance, ...]
    """The direct replicas whose IO threads could not be stopped, as of their last poll."""
    seen: tuple[Instance, ...] = ()
    """The reachable replicas as of their last poll before the freeze, where there was one."""
    why: Mapping[InstanceKey, str] = field(default_factory=dict)
    """The reason why each unreachable replica is excluded."""
    below: tuple[Instance, ...] = ()
    """The cluster's other servers and the master's side replicas, as of their last poll."""
    strays: tuple[Instance, ...] = ()
    """Recorded members that appear in other clusters, and their sources."""

    @property
    def members(self) -> tuple[Instance, ...]:
        """Return every server but the failed master, once."""
        servers = (*self.strays, *self.below, *self.unreachable, *self.reachable)
        return tuple({server.key: server for server in servers if server.key != self.failed.key}.values())


def acknowledges(replica: Instance) -> bool:
    # The setting takes effect when the IO thread connects, and the status reflects the last connection.
    return replica.semi_sync_replica_enabled or replica.semi_sync_replica_status


def was_never_seen(failed: Instance) -> bool:
    """Return whether the master was already down at the first poll, so that its settings are unknown."""
    return not failed.seen_at and not failed.last_seen_timestamp and failed.version == "Unknown"


def with_recorded_semi_sync(frozen: FrozenCluster) -> FrozenCluster:
    """Take the semi-sync settings of a master that this node never polled from the cluster record.

    A new raft member or a restored store has the record, but no polls. The record may be old, so it counts
    only if a replica still has semi-sync enabled and the successor will have a replica. It never shows that
    semi-sync lasted until the failure, which would allow relay logs to be discarded.
    """
    failed = frozen.failed
    if (
        not was_never_seen(failed)
        or len(frozen.reachable) < 2
        or not any(map(acknowledges, frozen.reachable))
    ):
        return frozen
    settings = failed.cluster_record.semi_sync_fields
    return replace(frozen, failed=with_fields(failed, {**settings, "semi_sync_unbroken": False}))


def indirect_replicas(master: Instance, cluster: Iterable[Instance]) -> tuple[Instance, ...]:
    return tuple(server for server in cluster if master.key not in (server.key, server.master_key))


def is_stop_deferred(replica: Instance) -> bool:
    """Return whether to stop the IO thread last: MariaDB loses its relay log if both threads are stopped."""
    is_stalled = replica.using_mariadb_gtid and replica.applier_state is ThreadState.STOPPED
    return is_stalled and replica.receiver_state is not ThreadState.STOPPED
