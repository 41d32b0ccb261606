"""A cluster under a `DurabilityPolicy`, watched by a node without Ray."""

from __future__ import annotations

import asyncio
import contextlib

from services.planning.failover.rehearsal import rehearse
from services.planning.operations.request import OperationRequest
from services.policies.recovery import promotion_policy
from tests.support.changes.dba_actions import commit
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.sick_replicas import (
    threads_of,
)
from tests.support.findings import advice_of
from tests.support.nodes.live_node import CLUSTER, live_node


class Watched:
    """A cluster under a `DurabilityPolicy`, with a node in the test's event loop."""

    def __init__(self, cluster, node):
        self.cluster, self.node, self.until = cluster, node, node.until
        self.master, self.sick, *self.others = cluster.servers

    def acknowledges(self, replica):
        is_on = replica.status(replica.flavour.to_dialect("Rpl_semi_sync_replica_status")) == "ON"
        return is_on and threads_of(replica)[0] == "Yes"

    async def settle(self, master, *replicas):
        def is_settled():
            seen = self.node.seen(master.key)
            recorded = set(seen.durability.replicas) & {server.key for server in self.cluster.running}
            is_protected = seen.durability.is_protected and seen.semi_sync_unbroken
            return is_protected and recorded == {replica.key for replica in replicas}

        await self.until(lambda: is_settled() and all(map(self.acknowledges, replicas)), 40)

    async def commit(self, master):
        return await asyncio.to_thread(commit, master)

    async def until_advice(self, server, code):
        def advice():
            findings = (finding for view in self.node.views() for finding in view.findings)
            own = (advice_of(found) for found in findings if found.analyzed_instance_key == server.key)
            return next(own, {}).get(code, "")

        await self.until(advice)
        return advice()

    def rehearsal(self):
        master, *replicas = (self.node.seen(server.key) for server in self.cluster.servers)
        return rehearse(CLUSTER, master, replicas, promotion_policy(self.node.settings))

    async def operate(self, name, server):
        return await self.node.operations.operate(
            OperationRequest(name=name, key=server.key), self.node.lease
        )


@contextlib.asynccontextmanager
async def watched(binary, folder, replicas=2, options=None, **settings):
    with self_healing_cluster(binary, replicas, options=options or {}) as cluster:
        defaults = {
            "DurabilityPolicy": "lossless",
            "InstancePollSeconds": 1,
            "ReplicationCredentialsQuery": cluster.topology.account_query,
        }
        async with live_node(cluster.topology, folder, **defaults | settings) as node:
            setup = Watched(cluster, node)
            await setup.settle(*cluster.servers)
            yield setup
