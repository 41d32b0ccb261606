"""The error of a worker stands in place of the one that points to it."""

from __future__ import annotations

from typing import Any, cast

from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Row
from services.mysql.errors import StatementError
from services.mysql.worker_errors import WorkerErrors

POINTS = "Coordinator stopped because there were error(s) in the worker(s). The most recent failure being: …"
WORKER = "Worker 1 failed executing transaction 'x:5'; … on table shop.line_items; Duplicate entry '7'"


class Answers:
    """A connection that answers one query."""

    def __init__(self, *rows: Row, refuses: bool = False) -> None:
        self.rows, self.refuses, self.asked = list(rows), refuses, 0

    async def query(self, _sql: str, **_more: Any) -> list[list[Row]]:
        self.asked += 1
        if self.refuses:
            raise StatementError(InstanceKey("a", 1), "denied", 1142)
        return [self.rows]


async def told(rows: list[Row], answers: Answers, errors: WorkerErrors | None = None) -> list[Row]:
    return await (errors or WorkerErrors()).resolve(rows, cast(Connection, answers), timeout=1)


async def test_the_error_of_its_channel_is_told_and_read_once() -> None:
    rows: list[Row] = [
        {"Channel_Name": "", "Last_SQL_Error": POINTS, "Last_SQL_Errno": "1062"},
        {"Channel_Name": "other", "Last_SQL_Error": "", "Last_SQL_Errno": "0"},
    ]
    answers, errors = (
        Answers(
            {"name": "", "errno": "1062", "message": WORKER}, {"name": "other", "errno": "1", "message": "x"}
        ),
        WorkerErrors(),
    )
    for _ in range(3):
        assert [row["Last_SQL_Error"] for row in await told(rows, answers, errors)] == [WORKER, ""]
    assert answers.asked == 1


async def test_without_such_an_error_or_the_privilege_nothing_changes() -> None:
    fine: list[Row] = [{"Channel_Name": "", "Last_SQL_Error": ""}]
    answers = Answers()
    assert await told(fine, answers) is fine
    assert answers.asked == 0
    rows: list[Row] = [{"Channel_Name": "", "Last_SQL_Error": POINTS}]
    assert await told(rows, Answers(refuses=True)) == rows
    assert await told(rows, Answers()) == rows


async def test_a_worker_that_stopped_because_of_another_does_not_hide_the_cause() -> None:
    rows: list[Row] = [{"Channel_Name": "", "Last_SQL_Error": POINTS, "Last_SQL_Errno": "3030"}]
    answers = Answers(
        {"name": "", "errno": "3030", "message": "stopped because a previous worker failed"},
        {"name": "", "errno": "1062", "message": WORKER},
    )
    assert await told(rows, answers) == [
        {"Channel_Name": "", "Last_SQL_Error": WORKER, "Last_SQL_Errno": "1062"}
    ]
