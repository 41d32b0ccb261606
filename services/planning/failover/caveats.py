"""Explains which server settings limit what a failover can guarantee."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from services.model.instance import Instance, ThreadState
from services.model.log_prefix import LogPrefix
from services.model.topology.merging import has_lossless_settings
from services.planning.failover.frozen_cluster import acknowledges
from services.planning.holdings import empty_set_for

__all__ = ["caveats"]

_RELAY_LOG_WARNING = (
    "a restart discards the relay log, so a failover is refused if such a replica crashes together with "
    "the master"
)
_SEMI_SYNC_REPLICA_CHECKS: tuple[tuple[Callable[[Instance], bool], str], ...] = (
    (
        lambda replica: (
            replica.sql_delay_seconds > 0
            or replica.has_replication_filters
            or replica.applier_state is ThreadState.STOPPED
        ),
        "semi-sync is enabled on {} (delayed, filtered or stopped): a failover is refused if only such a "
        "replica received the last commit; disable it there with disable-semi-sync-replica",
    ),
    (
        lambda replica: replica.using_mariadb_gtid,
        "MariaDB with GTID ignores relay_log_recovery and sync_relay_log on {}: " + _RELAY_LOG_WARNING,
    ),
    (
        lambda replica: replica.relay_log_recovery and not replica.using_mariadb_gtid,
        "relay_log_recovery is ON on {}: "
        + _RELAY_LOG_WARNING
        + "; set relay_log_recovery = OFF and sync_relay_log = 1",
    ),
    (
        lambda replica: not replica.restart_discards_relay_log and replica.sync_relay_log not in (None, 1),
        "sync_relay_log is not 1 on {}: a power loss can drop acknowledged writes there, so a failover is "
        "refused if such a replica restarts together with the master; set sync_relay_log = 1",
    ),
)


def caveats(master: Instance, replicas: Sequence[Instance]) -> Iterator[str]:
    if len(replicas) > 1 and isinstance(empty_set_for(master, replicas), LogPrefix):
        effect = (
            ", and without it commits on the new master may hang" if has_lossless_settings(master) else ""
        )
        yield f"without GTID, a replica that is behind the promoted one is lost{effect}: enable GTID"
    if not has_lossless_settings(master):
        return
    for applies, text in _SEMI_SYNC_REPLICA_CHECKS:
        if names := [str(replica.key) for replica in replicas if acknowledges(replica) and applies(replica)]:
            yield text.format(", ".join(names))
    if names := [str(server.key) for server in (master, *replicas) if server.sync_binlog not in (None, 1)]:
        yield (
            f"sync_binlog is not 1 on {', '.join(names)}: after a power loss, the binary log there can lack "
            "acknowledged writes"
        )
