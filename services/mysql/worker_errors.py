"""The errors of applier workers, which SHOW REPLICA STATUS only points to.

With several workers, as is usual with MySQL, it says "Coordinator stopped because there were error(s) in the
worker(s)", and names the table that has what people need to know.
"""

from __future__ import annotations

from collections.abc import Sequence

from services.mysql.connection import Connection, Row
from services.mysql.errors import StatementError

__all__ = ["STOPPED_BY_ANOTHER_WORKER", "WorkerErrors"]

STOPPED_BY_ANOTHER_WORKER = 3030
"""The error of a worker that stopped because an earlier one failed. The status may show it, not the cause."""

_POINTS_TO_WORKERS = "Coordinator stopped because there were error"
_QUERY = (
    "SELECT CHANNEL_NAME AS name, LAST_ERROR_NUMBER AS errno, LAST_ERROR_MESSAGE AS message "
    "FROM performance_schema.replication_applier_status_by_worker WHERE LAST_ERROR_NUMBER <> 0"
)


class WorkerErrors:
    """Of one server. Reads them once for each error that stands."""

    def __init__(self) -> None:
        self._plain: Sequence[Row] = ()
        self._resolved: list[Row] = []

    async def resolve(self, rows: list[Row], connection: Connection, *, timeout: float) -> list[Row]:
        """The rows of SHOW REPLICA STATUS, with the failed worker's error in place of the coordinator's.

        Raises LostError. Without the privilege, or without such an error, the same rows.
        """
        if not any(_POINTS_TO_WORKERS in str(row.get("Last_SQL_Error")) for row in rows):
            return rows
        if rows is not self._plain:
            try:
                found = await connection.query(_QUERY, timeout=timeout)
            except StatementError:
                found = [[]]
            errors = sorted(found[0], key=lambda row: int(row["errno"]) == STOPPED_BY_ANOTHER_WORKER)
            causes = {str(row["name"]): row for row in reversed(errors)}
            self._plain, self._resolved = rows, [_with_cause(row, causes) for row in rows]
        return self._resolved


def _with_cause(row: Row, causes: dict[str, Row]) -> Row:
    cause = causes.get(str(row.get("Channel_Name", "")))
    if cause is None or _POINTS_TO_WORKERS not in str(row.get("Last_SQL_Error")):
        return row
    return {**row, "Last_SQL_Errno": cause["errno"], "Last_SQL_Error": cause["message"]}
