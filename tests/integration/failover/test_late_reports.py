"""Polls and views from before a failover can arrive after it on a busy node. They must start nothing."""

import signal
import time
from dataclasses import replace

import pytest

from services.changes.errors import TryAgainError
from tests.support.changes.healing import self_healing_cluster
from tests.support.nodes.live_node import live_node

NO_BLOCK = {"RecoveryPeriodBlockSeconds": 0, "RecoveryPeriodBlockMinutes": 0}


async def test_stale_views_and_polls_start_no_second_recovery(make_cluster, tmp_path):
    harness = make_cluster()
    async with live_node(harness.topology, tmp_path, **NO_BLOCK) as node:
        views, polls, start_due, observe = (
            [],
            [],
            node.coordinator.start_due_recoveries,
            node.inventory.observe,
        )

        def keep_polls(observations, **times):
            polls.extend((seen, time.monotonic()) for seen in observations if not node.promoted_to)
            return observe(observations, **times)

        node.coordinator.start_due_recoveries = lambda view: views.append(view) or start_due(view)
        node.inventory.observe = keep_polls
        harness.master.kill()
        await node.until(lambda: node.messages_containing("promoted") and not node.coordinator.busy_clusters)
        view, finding = next((view, entry) for view in views for entry in view.findings if entry.actionable)
        (successor,) = node.promoted_to

        seen, arrived_at = next(poll for poll in reversed(polls) if poll[0].key == successor)
        node._report(replace(seen, age_seconds=seen.age_seconds + time.monotonic() - arrived_at))
        assert not node.seen(successor).is_replica
        start_due(view)
        assert not node.coordinator.busy_clusters
        with pytest.raises(TryAgainError):
            await node.coordinator.recover_now(view, finding)
        assert len(await node.recoveries()) == len(node.messages_containing(": recovering")) == 1


@pytest.mark.with_ray
@pytest.mark.long
def test_a_failover_during_which_the_topology_actor_stalls_is_not_repeated(server_binary, tmp_path):
    with self_healing_cluster(server_binary) as cluster:
        master, *replicas = cluster.servers
        started, resume = tmp_path / "started", tmp_path / "resume"
        hook = f"touch {started}; while [ ! -e {resume} ]; do sleep 0.05; done"
        node = cluster.start_node(FenceProcesses=[hook], RestartLeaderAfterSeconds=30).node
        cluster.wait_settled()
        topology = node.actor("topology")
        master.kill()
        cluster.until(started.exists)
        topology.signal(signal.SIGSTOP)
        try:
            resume.touch()
            successor = cluster.master(replicas)
            (other,) = set(replicas) - {successor}
            cluster.until(lambda: cluster.source_of(other) == successor.port)
            cluster.until(lambda: [entry for entry in node.api("audit-recovery") if entry["IsSuccessful"]])
            time.sleep(1.5)  # long enough for its periodic analysis to be due before the waiting reports
        finally:
            topology.signal(signal.SIGCONT)
        cluster.wait_settled({other})
        assert len(node.api("audit-recovery")) == node.log_text.count(": recovering") == 1, node.log_text
        assert "is not recovered" not in node.log_text and "NotReplicating" not in node.log_text, (
            node.log_text
        )
