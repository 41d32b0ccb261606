"""Reads the errors of applier worker threads, which SHOW REPLICA STATUS does not include.

With multithreaded replication, which is usual on MySQL, the status says only "Coordinator stopped because
there were error(s) in the worker(s)" and refers to the table that contains the actual error.
"""

from __future__ import annotations

from collections.abc import Sequence

from services.mysql.connection import Connection, Row
from services.mysql.errors import StatementError

STOPPED_BY_ANOTHER_WORKER = 3030
"""The error of a worker that stopped because another one failed. The status may show it, hiding the cause."""

_POINTS_TO_WORKERS = "Coordinator stopped because there were error"
_QUERY = (
    "SELECT CHANNEL_NAME AS name, LAST_ERROR_NUMBER AS errno, LAST_ERROR_MESSAGE AS message "
    "FROM performance_schema.replication_applier_status_by_worker WHERE LAST_ERROR_NUMBER <> 0"
)


class WorkerErrors:
    """Looks up one server's worker errors, and caches them while its replica status is unchanged."""

    def __init__(self) -> None:
        self._plain: Sequence[Row] = ()
        self._resolved: list[Row] = []

    async def resolve(self, rows: list[Row], connection: Connection, *, timeout: float) -> list[Row]:
        """Return the SHOW REPLICA STATUS rows with the coordinator's error replaced by the worker's error.

        The rows are unchanged if there is no such error or the account lacks the privilege. Raises LostError.
        """
        if not any(_POINTS_TO_WORKERS in str(row.get("Last_SQL_Error")) for row in rows):
            return rows
        if rows is not self._plain:
            try:
                results = await connection.query(_QUERY, timeout=timeout)
            except StatementError:
                results = [[]]
            errors = sorted(results[0], key=lambda row: int(row["errno"]) == STOPPED_BY_ANOTHER_WORKER)
            causes = {str(row["name"]): row for row in reversed(errors)}
            self._plain, self._resolved = rows, [_with_worker_error(row, causes) for row in rows]
        return self._resolved


def _with_worker_error(row: Row, causes: dict[str, Row]) -> Row:
    cause = causes.get(str(row.get("Channel_Name", "")))
    if cause is None or _POINTS_TO_WORKERS not in str(row.get("Last_SQL_Error")):
        return row
    return {**row, "Last_SQL_Errno": cause["errno"], "Last_SQL_Error": cause["message"]}
