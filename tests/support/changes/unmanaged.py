"""Scenario steps for a `SelfHealingCluster` without a durability policy, where the DBA sets up semi-sync."""

from __future__ import annotations

from contextlib import contextmanager

from tests.support.changes.dba_actions import (
    commit,
    detach,
    execute,
    follow,
    rows_of,
)
from tests.support.changes.healing import self_healing_cluster

UNMANAGED = {"InstancePollSeconds": 1, "RejoinPolicy": "report", "DurabilityPolicy": "unmanaged"}
ENABLE_LOSSLESS_SEMI_SYNC = (
    "SET GLOBAL rpl_semi_sync_source_timeout = 4294967295",
    "SET GLOBAL rpl_semi_sync_source_wait_point = 'AFTER_SYNC'",
    "SET GLOBAL rpl_semi_sync_source_enabled = 1",
)


ENABLE_SEMI_SYNC_REPLICA = ("SET GLOBAL rpl_semi_sync_replica_enabled = 1", "STOP REPLICA", "START REPLICA")


def wait_for_refusal(cluster, words):
    return cluster.until(lambda: words in (text := str(cluster.node.api("audit-recovery"))) and text, 60)


def watch_lossless(cluster, master, **settings):
    """Enable lossless semi-sync, wait until the node has seen it, and return the rows on all servers."""
    execute(master, *ENABLE_LOSSLESS_SEMI_SYNC)
    rows = commit(master)
    cluster.synchronise()
    cluster.start_node(**UNMANAGED | settings).await_record(*cluster.servers)
    cluster.until(lambda: cluster.rehearsal(master).get("Loss", {}).get("IsLossless"))
    return rows


@contextmanager
def semi_sync_cluster(binary, *replicas, **shape):
    """Yield a cluster in which every replica has semi-sync enabled."""
    with self_healing_cluster(binary, *replicas, **shape) as cluster:
        for replica in cluster.servers[1:]:
            execute(replica, *ENABLE_SEMI_SYNC_REPLICA)
        yield cluster


@contextmanager
def detach_replica_with_last_commits(cluster):
    """With the node down, let only the last server acknowledge some rows, and detach it.

    Yield the rows that all servers have, and all rows.
    """
    master, behind, holder = cluster.servers
    earlier = watch_lossless(cluster, master)
    with cluster.node_down():
        follow(cluster, holder, master)
        execute(behind, "STOP REPLICA IO_THREAD")
        rows = earlier | commit(master)
        cluster.until(lambda: rows_of(holder) == rows)
        detach(holder)
        yield earlier, rows


def await_polls(cluster, *servers):
    """Wait for several polls of each server, after which the cluster record shows its state."""
    for _ in range(4):
        before = {server: last_seen(cluster, server) for server in servers}
        cluster.until(lambda before=before: all(last_seen(cluster, s) != seen for s, seen in before.items()))


def last_seen(cluster, server):
    return cluster.node.api(f"instance/{server.key.hostname}/{server.port}")["LastSeenTimestamp"]
