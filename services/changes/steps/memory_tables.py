"""Removes the errant transactions in which a restarted server has logged that its MEMORY tables are empty."""

from __future__ import annotations

from dataclasses import replace

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.binary_log_reset import reset_binary_logs
from services.changes.steps.relay_logs import executed_on
from services.changes.steps.single_transactions import inject_empty
from services.model.gtid import GtidSet
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.memory_tables import MemoryTables
from services.model.plurals import name_list
from services.model.transactions import TransactionSet
from services.mysql.binlogs.binlog_dump import DumpError
from services.mysql.binlogs.memory_tables import open_memory_tables, prove_emptying, read_memory_tables
from services.mysql.literals import quoted_text
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.rejoin.rewind_checks import ordered_gtids
from services.planning.step_kinds import StepKind

_READ_SECONDS = 60.0


@implements(StepKind.RECONCILE_MEMORY)
async def reconcile_memory_tables(step: Step, env: Environment) -> None:
    """``step.source`` is the master. On MariaDB, ``step.gtid_set`` is what the server wrote as a master."""
    session = await env.sessions.on(step.instance)
    found = await read_memory_tables(step.instance, env.login)
    await open_memory_tables(step.instance, env.login, found)
    if session.dialect.mariadb:
        await _remove_from_state(step, env, session, found)
        return
    (row,) = await session.read("SELECT @@global.server_uuid AS uuid, @@global.gtid_executed AS executed")
    own = GtidSet.parse(row["executed"]).only([row["uuid"]])
    if errant := own - GtidSet.parse(str(await executed_on(await env.sessions.on(step.source)))):
        await _prove(step, env, errant, found)
        await inject_empty(replace(step, instance=step.source, gtid_set=str(errant)), env)


async def _prove(step: Step, env: Environment, errant: TransactionSet, found: MemoryTables) -> None:
    gtids = errant.single_line()
    try:
        tables = await prove_emptying(step.instance, env.login, errant, found, timeout=_READ_SECONDS)
    except DumpError as error:
        raise StepFailedError(
            step, f"its errant transactions {gtids} were left alone, because {error}: see `orchestray show`"
        ) from None
    effect = f"emptied {name_list(tables)}" if tables else "set the password of a local account"
    await env.journal.note(f"{step.instance}: {gtids} only {effect}")


async def _remove_from_state(
    step: Step, env: Environment, session: FencedSession, found: MemoryTables
) -> None:
    """Only a reset of its binary logs takes a GTID out of a MariaDB server's state."""
    dialect, number = session.dialect, str(step.number)
    if step.number not in env.state.decided:
        if not (errant := await _own_transactions(session) - MariadbGtidSet.parse(step.gtid_set)):
            return
        await _prove(step, env, errant, found)
    try:
        await session.act(dialect.stop_applier, step=number, timeout=env.timing.stop)
        if step.number not in env.state.decided:  # the server has no state between the next two statements
            state = await _binlog_state(session)
            if await _own_transactions(session) - errant != MariadbGtidSet.parse(step.gtid_set):
                raise StepFailedError(step, f"it has logged further transactions meanwhile: {state}")
            await env.decide(step, f"{errant} {state - errant}")
        proved, kept = map(MariadbGtidSet.parse, env.state.decided[step.number].split(" "))
        state = await _binlog_state(session)
        if state and state != kept | proved:
            if await _own_transactions(session) <= kept:
                return  # an earlier attempt has succeeded
            raise StepFailedError(step, f"its GTID state has changed to {state} meanwhile: try again")
        setting = f"SET GLOBAL gtid_binlog_state = {quoted_text(','.join(ordered_gtids(kept)))}"
        await reset_binary_logs(step, session, setting, env.timing.stop)
    finally:
        if step.threads.has_applier:
            await session.act(dialect.start_applier, step=number)


async def _binlog_state(session: FencedSession) -> MariadbGtidSet:
    (row,) = await session.read("SELECT @@global.gtid_binlog_state AS state")
    return MariadbGtidSet.parse(row["state"] or "")


async def _own_transactions(session: FencedSession) -> MariadbGtidSet:
    (row,) = await session.read("SELECT @@global.server_id AS id")
    state = await _binlog_state(session)
    return state - state.without([int(row["id"])])
