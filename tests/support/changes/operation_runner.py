"""Run operations on real servers as the leader does, in the test's event loop."""

from __future__ import annotations

import time
from contextlib import asynccontextmanager
from functools import partial

from services.changes.cluster_view import ClusterView
from services.changes.operation_run import OperationRun
from services.changes.results import ChangeResult
from services.model.keys import NO_KEY, InstanceKey
from services.model.topology.tree import TreePolicy, derive
from services.operations.service import OperationService
from services.planning.operations.kinds import plan_operation
from services.planning.operations.request import OperationPolicy, OperationRequest
from services.planning.operations.result import OperationResult
from services.planning.plan import Plan
from services.sandbox.server import MySQLServer
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.nodes.live_node import LiveNode, live_node


async def run_operation(
    harness: RecoveryHarness, name: str, server: MySQLServer, argument: str = ""
) -> ChangeResult:
    """Plan and execute an operation on the servers of a `RecoveryHarness`, with its journal."""
    await harness.poll_all()
    seen = tuple(derive(harness.seen.values(), [], TreePolicy(), 100.0).instances.values())
    request = OperationRequest(name=name, key=server.key, argument=argument)
    plan = plan_operation(request, seen, OperationPolicy())
    assert isinstance(plan, Plan), str(plan)
    env = harness.environment()
    env.sessions.register_instances(seen)
    try:
        return await OperationRun(env).run(plan, seen)
    finally:
        await env.sessions.close()


class OperationRunner:
    """Requests operations from a `LiveNode`."""

    def __init__(self, node: LiveNode) -> None:
        self.node = node
        self.servers = node.topology.servers
        self.polls = 0
        """The number of times that an operation has waited for a poll of all servers."""
        self._operations = OperationService(node.coordinator)

    async def __call__(
        self,
        name: str,
        server: MySQLServer,
        other: InstanceKey = NO_KEY,
        *,
        argument: str = "",
        force: bool = False,
        dry_run: bool = False,
        plan: str = "",
    ) -> OperationResult:
        request = OperationRequest(
            name=name, key=server.key, other=other, argument=argument, force=force, plan=plan, by="somebody"
        )
        view_of = partial(self._view, server.key)
        return await self._operations.run(request, self.node.lease, view_of, dry_run=dry_run)

    async def _view(self, key: InstanceKey, _others: tuple[InstanceKey, ...]) -> ClusterView:
        self.polls += 1
        began = time.monotonic()
        self.node.request_poll(*self.node.keys, burst=False)
        await self.node.until(
            lambda: all(
                instance.checked_at >= began or instance.may_be_waiting_for_ack
                for instance in map(self.node.seen, self.node.keys)
            )
        )
        (view,) = (view for view in self.node.views() if view.instance(key) is not None)
        return view


@asynccontextmanager
async def operation_runner(topology, folder, **settings):
    """Yield an `OperationRunner` whose node monitors these servers and knows their replication account."""
    settings = {"ReplicationCredentialsQuery": topology.flavour.account_query, **settings}
    async with live_node(topology, folder, **settings) as node:
        yield OperationRunner(node)
