"""The heartbeat query for servers that have the semi-sync source plugin.

A failover relies on the master's last known semi-sync settings and client count, so a change must be detected
within one heartbeat rather than one poll interval.
"""

from __future__ import annotations

from collections.abc import Sequence

from services.model.instance import Instance
from services.model.topology.merging import has_lossless_settings
from services.mysql.connection import Connection, Row
from services.mysql.text_protocol import Result

__all__ = ["AcknowledgementWatch", "SemiSyncHeartbeat", "has_semi_sync_changed", "heartbeat_query"]

_POLLED_BEATS = range(1, 12)


def heartbeat_query(known: Instance, *, counts_commits: bool = False) -> str:
    sql = "SELECT " + ", ".join(f"@@global.{name} AS {name}" for name in _expected_settings(known))
    if counts_commits and has_lossless_settings(known):
        names = (
            f"'Rpl_semi_sync_{known.semi_sync_source_names.source}_{end}'"
            for end in ("clients", "wait_sessions", "yes_tx")
        )
        sql += f"; SHOW GLOBAL STATUS WHERE Variable_name IN ({', '.join(names)})"
    elif has_lossless_settings(known):
        # SHOW STATUS is more expensive, and only the lossless check (failover rule 3) needs it.
        sql += f"; SHOW GLOBAL STATUS LIKE '{known.semi_sync_source_names.source_clients}'"
    return sql


def has_semi_sync_changed(known: Instance, results: Sequence[Sequence[Row]]) -> bool:
    clients = _get_counter(results, "clients")
    return results[0][0] != _expected_settings(known) or clients not in (None, known.semi_sync_master_clients)


class AcknowledgementWatch:
    """Requests polls during the first few heartbeats in which commits wait and none is acknowledged."""

    def __init__(self) -> None:
        self._acknowledged: int | None = None
        self._beats = 0

    def has_new_stall(self, results: Sequence[Sequence[Row]]) -> bool:
        before, self._acknowledged = self._acknowledged, _get_counter(results, "yes_tx")
        self._beats = (
            self._beats + 1 if _get_counter(results, "wait_sessions") and self._acknowledged == before else 0
        )
        return self._beats in _POLLED_BEATS


class SemiSyncHeartbeat:
    """The heartbeats on one connection. A reply is compared with a poll only if either of them is new."""

    def __init__(self, *, counts_commits: bool) -> None:
        self._counts_commits = counts_commits
        self._acknowledgements = AcknowledgementWatch()
        self._known: Instance | None = None
        self._query = ""
        self._results: list[Result] = []
        self._differs: bool | None = None

    async def has_changed(self, connection: Connection, known: Instance, *, timeout: float) -> bool:
        """Return whether semi-sync differs from the poll ``known``, or commits have begun to wait."""
        if known is not self._known:
            self._known, self._differs = known, None
            self._query = heartbeat_query(known, counts_commits=self._counts_commits)
        before = self._results
        self._results = await connection.query_texts(self._query, timeout=timeout, known=before)
        results = [result.rows for result in self._results]
        if self._differs is None or self._results != before:
            self._differs = has_semi_sync_changed(known, results)
        return (self._counts_commits and self._acknowledgements.has_new_stall(results)) or self._differs


def _get_counter(results: Sequence[Sequence[Row]], suffix: str) -> int | None:
    return next(
        (int(row["Value"]) for rows in results[1:] for row in rows if row["Variable_name"].endswith(suffix)),
        None,
    )


def _expected_settings(known: Instance) -> dict[str, str]:
    names = known.semi_sync_source_names
    settings = {
        names.source_enabled: str(int(known.semi_sync_master_enabled)),
        names.wait_point: known.semi_sync_master_wait_point,
        names.timeout: str(known.semi_sync_master_timeout_ms),
        names.wait_no_replica: str(int(known.semi_sync_master_wait_no_replica)),
    }
    if not known.is_mariadb:
        settings[names.wait_count] = str(known.semi_sync_master_wait_count)
    return settings
