"""The checks and waits of a takeover before writes stop.

Each would otherwise prolong the pause or end in a rollback: the candidate lags or has errant transactions,
or a client's statement blocks setting the master read-only.
"""

from __future__ import annotations

import asyncio
import math
import time

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.blocking_sessions import wait_until_unblocked
from services.changes.steps.fencing import accounts_not_bound
from services.changes.steps.relay_logs import channel_of, executed_on
from services.host import round_trips
from services.mysql.connection import Row
from services.mysql.literals import quoted_file, quoted_text
from services.mysql.session import ActingSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import TakeoverOptions

__all__ = [
    "check_takeover",
    "position_in",
    "position_of",
    "position_query",
    "predict_takeover",
    "wait_for_all",
]

_SHORT, _TOLERABLE = 0.2, 0.7
"""Lag as a share of ``Timing.switch``: what is aimed for, and what is accepted once it stops shrinking."""
_STEADY_SECONDS = 2.0
_SLICE_SECONDS = 0.5


@implements(StepKind.CHECK_TAKEOVER)
async def check_takeover(step: Step, env: Environment) -> None:
    """``step.instance`` is to take the place of ``step.source``, which still takes writes."""
    new, old = await env.sessions.on(step.instance), await env.sessions.on(step.source)
    if step.stage == 1:
        for finding in await accounts_not_bound(old):
            await env.journal.note(f"{step.source}: {finding}")
    if not step.by_position:
        await _see_nothing_errant(step, env, new, old)
    await wait_until_unblocked(step, env, old)
    await _catch_up(step, env, new, old)


async def predict_takeover(step: Step, env: Environment) -> None:
    """The same for a dry run, without killing connections or waiting for the lag to shrink."""
    new, old = await env.sessions.on(step.instance), await env.sessions.on(step.source)
    if not step.by_position:
        await _see_nothing_errant(step, env, new, old)
    if not step.options_as(TakeoverOptions).kills_blockers:
        await wait_until_unblocked(step, env, old)


async def _catch_up(step: Step, env: Environment, new: ActingSession, old: ActingSession) -> None:
    """Chase the master's position until the remaining gap fits into the write pause."""
    timing, least = env.timing, math.inf
    began = improved_at = time.monotonic()
    while True:
        lag, now = await _time_to_reach(step, env, new, await position_of(step, old)), time.monotonic()
        if lag < least:
            least, improved_at = lag, now
        share = _TOLERABLE if now - improved_at > _STEADY_SECONDS else _SHORT
        if lag <= share * timing.switch + round_trips.allowance(1, new.key.hostname):
            return
        if now - improved_at > max(timing.catch_up, 2 * _STEADY_SECONDS) or now - began > timing.prepare:
            raise StepFailedError(
                step,
                f"it is still {lag:.1f} s behind {step.source} after {now - began:.0f} s, and writes may "
                f"pause for only {timing.switch:g} s: reduce the load, or set {step.source} read-only first",
            )


async def _time_to_reach(step: Step, env: Environment, new: ActingSession, position: str) -> float:
    began = time.monotonic()
    while not await wait_for_all(step, new, position, _SLICE_SECONDS):
        waited, channel = time.monotonic() - began, await channel_of(new) or {}
        await env.supervisor.reconsider(step, waited)
        if channel.get("Replica_SQL_Running") != "Yes":
            why = channel.get("Last_SQL_Error") or "no error"
            raise StepFailedError(step, f"its SQL thread has stopped: {why}")
        if waited > env.timing.catch_up:
            late = f"it has not executed what {step.source} had {waited:.0f} s ago"
            raise StepFailedError(step, f"{late} (ReasonableMaintenanceReplicationLagSeconds)")
    return time.monotonic() - began


async def _see_nothing_errant(step: Step, env: Environment, new: ActingSession, old: ActingSession) -> None:
    """With semi-sync a replica may execute a transaction a moment before its master has committed it."""
    deadline, own = time.monotonic() + env.timing.switch, await executed_on(new)
    while own := own - await executed_on(old):
        if time.monotonic() > deadline:
            raise StepFailedError(step, f"it has transactions that {step.source} lacks: {own}")
        await asyncio.sleep(env.timing.poll)


async def position_of(step: Step, session: ActingSession) -> str:
    return position_in(await session.read(position_query(step, session)))


def position_query(step: Step, session: ActingSession) -> str:
    """For all that a master has executed."""
    if step.by_position:
        return session.dialect.binary_log_status
    mariadb = session.dialect.mariadb
    place = "@@global.gtid_binlog_pos" if mariadb else session.dialect.variables["gtid_executed"]
    return f"SELECT {place} AS place"


def position_in(rows: list[Row]) -> str:
    """The result of ``position_query``, as ``wait_for_all`` wants it."""
    row = rows[0]
    return str(row["place"] or "").replace("\n", "") if "place" in row else f"{row['File']}:{row['Position']}"


async def wait_for_all(step: Step, session: ActingSession, place: str, seconds: float) -> bool:
    """Whether the replica has executed it within that time."""
    rows = await session.read(_wait(step, session, place, seconds), timeout=seconds + 1.0)
    late = rows[0]["late"]
    return late is not None and (int(late) >= 0 if step.by_position else int(late) == 0)


def _wait(step: Step, session: ActingSession, place: str, seconds: float) -> str:
    dialect = session.dialect
    if step.by_position:
        file, _, position = place.rpartition(":")
        function = "MASTER_POS_WAIT" if dialect.mariadb or dialect.since < (8, 4) else "SOURCE_POS_WAIT"
        # Whole seconds on MySQL.
        return f"SELECT {function}({quoted_file(file)}, {int(position)}, {math.ceil(seconds)}) AS late"
    function = "MASTER_GTID_WAIT" if dialect.mariadb else "WAIT_FOR_EXECUTED_GTID_SET"
    return f"SELECT {function}({quoted_text(place)}, {seconds:g}) AS late"
