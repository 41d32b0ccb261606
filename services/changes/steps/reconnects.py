"""Records a replica that does not reconnect after its IO thread was restarted."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.model.instance import Instance, ThreadState
from services.planning.plan import Step

__all__ = ["expecting_reconnect"]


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
