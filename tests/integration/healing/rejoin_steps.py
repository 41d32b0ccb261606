"""Settings and steps for tests in which a `LiveNode` rejoins an old master."""

from __future__ import annotations

from services.sandbox.server import MySQLServer
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.nodes.live_node import LiveNode


def rejoin_settings(harness: RecoveryHarness, policy: str) -> dict[str, object]:
    account = harness.topology.accounts.replication
    return {
        "RejoinPolicy": policy,
        "InstancePollSeconds": 1,
        "ReplicationCredentialsQuery": f"SELECT '{account.user}' AS user, '{account.password}' AS password",
    }


async def fail_over(node: LiveNode, harness: RecoveryHarness) -> MySQLServer:
    """Kill the master, wait for the failover to finish, and return the new master."""
    harness.master.kill()
    await node.until(lambda: node.promoted_to)
    await node.until(lambda: not node.coordinator.busy_clusters)
    return harness.server(node.promoted_to[0])
