"""The coordinator's generic error is replaced by the error of the applier worker that failed."""

from __future__ import annotations

from typing import Any, cast

from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Row
from services.mysql.errors import StatementError
from services.mysql.polling.worker_errors import WorkerErrors

COORDINATOR_ERROR = (
    "Coordinator stopped because there were error(s) in the worker(s). The most recent failure being: …"
)
WORKER_ERROR = "Worker 1 failed executing transaction 'x:5'; … on table shop.line_items; Duplicate entry '7'"


class FakeConnection:
    """Returns the same rows for every query, or refuses every query."""

    def __init__(self, *rows: Row, refuses: bool = False) -> None:
        self.rows, self.refuses, self.query_count = list(rows), refuses, 0

    async def query(self, _sql: str, **_more: Any) -> list[list[Row]]:
        self.query_count += 1
        if self.refuses:
            raise StatementError(InstanceKey("a", 1), "denied", 1142)
        return [self.rows]


async def resolve(
    rows: list[Row], connection: FakeConnection, errors: WorkerErrors | None = None
) -> list[Row]:
    return await (errors or WorkerErrors()).resolve(rows, cast(Connection, connection), timeout=1)


async def test_the_worker_error_of_the_failed_channel_is_shown_and_queried_once() -> None:
    rows: list[Row] = [
        {"Channel_Name": "", "Last_SQL_Error": COORDINATOR_ERROR, "Last_SQL_Errno": "1062"},
        {"Channel_Name": "other", "Last_SQL_Error": "", "Last_SQL_Errno": "0"},
    ]
    connection, errors = (
        FakeConnection(
            {"name": "", "errno": "1062", "message": WORKER_ERROR},
            {"name": "other", "errno": "1", "message": "x"},
        ),
        WorkerErrors(),
    )
    for _ in range(3):
        assert [row["Last_SQL_Error"] for row in await resolve(rows, connection, errors)] == [
            WORKER_ERROR,
            "",
        ]
    assert connection.query_count == 1


async def test_rows_are_unchanged_without_a_worker_error_or_the_privilege_to_read_it() -> None:
    fine: list[Row] = [{"Channel_Name": "", "Last_SQL_Error": ""}]
    connection = FakeConnection()
    assert await resolve(fine, connection) is fine
    assert connection.query_count == 0
    rows: list[Row] = [{"Channel_Name": "", "Last_SQL_Error": COORDINATOR_ERROR}]
    assert await resolve(rows, FakeConnection(refuses=True)) == rows
    assert await resolve(rows, FakeConnection()) == rows


async def test_a_worker_that_stopped_because_of_another_does_not_hide_the_cause() -> None:
    rows: list[Row] = [{"Channel_Name": "", "Last_SQL_Error": COORDINATOR_ERROR, "Last_SQL_Errno": "3030"}]
    connection = FakeConnection(
        {"name": "", "errno": "3030", "message": "stopped because a previous worker failed"},
        {"name": "", "errno": "1062", "message": WORKER_ERROR},
    )
    assert await resolve(rows, connection) == [
        {"Channel_Name": "", "Last_SQL_Error": WORKER_ERROR, "Last_SQL_Errno": "1062"}
    ]
