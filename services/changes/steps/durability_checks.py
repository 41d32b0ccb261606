"""Steps that verify the assumptions of a durability policy and store its record."""

from __future__ import annotations

import asyncio
import time

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.connection_room import commit_counters
from services.changes.steps.relay_logs import channel_of
from services.changes.steps.source_names import source_of
from services.model.coordinates import BinlogCoordinates, IncomparableCoordinatesError
from services.model.keys import NO_KEY, InstanceKey
from services.model.log_prefix import LogPrefix
from services.mysql.errors import MySQLError
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import AwaitOptions, BlockedOptions, DurabilityOptions

_BLOCKED_SECONDS = 1.0
_STILL_BLOCKED_SECONDS = 0.3
"""The shorter observation time, used when a poll has already seen commits wait for a second."""
_POLL_SECONDS = 0.02


@implements(StepKind.RECORD_DURABILITY)
async def record_durability(step: Step, env: Environment) -> None:
    """Store a master's durability record. In a failover, ``step.source`` is the master that it replaces."""
    if step.source == NO_KEY and not await env.cluster.is_master(step.instance):
        raise StepFailedError(step, "it is not the recorded master of its cluster")
    await env.cluster.store_durability(step.instance, step.options_as(DurabilityOptions).record)


@implements(StepKind.AWAIT_REPLICAS)
async def await_replicas(step: Step, env: Environment) -> None:
    options = step.options_as(AwaitOptions)
    (row,) = await (await env.sessions.on(step.instance)).binary_log_status()
    # Compare positions, because a GTID set omits commits that are acknowledged but not yet finished.
    end = BinlogCoordinates(str(row["File"]), int(row["Position"]))
    tasks = [asyncio.ensure_future(_wait_received(replica, end, step, env)) for replica in options.replicas]
    began = time.monotonic()
    try:
        while sum(task.done() and not task.result() for task in tasks) < options.count:
            waited = time.monotonic() - began
            if waited > env.timing.switch or all(task.done() for task in tasks):
                whys = (task.result() if task.done() else "it is still behind" for task in tasks)
                causes = (f"{key}: {why}" for key, why in zip(options.replicas, whys, strict=True) if why)
                raise StepFailedError(
                    step,
                    f"too few replicas are known to have its binary log up to {end}: {'; '.join(causes)}",
                )
            await env.supervisor.reconsider(step, waited)
            await asyncio.sleep(env.timing.poll)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _wait_received(replica: InstanceKey, end: BinlogCoordinates, step: Step, env: Environment) -> str:
    """Return "" once the replica has received the log, or else why that cannot be seen."""
    try:
        while channel := await channel_of(await env.sessions.on(replica)):
            if source_of(channel, env) != step.instance:
                break
            if channel.is_receiving and LogPrefix.up_to(channel.received) >= LogPrefix.up_to(end):
                return ""
            await asyncio.sleep(_POLL_SECONDS)
    except MySQLError as error:
        return f"it cannot be read ({error.reason})"
    except IncomparableCoordinatesError as error:
        return str(error)
    return f"it does not replicate from {step.instance}"


@implements(StepKind.CONFIRM_BLOCKED)
async def confirm_blocked(step: Step, env: Environment) -> None:
    """Confirm that the master's commits are blocked before semi-sync is weakened.

    A replica that is only reconnecting, or that only orchestray cannot reach, does not justify weakening it.
    """
    master, began = await env.sessions.on(step.instance), time.monotonic()
    _, before = await commit_counters(master)
    must_wait = step.options_as(BlockedOptions).needs_waiting_commits
    seconds = _STILL_BLOCKED_SECONDS if must_wait else _BLOCKED_SECONDS
    while (waited := time.monotonic() - began) < seconds:
        await env.supervisor.reconsider(step, waited)
        await asyncio.sleep(_POLL_SECONDS)
        waiting, acknowledged = await commit_counters(master)
        if acknowledged != before or (must_wait and not waiting):
            raise StepFailedError(step, "its commits are being acknowledged")
