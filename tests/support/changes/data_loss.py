"""A `SelfHealingCluster` whose failover is refused because acknowledged rows would be lost."""

from __future__ import annotations

from tests.support.changes.dba_actions import (
    commit,
    execute,
)

SETTINGS = {"InstancePollSeconds": 1, "RejoinPolicy": "report", "ClusterNameToAlias": {".": "shop"}}


def lose_five_rows(cluster):
    """Leave only a replica that lacks five acknowledged rows, and wait for the refusal."""
    master, holder, behind = cluster.servers
    execute(behind, "STOP REPLICA IO_THREAD")
    rows = commit(master, 2)
    cluster.node.api(f"refresh/{master.host}/{master.port}")
    rows |= commit(master, 3)
    holder.kill()
    master.kill()
    execute(behind, "START REPLICA IO_THREAD")
    cluster.node.wait_for_log("refused \\(rule", 40)
    return rows
