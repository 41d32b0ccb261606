"""Ends a failover: moves the replicas that have become reachable, and detaches those that stay lost."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace

from services.changes.environment import Environment
from services.changes.executor import Executor
from services.changes.failover.replica_reads import read_replica, reread_replicas
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.errors import MySQLError
from services.planning.failover.failover_plan import plan_freeze
from services.planning.failover.late_followers import Promotion, plan_late_followers
from services.planning.plan import Step
from services.planning.step_kinds import StepKind


@dataclass(slots=True)
class SecondLook:
    verdicts: dict[InstanceKey, str] = field(default_factory=dict)
    """Why each replica that was judged stays lost, or "" if it follows the new master."""
    unjudged: set[InstanceKey] = field(default_factory=set)
    """The replicas that are still unreachable."""
    acknowledging: set[InstanceKey] = field(default_factory=set)


async def look_again(
    env: Environment,
    promotion: Promotion,
    late: Sequence[Instance],
    repoints: Sequence[Step],
    first_step: int,
) -> SecondLook:
    """Judge the replicas that were unreachable, and repeat the ``repoints`` that lost their connection.

    The steps are not journalled as a plan: a resumed failover judges the replicas again.
    """
    executor = Executor(env)
    look = await _move_late_replicas(env, executor, promotion, late, first_step)
    failures = await executor.run(repoints)
    await executor.flush()
    look.unjudged.update(step.instance for step, _ in executor.disconnected)
    look.verdicts |= {step.instance: failures.get(step.instance, "") for step in repoints}
    look.acknowledging |= {step.instance for step in repoints if step.semi_sync_replica} - failures.keys()
    return look


async def _move_late_replicas(
    env: Environment, executor: Executor, promotion: Promotion, late: Sequence[Instance], first_step: int
) -> SecondLook:
    look, frozen, successor = SecondLook(), promotion.frozen, promotion.successor
    waiting = []

    async def read(replica: Instance) -> None:
        try:
            now = await read_replica(env, replica)
        except MySQLError:
            look.unjudged.add(replica.key)
            return
        if now.master_key == frozen.failed.key:
            waiting.append(now)
        elif now.master_key == successor and now.replication_running:  # moved before an interruption
            look.verdicts[replica.key] = ""

    await asyncio.gather(*map(read, late))
    if not waiting:
        return look
    freeze = plan_freeze(frozen.cluster_id, frozen.failed, waiting).steps
    unstopped = await executor.run([replace(step, number=first_step + step.number) for step in freeze])
    stopped = await reread_replicas(env, replace(frozen, reachable=tuple(waiting), unreachable=()), unstopped)
    look.unjudged.update(replica.key for replica in stopped.unreachable)
    plan = plan_late_followers(promotion, stopped.reachable, first_step + len(freeze) + 1)
    failures = await executor.run(plan.steps)
    look.unjudged.update(step.instance for step, _ in executor.disconnected)
    look.verdicts |= {key: why or failures.get(key, "") for key, why in plan.verdicts.items()}
    look.acknowledging = {step.instance for step in plan.steps if step.semi_sync_replica} - failures.keys()
    return look


async def detach_lost(
    env: Environment,
    executor: Executor,
    failed: InstanceKey,
    lost: Sequence[InstanceKey],
    first_step: int,
    *,
    kept: Collection[InstanceKey],
) -> None:
    """Detach lost replicas, so that they cannot reconnect to the failed master. Report any failures."""
    steps = [
        Step(
            number=number,
            stage=1,
            kind=StepKind.DETACH,
            instance=key,
            source=failed,
            required=False,
            what=f"detach it from {failed}",
        )
        for number, key in enumerate(lost, start=first_step)
        if key not in kept
    ]
    failures = dict.fromkeys(kept, "that would discard its relay log") | await executor.run(steps)
    await executor.flush()
    for key in lost:
        done = f"could not be detached: {failures[key]}" if key in failures else "is detached"
        await env.journal.note(f"{key} is lost and {done}")
