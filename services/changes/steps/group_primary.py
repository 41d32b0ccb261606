"""Asks a single-primary replication group to change its primary."""

from __future__ import annotations

import asyncio
import math
import time

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.takeover_checks import catch_up
from services.model.versions import Version
from services.mysql.literals import quoted_text
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

_TIMEOUT_SINCE = (8, 0, 29)


@implements(StepKind.SET_GROUP_PRIMARY)
async def set_group_primary(step: Step, env: Environment) -> None:
    """Switch the primary. The group waits for open transactions, and blocks new ones meanwhile.

    The new primary takes no writes until it has applied its backlog, so it must catch up first.
    """
    session = await env.sessions.on(step.instance)
    if await session.is_read_only():  # otherwise this step is being repeated
        await catch_up(step, env, session, await env.sessions.on(step.source))
    (row,) = await session.read("SELECT @@global.server_uuid AS id, @@global.version AS version")
    has_timeout = Version.parse(row["version"]).numbers >= _TIMEOUT_SINCE
    timeout = f", {math.ceil(env.timing.obstacles)}" if has_timeout else ""
    statement = f"SELECT group_replication_set_as_primary({quoted_text(row['id'])}{timeout})"
    await session.act(statement, step=str(step.number), timeout=env.timing.prepare)
    deadline, backoff = time.monotonic() + env.timing.catch_up, env.timing.polling()
    while await session.is_read_only():
        if time.monotonic() > deadline:
            raise StepFailedError(step, "it is the primary, but is still read-only: see its error log")
        await asyncio.sleep(backoff.next())
