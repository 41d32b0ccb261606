"""Tells a clean shutdown from a crash by the end of the binary log that was open at the time."""

from __future__ import annotations

import time

from services.model.coordinates import BinlogCoordinates
from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login
from services.mysql.errors import MySQLError, StatementError
from services.mysql.literals import quoted_file

_SECONDS = 10.0
_EVENTS_PER_QUERY = 5000
_FIRST_POSITION = 4
_UNREADABLE_EVENT = 1220


async def was_shut_down_cleanly(key: InstanceKey, login: Login, since: BinlogCoordinates) -> bool | None:
    """Return whether the run that wrote this position ended with a Stop event, or None if that is unknown."""
    deadline = time.monotonic() + _SECONDS
    try:
        async with await Connection.open(key, login, timeout=_SECONDS) as connection:
            (logs,) = await connection.query("SHOW BINARY LOGS", timeout=_SECONDS)
            files = [str(log["Log_name"]) for log in logs]
            for file in files[files.index(since.log_file) :]:
                position = since.log_pos if file == since.log_file else _FIRST_POSITION
                if (last := await _last_event_type(connection, file, position, deadline)) != "Rotate":
                    return None if last is None else last == "Stop"
    except StatementError as error:
        return False if error.errno == _UNREADABLE_EVENT else None  # only a crash truncates a log
    except MySQLError, ValueError:  # the log is gone
        return None
    return None


async def _last_event_type(connection: Connection, file: str, position: int, deadline: float) -> str | None:
    while time.monotonic() < deadline:
        (events,) = await connection.query(
            f"SHOW BINLOG EVENTS IN {quoted_file(file)} FROM {position} LIMIT {_EVENTS_PER_QUERY}",
            timeout=_SECONDS,
        )
        if len(events) < _EVENTS_PER_QUERY:
            return str(events[-1]["Event_type"]) if events else ""
        position = int(events[-1]["Pos"])
    return None
