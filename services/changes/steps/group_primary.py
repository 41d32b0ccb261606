"""Asks a single-primary replication group to change its primary."""

from __future__ import annotations

import asyncio
import math
import time
from contextlib import suppress

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.takeover_checks import catch_up
from services.model.versions import Version
from services.mysql.errors import StatementError
from services.mysql.literals import quoted_text
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

_TIMEOUT_SINCE = (8, 0, 29)
_GLOBAL_READ_LOCKS = (
    "SELECT 1 FROM performance_schema.metadata_locks "
    "WHERE OBJECT_TYPE = 'GLOBAL' AND LOCK_TYPE = 'SHARED' AND LOCK_STATUS = 'GRANTED'"
)


async def check_not_locked(step: Step, env: Environment) -> None:
    """Fail if a backup holds the global read lock. In a quiet group, no backlog shows that."""
    with suppress(StatementError):  # the account may lack the grant
        if await (await env.sessions.on(step.instance)).read(_GLOBAL_READ_LOCKS):
            raise StepFailedError(
                step,
                "a session holds FLUSH TABLES WITH READ LOCK on it, so writes would hang: wait for that, or "
                "name another member with -d",
            )


@implements(StepKind.SET_GROUP_PRIMARY)
async def set_group_primary(step: Step, env: Environment) -> None:
    """Switch the primary. The group waits for open transactions, and blocks new ones meanwhile.

    The new primary takes no writes until it has applied its backlog, so it must catch up first.
    """
    session = await env.sessions.on(step.instance)
    if await session.is_read_only():  # otherwise this step is being repeated
        await check_not_locked(step, env)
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
