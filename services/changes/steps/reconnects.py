"""Handles a replica that does not connect after a step has started its IO thread."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.connection_room import make_room
from services.changes.steps.source_names import source_of
from services.model.channel import TOO_MANY_CONNECTIONS
from services.model.instance import Instance, ThreadState
from services.mysql.channels.replica_status import Receiver, ReplicaStatus
from services.mysql.errors import MySQLError
from services.mysql.session import FencedSession
from services.planning.plan import Step


@asynccontextmanager
async def expecting_reconnect(step: Step, env: Environment) -> AsyncIterator[None]:
    """Wrap the wait for a restarted IO thread. Its failure counts only if the source was reachable.

    A thread that was already failing does not count: each retry would restore a tag that a DBA has removed.
    """
    try:
        yield
    except StepFailedError:
        replica = env.state.before.get(step.instance)
        source = env.state.before.get(replica.master_key) if replica is not None else None
        was_reachable = source is None or not source.last_check_outcome.is_connection_failure
        if was_reachable and not (replica is not None and _is_retrying(replica)):
            await env.cluster.record_failed_reconnect(step.instance)
        raise


def _is_retrying(replica: Instance) -> bool:
    return replica.receiver_state is ThreadState.OTHER and bool(replica.last_io_errno)


async def retry_at_full_source(
    step: Step, env: Environment, replica: FencedSession, channel: ReplicaStatus | None
) -> None:
    """Under a durability policy, make room for an IO thread that a full source refused, and restart it."""
    if not env.is_managed or channel is None or channel.receiver is not Receiver.CONNECTING:
        return
    is_discarded = replica.dialect.mariadb and not channel.is_applying
    if channel.io_errno != TOO_MANY_CONNECTIONS or is_discarded:
        return
    await replica.act(replica.dialect.stop_receiver, step=str(step.number), timeout=env.timing.stop)
    with suppress(MySQLError):  # the thread must be started in any case
        await make_room(step, env, await env.sessions.on(source_of(channel, env)))
    await replica.act(replica.dialect.start_receiver, step=str(step.number), timeout=env.timing.stop)
