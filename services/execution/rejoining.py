"""Makes a deposed master, a lost replica or a rebuilt server a replica of the cluster's master."""

from __future__ import annotations

import re

from services.execution.environment import Environment
from services.execution.errors import StepFailedError
from services.execution.following import follow
from services.execution.relay_logs import channel_and_executed, executed_on, read_text, retrieved_by
from services.mysql.session import ActingSession
from services.planning.plan import Step
from services.topology.keys import InstanceKey
from services.topology.plurals import many
from services.topology.rejoining import forgotten
from services.topology.transactions import TransactionSet

__all__ = ["check_no_extra", "rejoin"]


async def rejoin(step: Step, env: Environment) -> None:
    """``argument`` is the server whose account and settings it gets, ``gtid_set`` what it had as a master.

    What the deposed master has is read first: it takes no writes, so nothing is added to it meanwhile.
    """
    session = await env.sessions.on(step.instance)
    if not await session.is_read_only():
        raise StepFailedError(step, "it takes writes")
    executed = await executed_on(session)
    theirs = await _logged_on(await env.sessions.on(step.source))
    own = executed - theirs
    if own:
        raise StepFailedError(
            step, f"it has {many(own.count, 'transaction')} that {step.source} lacks: {own}"
        )
    # A fresh copy has been compared with its donor, which may have had no transactions.
    if step.gtid_set and (reason := forgotten(read_text(session, step.gtid_set), executed, theirs)):
        raise StepFailedError(step, reason)
    await follow(step, env, like=InstanceKey.parse(step.argument))


async def check_no_extra(step: Step, env: Environment) -> None:
    """Neither executed nor in its relay log, beyond what ``source`` has and ``gtid_set`` allows."""
    session = await env.sessions.on(step.instance)
    channel, held = await channel_and_executed(session)
    if channel is not None:
        held = held | read_text(session, retrieved_by(channel))
    if (
        extra := held
        - await _logged_on(await env.sessions.on(step.source))
        - read_text(session, step.gtid_set)
    ):
        raise StepFailedError(step, f"it has {extra}, which {step.source} lacks")


async def _logged_on(master: ActingSession) -> TransactionSet:
    """A commit that waits for semi-sync reaches replicas before MySQL counts it as executed."""
    if master.dialect.mariadb:
        return await executed_on(master)
    (row,) = await master.read("SELECT @@global.gtid_owned AS owned")  # first: it may be executed meanwhile
    return read_text(master, re.sub(r"#\d+", "", row["owned"] or "")) | await executed_on(master)
