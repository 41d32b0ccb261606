"""The checks and waits that precede the write pause of a takeover.

They catch conditions that would prolong the pause or force a rollback: a candidate that lags or has errant
transactions, and client statements that would block setting the master read-only.
"""

from __future__ import annotations

import asyncio
import math
import time

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.blocking_sessions import wait_until_unblocked
from services.changes.steps.gap_check import without_source_history
from services.changes.steps.promotion_actions import read_closed_warning
from services.changes.steps.relay_logs import channel_of, executed_on
from services.host import round_trips
from services.mysql.channels.replica_status import NO_STATUS
from services.mysql.connection import Row
from services.mysql.literals import quoted_file, quoted_text
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import TakeoverOptions

_TARGET_LAG, _TOLERABLE_LAG = 0.2, 0.7
"""The target lag, and the lag accepted once it stops shrinking, as fractions of ``Timing.switch``."""
_STEADY_SECONDS = 2.0
_SLICE_SECONDS = 0.5


@implements(StepKind.CHECK_TAKEOVER)
async def check_takeover(step: Step, env: Environment) -> None:
    """Check that ``step.instance`` is ready to replace ``step.source``, which is still writable."""
    new, old = await env.sessions.on(step.instance), await env.sessions.on(step.source)
    if closed := await read_closed_warning(new):
        raise StepFailedError(step, closed)
    if not step.by_position:
        await _check_no_errant(step, env, new, old)
    await wait_until_unblocked(step, env, old)
    await catch_up(step, env, new, old)


async def predict_takeover(step: Step, env: Environment) -> None:
    """Run the takeover checks for a dry run, without killing connections or waiting for the lag to shrink."""
    new, old = await env.sessions.on(step.instance), await env.sessions.on(step.source)
    if not step.by_position:
        await _check_no_errant(step, env, new, old)
    if not step.options_as(TakeoverOptions).kills_blockers:
        await wait_until_unblocked(step, env, old)


async def catch_up(step: Step, env: Environment, new: FencedSession, old: FencedSession) -> None:
    """Wait until the candidate's lag is small enough to be cleared during the write pause."""
    timing, least = env.timing, math.inf
    began = improved_at = time.monotonic()
    while True:
        lag, now = await _time_to_reach(step, env, new, await position_of(step, old)), time.monotonic()
        if lag < least:
            least, improved_at = lag, now
        share = _TOLERABLE_LAG if now - improved_at > _STEADY_SECONDS else _TARGET_LAG
        if lag <= share * timing.switch + round_trips.allowance(1, new.key.hostname):
            return
        if now - improved_at > max(timing.catch_up, 2 * _STEADY_SECONDS) or now - began > timing.prepare:
            raise StepFailedError(
                step,
                f"it is still {lag:.1f} s behind {step.source} after {now - began:.0f} s, and writes may "
                f"pause for only {timing.switch:g} s: reduce the load, or set {step.source} read-only first",
            )


async def _time_to_reach(step: Step, env: Environment, new: FencedSession, position: str) -> float:
    began = time.monotonic()
    while not await wait_for_position(step, new, position, _SLICE_SECONDS):
        waited, channel = time.monotonic() - began, await channel_of(new) or NO_STATUS
        await env.supervisor.reconsider(step, waited)
        if not channel.is_applying and step.kind is not StepKind.SET_GROUP_PRIMARY:
            why = channel.sql_error or "no error"
            raise StepFailedError(step, f"its SQL thread has stopped: {why}")
        if waited > env.timing.catch_up:
            late = f"it has not reached the position that {step.source} had {waited:.0f} s ago"
            raise StepFailedError(step, f"{late} (ReasonableMaintenanceReplicationLagSeconds)")
    return time.monotonic() - began


async def _check_no_errant(step: Step, env: Environment, new: FencedSession, old: FencedSession) -> None:
    """Fail on errant transactions. Retry first: a semi-sync replica can commit just before its master."""
    deadline, errant = time.monotonic() + env.timing.switch, await executed_on(new)
    while errant := await without_source_history(step, env, new, errant - await executed_on(old)):
        if time.monotonic() > deadline:
            raise StepFailedError(step, f"it has transactions that {step.source} lacks: {errant}")
        await asyncio.sleep(env.timing.poll)


async def position_of(step: Step, session: FencedSession) -> str:
    return parse_position(await session.read(position_query(step, session)))


def position_query(step: Step, session: FencedSession) -> str:
    """Return the query for a master's current position, as a GTID set or as a file and offset."""
    if step.by_position:
        return session.dialect.binary_log_status
    mariadb = session.dialect.mariadb
    place = "@@global.gtid_binlog_pos" if mariadb else session.dialect.variables["gtid_executed"]
    return f"SELECT {place} AS place"


def parse_position(rows: list[Row]) -> str:
    """Convert the result of ``position_query`` to the format that ``wait_for_position`` expects."""
    row = rows[0]
    return str(row["place"] or "").replace("\n", "") if "place" in row else f"{row['File']}:{row['Position']}"


async def wait_for_position(step: Step, session: FencedSession, place: str, seconds: float) -> bool:
    """Wait up to ``seconds`` for the replica to reach the position ``place``, and return whether it did."""
    rows = await session.read(_wait_query(step, session, place, seconds), timeout=seconds + 1.0)
    late = rows[0]["late"]
    return late is not None and (int(late) >= 0 if step.by_position else int(late) == 0)


def _wait_query(step: Step, session: FencedSession, place: str, seconds: float) -> str:
    dialect = session.dialect
    if step.by_position:
        file, _, position = place.rpartition(":")
        function = "MASTER_POS_WAIT" if dialect.mariadb or dialect.since < (8, 4) else "SOURCE_POS_WAIT"
        # MySQL accepts only whole seconds.
        return f"SELECT {function}({quoted_file(file)}, {int(position)}, {math.ceil(seconds)}) AS late"
    function = "MASTER_GTID_WAIT" if dialect.mariadb else "WAIT_FOR_EXECUTED_GTID_SET"
    return f"SELECT {function}({quoted_text(place)}, {seconds:g}) AS late"
