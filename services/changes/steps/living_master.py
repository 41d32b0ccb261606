"""Sets a master that is still up read-only before it is replaced.

If that fails, or no replica catches up, the recovery stops and the master is made writable again. Two servers
are therefore never writable at once, and no transaction is lost. A master that exits during this step, as
MySQL does on a full disk, is treated as a dead master.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.promotion_actions import fence_and_read
from services.model.holdings import empty_set_for, executed_by, replica_transactions
from services.model.instance import Instance
from services.model.log_prefix import LogPrefix
from services.mysql.errors import LostError, MySQLError
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

_CONNECT_ATTEMPTS = 3


@implements(StepKind.FENCE_LIVE_MASTER)
async def fence_live_master(step: Step, env: Environment) -> None:
    replicas = [server for key, server in env.state.before.items() if key != step.instance]
    if isinstance(empty_set_for(Instance(key=step.instance), replicas), LogPrefix):
        raise StepFailedError(
            step, "it was not set read-only: without GTID it is unknown which replica has caught up"
        )
    for _ in range(_CONNECT_ATTEMPTS):
        try:
            session = await env.sessions.reconnect(step.instance, or_admin_port=True)
            executed = str(await fence_and_read(step, env, session))
        except LostError:
            continue
        except MySQLError as error:
            raise StepFailedError(step, f"it could not be set read-only: {error.reason}") from None
        await env.decide(step, executed)
        master = Instance(key=step.instance, executed_gtid_set=executed)
        missing = await _wait_for_any_replica(master, replicas, env)
        if missing:
            raise StepFailedError(step, f"no replica has caught up with it: {missing}")
        await env.journal.note(f"{step.instance} is read-only, and a replica has caught up")
        return
    raise StepFailedError(step, "it drops every connection and could not be set read-only")


async def _wait_for_any_replica(master: Instance, replicas: Sequence[Instance], env: Environment) -> str:
    """Wait for a replica to catch up and return "". On timeout, return what the most advanced one lacks."""
    deadline, none = time.monotonic() + env.timing.switch, empty_set_for(master, replicas)
    executed = executed_by(master, like=none)
    while True:
        reads = await asyncio.gather(*(_reread(replica, env) for replica in replicas), return_exceptions=True)
        missing = [
            executed - holdings.executed - holdings.retrieved
            for holdings in (
                replica_transactions(master, read, none) for read in reads if isinstance(read, Instance)
            )
        ]
        if not all(missing):
            return ""
        if time.monotonic() > deadline:
            return str(min(missing, key=lambda gap: gap.count)) if missing else "none is reachable"
        await asyncio.sleep(10 * env.timing.poll)


async def _reread(replica: Instance, env: Environment) -> Instance:
    session = await env.sessions.on(replica.key)
    return await session.read_replica(replica, timeout=env.timing.statement)
