"""Clears a server's host cache, which blocks a host after ``max_connect_errors`` failed handshakes.

The connections that clients give up while a server hangs count as such, once it accepts them.
"""

from __future__ import annotations

from services.changes.environment import Environment
from services.changes.steps.actions import implements
from services.mysql.protocol.column_values import flag
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind


@implements(StepKind.CLEAR_HOST_CACHE)
async def clear_host_cache(step: Step, env: Environment) -> None:
    # An ordinary session would kill the one that fences a deposed master.
    session = await env.sessions.independent(step.instance, purpose="hosts")
    try:
        (row,) = await session.read("SELECT @@global.skip_name_resolve AS is_unused")
        if not flag(row["is_unused"]):
            await flush_hosts(step, env, session)
    finally:
        await session.close()


async def flush_hosts(step: Step, env: Environment, session: FencedSession) -> None:
    # MySQL 8.4 has no FLUSH HOSTS, and TRUNCATE needs DROP. Setting the size clears the cache too.
    resize = "SET GLOBAL host_cache_size = @@global.host_cache_size"
    await session.act("FLUSH LOCAL HOSTS" if session.dialect.mariadb else resize, step=str(step.number))
    env.state.side_effects.append(f"cleared the host cache of {session.key}, so that it blocks no host")
