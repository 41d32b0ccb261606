"""A repeated warning is logged once a minute, and all log lines of a recovery carry its id."""

from __future__ import annotations

import asyncio
import io
import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import structlog

from actors import logs
from actors.events import EventQueue
from services.changes.journal.store_journal import StoreJournal
from services.model.keys import InstanceKey

A = InstanceKey("a", 3306)
Lines = Callable[[], list[dict[str, Any]]]


@pytest.fixture
def lines() -> Iterator[Lines]:
    """Return a function that reads the log lines written since its last call."""
    written = io.StringIO()
    logs.configure_logging()
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(written))

    def read() -> list[dict[str, Any]]:
        text = written.getvalue()
        written.seek(0)
        written.truncate()
        return [json.loads(line) for line in text.splitlines()]

    yield read
    structlog.reset_defaults()


def test_a_warning_is_not_repeated_each_second(lines: Lines, monkeypatch: pytest.MonkeyPatch) -> None:
    now = 1000.0
    monkeypatch.setattr(logs.time, "monotonic", lambda: now)
    log = structlog.get_logger("x")
    for second in range(30):
        now = 1000.0 + second
        log.warning("the store cannot be read", reason=f"no answer for {second}.5 s")
        log.warning("another", instance=f"a:{second % 2}")
        log.info("polls")
    found = lines()
    assert [line["event"] for line in found if line["level"] == "warning"] == [
        "the store cannot be read", "another", "another"
    ]  # fmt: skip
    assert len([line for line in found if line["event"] == "polls"]) == 30
    now = 1061.0
    log.warning("the store cannot be read", reason="no answer for 61 s")
    assert [line["repeated"] for line in lines()] == [29]


async def test_lines_and_events_of_a_recovery_have_its_id(lines: Lines) -> None:
    events = EventQueue(None)  # type: ignore[arg-type] # nothing is sent

    async def recover(uid: str) -> None:
        StoreJournal(None, uid, 1).tag_logs()  # type: ignore[arg-type] # nothing is written
        await asyncio.sleep(0)
        events.report("recovery", f"promoted by {uid}", A, "a:3306")
        await asyncio.create_task(later(uid))

    async def later(uid: str) -> None:
        structlog.get_logger().warning("hook failed", by=uid)

    await asyncio.gather(*(asyncio.create_task(recover(uid)) for uid in ("one", "two")))
    events.report("leader", "leads with term 1", A, "")
    found = lines()
    assert {(line["recovery"], line["by"]) for line in found if "by" in line} == {
        ("one", "one"),
        ("two", "two"),
    }
    assert [event[5] for event in events._waiting] == ["one", "two", ""]
