"""Planned takeovers on the servers of a `RecoveryHarness`, with the leader's planner and executor."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from services.changes.environment import Environment
from services.changes.operation_run import OperationRun
from services.changes.results import ChangeResult
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.topology.tree import TreePolicy, derive
from services.planning.operations.takeover import TakeoverPolicy, plan_takeover
from services.planning.plan import Plan
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import RecoveryHarness


async def take_over(
    harness: RecoveryHarness,
    designated: InstanceKey = NO_KEY,
    *,
    master: InstanceKey = NO_KEY,
    argument: str = "",
) -> ChangeResult:
    """Promote a replica in place of ``master``, by default the topology's original master."""
    await harness.poll_all()
    seen = _derived(harness)
    policy = TakeoverPolicy(may_choose=True)
    key = harness.master.key if master == NO_KEY else master
    plan = plan_takeover(seen[key], list(seen.values()), policy, designated, argument=argument)
    assert isinstance(plan, Plan), plan
    env = _environment(harness)
    try:
        await env.sessions.prepare(seen.values())
        return await asyncio.wait_for(OperationRun(env).run(plan, list(seen.values())), 30)
    finally:
        await env.commit_locks.release_all()
        await env.sessions.close()


async def resume(harness: RecoveryHarness, lease: FakeLease) -> ChangeResult:
    """Resume the takeover from the journal, as the leader of a later term does."""
    env = _environment(harness, lease)
    try:
        return await asyncio.wait_for(OperationRun(env).resume(list(harness.journal.entries)), 30)
    finally:
        await env.sessions.close()


def _derived(harness: RecoveryHarness) -> dict[InstanceKey, Instance]:
    return dict(derive(harness.seen.values(), [], TreePolicy(), 100.0).instances)


def _environment(harness: RecoveryHarness, lease: FakeLease | None = None) -> Environment:
    return replace(harness.environment(lease), credentials_query=harness.topology.flavour.account_query)
