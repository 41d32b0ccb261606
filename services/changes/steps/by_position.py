"""Acting on replicas without GTID: by file and position.

A relay log is drained when its last complete transaction is executed (rule 1). A transaction of which the
master could send only the beginning stays unexecuted for ever; it was never acknowledged.
"""

from __future__ import annotations

import asyncio
import time

from services.changes.environment import Environment
from services.changes.step_errors import NoProgressError, StepFailedError
from services.changes.steps.applier_progress import Progress
from services.changes.steps.appliers import stop_both_threads
from services.changes.steps.relay_logs import channel_of, is_torn
from services.mysql.connection import Row
from services.mysql.literals import quoted_file
from services.mysql.session import ActingSession
from services.planning.plan import Step
from services.planning.step_options import RepointOptions

__all__ = ["next_relay_log", "see_log_end", "stop_for_position", "wait_relay_log_executed"]

_STANDS_STILL_SECONDS = 0.5
"""An applier's position is final if it has not moved for so long: the server updates it every 0.3 s."""
_EVENTS = 500
_PAGES = 40


async def wait_relay_log_executed(step: Step, env: Environment, session: ActingSession) -> None:
    """Until all that is complete in the relay log is executed, as long as the applier makes progress."""
    started, progress_at, last, backoff = False, time.monotonic(), "", env.timing.polling()
    progress = Progress(session, env.timing.no_progress)
    began = time.monotonic()
    while True:
        channel = await channel_of(session)
        if channel is None:
            raise StepFailedError(step, "it no longer has a replication channel")
        if int(channel["Last_SQL_Errno"]):
            raise NoProgressError(step, f"its SQL thread stopped with {channel['Last_SQL_Error']!r}")
        if channel["Replica_SQL_Running"] != "Yes" and not started:
            await session.act(session.dialect.start_applier, step=str(step.number))
            started = True
        executed, read = _executed(channel), f"{channel['Source_Log_File']}:{channel['Read_Source_Log_Pos']}"
        if executed == read:
            return
        now = time.monotonic()
        applied = f"{executed} {channel['Relay_Log_File']}:{channel['Relay_Log_Pos']}"
        if applied != last:
            last, progress_at = applied, now
        elif now - progress_at > _STANDS_STILL_SECONDS and not await _transaction_left(session, channel):
            return
        if await progress.has_ended(applied):
            raise NoProgressError(step, f"its SQL thread made no progress for {env.timing.no_progress:g} s")
        await env.supervisor.reconsider(step, time.monotonic() - began)
        await asyncio.sleep(backoff.next())


async def see_log_end(step: Step, session: ActingSession) -> None:
    rows = await session.read(session.dialect.binary_log_status)
    ends = f"{rows[0]['File']}:{rows[0]['Position']}" if rows else "nowhere"
    if ends != step.place:
        raise StepFailedError(
            step, f"its binary log ends at {ends}, not at {step.place}: another program writes there"
        )


async def stop_for_position(step: Step, env: Environment, session: ActingSession, channel: Row) -> None:
    """Stop the threads for a change to ``step.place``, which must still correspond to what is executed."""
    if channel["Replica_IO_Running"] != "No":
        await session.act(session.dialect.stop_receiver, step=str(step.number), timeout=env.timing.stop)
        channel = await channel_of(session) or channel
    expected = step.options_as(RepointOptions).expected_position
    if expected and (is_torn(channel) or _executed(channel) != expected):
        at = _executed(channel)
        raise StepFailedError(step, f"it stands at {at}, and its new place is known for {expected} only")
    if is_torn(channel):
        # A transaction without an end, and the next one would wait for it for ever: with both threads
        # stopped, the relay log is thrown away.
        await stop_both_threads(step, env, session)


def _executed(channel: Row) -> str:
    return f"{channel['Relay_Source_Log_File']}:{channel['Exec_Source_Log_Pos']}"


async def _transaction_left(session: ActingSession, channel: Row) -> bool:
    """Whether the relay log has the end of a transaction behind what is executed. True if that is unknown."""
    file, position, skipped = str(channel["Relay_Log_File"]), int(channel["Relay_Log_Pos"]), 0
    for _ in range(_PAGES):
        events = await session.read(
            session.dialect.relay_log_events(quoted_file(file), position, skip=skipped, limit=_EVENTS)
        )
        if any(_ends_transaction(event) for event in events):
            return True
        following = [name for event in events if (name := next_relay_log(event, file))]
        if following:
            file, position, skipped = following[-1], 4, 0
        elif len(events) < _EVENTS:
            return False
        else:
            skipped += _EVENTS
    return True


def next_relay_log(event: Row, file: str) -> str:
    """The master's own rotations are in the relay log too: those name its binary logs."""
    name = str(event["Info"]).partition(";")[0]
    is_ours = (
        event["Event_type"] == "Rotate"
        and name.rpartition(".")[0] == file.rpartition("/")[2].rpartition(".")[0]
    )
    return name if is_ours else ""


def _ends_transaction(event: Row) -> bool:
    kind, info = str(event["Event_type"]), str(event["Info"])
    if kind == "Query":  # BEGIN opens one; COMMIT ends it, and a statement by itself is one
        return not info.upper().startswith(("BEGIN", "SAVEPOINT"))
    return kind in ("Xid", "XA_prepare", "Transaction_payload")
