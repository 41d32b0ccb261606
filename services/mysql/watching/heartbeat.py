"""The heartbeat: a ping, or a query for servers that have the semi-sync source plugin.

A failover relies on the master's last known semi-sync settings and client count, so a change must be detected
within one heartbeat rather than one poll interval.
"""

from __future__ import annotations

from collections.abc import Sequence

from services.model.instance import Instance
from services.model.topology.merging import has_lossless_settings
from services.mysql.connection import Connection, Row
from services.mysql.polling.reply_pattern import ReplyPattern
from services.mysql.protocol.text_protocol import PING, Result, query_packet
from services.mysql.watching.quiet_watch import QuietCommand

_POLLED_BEATS = range(1, 12)
_COMMIT_COUNTERS = ("wait_sessions", "yes_tx")


def heartbeat_query(known: Instance, *, counts_commits: bool = False) -> str:
    sql = "SELECT " + ", ".join(f"@@global.{name} AS {name}" for name in _expected_settings(known))
    # SHOW STATUS is more expensive, and only the lossless check (failover rule 3) needs it.
    if not has_lossless_settings(known):
        return sql
    # On MariaDB, a KILL confirms waiting commits, which only no_tx shows.
    more = (*(_COMMIT_COUNTERS if counts_commits else ()), *(("no_tx",) if known.is_mariadb else ()))
    if not more:
        return f"{sql}; SHOW GLOBAL STATUS LIKE '{known.semi_sync_source_names.source_clients}'"
    names = (f"'Rpl_semi_sync_{known.semi_sync_source_names.source}_{end}'" for end in ("clients", *more))
    return f"{sql}; SHOW GLOBAL STATUS WHERE Variable_name IN ({', '.join(names)})"


def has_semi_sync_changed(known: Instance, results: Sequence[Sequence[Row]]) -> bool:
    return (
        results[0][0] != _expected_settings(known)
        or _get_counter(results, "clients") not in (None, known.semi_sync_master_clients)
        or _get_counter(results, "no_tx") not in (None, known.semi_sync_master_no_tx)
    )


def read_commit_counters(status: Sequence[Row]) -> tuple[int, int]:
    """Return the numbers of waiting sessions and of acknowledged commits from rows of SHOW STATUS."""
    waiting, acknowledged = (_get_counter(((), status), suffix) or 0 for suffix in _COMMIT_COUNTERS)
    return waiting, acknowledged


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

    def has_progress(self, waiting: int, acknowledged: int) -> bool:
        """Like `has_new_stall`, but note the counters only if they show no stall."""
        if waiting and acknowledged == self._acknowledged:
            return False
        self._acknowledged, self._beats = acknowledged, 0
        return True


class Heartbeat:
    """The heartbeats on one connection. ``known`` is the last poll, or None if a plain ping must do."""

    def __init__(self, *, counts_commits: bool) -> None:
        self._counts_commits = counts_commits
        self._acknowledgements = AcknowledgementWatch()
        self._query = ""
        self._results: list[Result] = []

    def _query_for(self, known: Instance | None) -> str:
        return "" if known is None else heartbeat_query(known, counts_commits=self._counts_commits)

    async def has_changed(self, connection: Connection, known: Instance | None, *, timeout: float) -> bool:
        """Return whether semi-sync differs from the poll ``known``, or commits have begun to wait."""
        self._query = self._query_for(known)
        if known is None:
            self._results = await connection.ping(timeout=timeout)
            return False
        self._results = await connection.query_texts(self._query, timeout=timeout, known=self._results)
        results = [result.rows for result in self._results]
        has_stall = self._counts_commits and self._acknowledgements.has_new_stall(results)
        return has_stall or has_semi_sync_changed(known, results)

    def quiet_command(self, known: Instance | None) -> QuietCommand:
        """Return the next heartbeat. It accepts a reply like the last one, if that agrees with ``known``."""
        query, results = self._query_for(known), [result.rows for result in self._results]
        packet = query_packet(query) if query else PING
        if not results or query != self._query or (known and has_semi_sync_changed(known, results)):
            return QuietCommand(packet, b"", lambda *_: False)

        def counter_of(result: int, row: int) -> str:
            name = str(results[result][row].get("Variable_name"))
            return next((suffix for suffix in _COMMIT_COUNTERS if name.endswith(suffix)), "")

        pattern = ReplyPattern(self._results, lambda *row: ("Value",) if counter_of(*row) else ())
        counters = [counter_of(result, row) for result, row, _ in pattern.cells]

        def accept(reply: bytes, _began: float) -> bool:
            values = pattern.read(reply)
            if not values:
                return values is not None
            named = dict(zip(counters, values, strict=True))
            return self._acknowledgements.has_progress(
                *(int(named.get(name) or 0) for name in _COMMIT_COUNTERS)
            )

        return QuietCommand(packet, pattern.end, accept)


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
