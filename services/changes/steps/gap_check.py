"""Keeps a MariaDB server from following a master whose binary log lacks transactions that it needs.

The planners check this on polls. This check runs on fresh reads, just before the channel is changed.
"""

from __future__ import annotations

from dataclasses import replace

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.relay_logs import executed_on
from services.model.binlog_gap import binlog_gap, gap_message, missing_from_gap, without_unlogged_history
from services.model.instance import Instance
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.rejoin_state import rebuild_advice
from services.model.transactions import TransactionSet
from services.mysql.errors import ConnectError
from services.mysql.protocol.column_values import flag
from services.mysql.session import FencedSession
from services.planning.plan import Step

# In this order, a transaction that is being applied and logged never looks unlogged.
_GAP_QUERY = (
    "SELECT @@global.gtid_slave_pos AS applied, @@global.gtid_binlog_state AS logged, "
    "@@global.log_slave_updates AS logs_updates, @@global.server_id AS id, @@global.version AS version"
)


async def unlogged_on_source(step: Step, env: Environment, session: FencedSession) -> TransactionSet:
    """Return the transactions that the server lacks, and that ``step.source`` has applied but not logged."""
    source = await _read_source(step, env) if session.dialect.mariadb else None
    if source is None or not binlog_gap(source):
        return MariadbGtidSet.EMPTY
    return missing_from_gap(str(await executed_on(session)), source)


async def check_past_gap(step: Step, env: Environment, session: FencedSession) -> None:
    """Raise StepFailedError if the server would silently skip transactions of ``step.source``."""
    if missing := await unlogged_on_source(step, env, session):
        why = gap_message(missing, Instance(key=step.source, version="MariaDB"))
        raise StepFailedError(step, f"it {why}: {rebuild_advice(Instance(key=step.instance))}")


async def without_source_history(
    step: Step, env: Environment, session: FencedSession, extra: TransactionSet
) -> TransactionSet:
    """Remove from the server's ``extra`` transactions those that ``step.source`` has applied unlogged."""
    source = await _read_source(step, env) if extra and session.dialect.mariadb else None
    return extra if source is None else without_unlogged_history(extra, await executed_on(session), source)


async def _read_source(step: Step, env: Environment) -> Instance | None:
    """Read the source's GTID state. Return None if the polls rule out a gap, which saves a round trip."""
    polled = env.state.before.get(step.source, Instance(key=step.source))
    if polled.log_replica_updates_enabled and not binlog_gap(polled):
        return None
    try:
        source = await env.sessions.on(step.source)
    except ConnectError:
        return polled  # it is no reason to fail: only a dead master's replicas can replace it
    if not source.dialect.mariadb:
        return None
    (row,) = await source.read(_GAP_QUERY)
    return replace(
        polled,
        gtid_slave_pos=str(row["applied"]),
        gtid_binlog_state=str(row["logged"]),
        log_replica_updates_enabled=flag(row["logs_updates"]),
        server_id=int(row["id"]),
        version=str(row["version"]),
    )
