"""Deletes a server's binary logs, and gives it a GTID state in their place."""

from __future__ import annotations

import asyncio
import time

from services.changes.step_errors import StepFailedError
from services.changes.steps.client_sessions import kill_dump_threads
from services.model.plurals import name_list
from services.mysql.errors import StatementError
from services.mysql.session import FencedSession
from services.planning.plan import Step

_WORK_SECONDS = 60.0
_BINLOG_IN_USE = 4243
_READER_EXIT_SECONDS = 0.005


async def reset_binary_logs(step: Step, session: FencedSession, setting: str, seconds: float) -> None:
    """MariaDB after 11.8 refuses both statements while the logs are read, and a reader may reconnect."""
    number, deadline = str(step.number), time.monotonic() + seconds
    while True:
        try:
            await session.act(session.dialect.wipe_binary_logs, setting, step=number, timeout=_WORK_SECONDS)
        except StatementError as error:
            if not session.dialect.mariadb or error.errno != _BINLOG_IN_USE:
                raise
        else:
            return
        readers = await kill_dump_threads(session, step=number)
        if time.monotonic() > deadline:
            names = name_list(readers) or "another session"
            raise StepFailedError(
                step, f"its binary logs cannot be reset while {names} reads them: stop that"
            )
        await asyncio.sleep(_READER_EXIT_SECONDS)
