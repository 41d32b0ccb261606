"""Reads a server's progress from the bytes of a poll's reply, if nothing else in it has changed."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from operator import itemgetter

from services.model.coordinates import NO_COORDINATES, BinlogCoordinates
from services.model.instance import Instance
from services.model.progress import Progress
from services.mysql.dialect import modern_column_name
from services.mysql.polling.channels_from_rows import DISK_FULL_STATES, LOCK_WAIT_STATES, may_hide_lock_wait
from services.mysql.polling.poll_queries import PollQuery, Topic
from services.mysql.polling.reply_pattern import ReplyPattern
from services.mysql.protocol.text_protocol import Result, TextRow

_READ = (
    "gtid_executed", "gtid_binlog_state", "gtid_slave_pos", "File", "Position", "Source_Log_File",
    "Read_Source_Log_Pos", "Relay_Source_Log_File", "Exec_Source_Log_Pos", "Relay_Log_File", "Relay_Log_Pos",
    "Retrieved_Gtid_Set", "Gtid_IO_Pos", "Seconds_Behind_Source", "Replica_IO_State",
    "Replica_SQL_Running_State", "Uptime",
)  # fmt: skip
_UNUSED = (
    "Relay_Log_Space", "Executed_Gtid_Set", "Gtid_Replica_Pos", "Executed_log_entries", "Replica_SQL_State",
    "Replica_received_heartbeats", "Replica_DDL_Groups", "Replica_Transactional_Groups",
    "Replica_Non_Transactional_Groups", "SQL_Remaining_Delay", "Source_last_event_time",
    "Replica_last_event_time", "Source_Replica_time_diff", "server_time",
)  # fmt: skip
_CHANGING = frozenset({*_READ, *_UNUSED})
"""The columns that change in normal operation, by their MySQL 8.4 names."""
_USED_SEMI_SYNC_STATUS = ("_status", "_clients", "_no_tx")
"""The endings of the semi-sync status variables that an instance holds. The others are statistics."""
_BLOCKED = frozenset(state.encode() for state in DISK_FULL_STATES | LOCK_WAIT_STATES)


def has_plain_progress(instance: Instance) -> bool:
    """Return whether a `ProgressReader` can follow the server: it has at most one, ordinary channel."""
    if instance.external_channels or instance.is_galera_node or instance.group_state not in ("", "OFFLINE"):
        return False
    is_blocked = instance.waits_for_disk_space or instance.applier_lock_wait
    return len(instance.channels) == bool(instance.master_key.hostname) and not is_blocked


class ProgressReader:
    """Built from a poll: its ``queries``, their ``results`` and the instance that they describe."""

    __slots__ = ("_kept", "_pick", "_watches_lag", "pattern")

    def __init__(self, queries: Sequence[PollQuery], results: Sequence[Result], instance: Instance) -> None:
        topics = [query.topic for query in queries for _ in range(query.result_sets)]
        is_source = instance.semi_sync_master_enabled

        def gaps(result: int, row: int) -> Collection[str]:
            if topics[result] is Topic.STATUS:
                return ("Value",) if _is_counter(results[result].rows[row], is_source=is_source) else ()
            if topics[result] in (Topic.VARIABLES, Topic.CHANNELS, Topic.LOG, Topic.SETTINGS):
                return {name for name in results[result].names if modern_column_name(name) in _CHANGING}
            return ()

        self.pattern = ReplyPattern(results, gaps)
        self._watches_lag = instance.is_mariadb and not instance.sql_delay_seconds
        names = [
            results[result].rows[row].get("Variable_name") or modern_column_name(column)
            for result, row, column in self.pattern.cells
        ]
        self._pick = itemgetter(*(names.index(name) if name in names else -1 for name in _READ))
        self._kept = instance.gtid_purged, instance.gtid_binlog_start, instance.semi_sync_master_no_tx

    def suits(self, instance: Instance) -> bool:
        """Return whether the moving fields that have no gap, because they seldom move, are unchanged."""
        return self._kept == (
            instance.gtid_purged,
            instance.gtid_binlog_start,
            instance.semi_sync_master_no_tx,
        )

    def read(self, reply: bytes) -> tuple[Progress, int] | None:
        """Return the progress and the uptime, or None if the reply must be parsed."""
        values = self.pattern.read(reply)
        if values is None:
            return None
        values.append(None)  # stands for the columns that this server lacks
        (
            executed, binlog_state, slave_pos, file, position, read_file, read_position, exec_file,
            exec_position, relay_file, relay_position, retrieved, io_position, behind, io_state, sql_state,
            uptime,
        ) = self._pick(values)  # fmt: skip
        if io_state in _BLOCKED or sql_state in _BLOCKED:
            return None
        try:
            lag = None if behind is None else max(0, int(behind))
            if lag and self._watches_lag and may_hide_lock_wait(lag, 0):
                return None
            progress = Progress(
                NO_COORDINATES if file is None else BinlogCoordinates(file.decode(), int(position)),
                executed.replace(b"\n", b"").decode() if executed else "",
                binlog_state.decode() if binlog_state else "",
                slave_pos.decode() if slave_pos else "",
                *self._kept,
                BinlogCoordinates(read_file.decode(), int(read_position)) if read_file else NO_COORDINATES,
                BinlogCoordinates(exec_file.decode(), int(exec_position)) if exec_file else NO_COORDINATES,
                NO_COORDINATES
                if relay_position is None
                else BinlogCoordinates(relay_file.decode(), int(relay_position), True),
                retrieved.replace(b"\n", b"").decode() if retrieved else "",
                io_position.decode() if io_position else "",
                lag,
                lag,
                () if relay_position is None else None,
            )
            return progress, int(uptime)
        except ValueError, TypeError, AttributeError:  # an unexpected value or NULL
            return None


def _is_counter(row: TextRow, *, is_source: bool) -> bool:
    """Return whether a status variable is expected to move. Most statistics stay 0, and gaps take time."""
    name = str(row["Variable_name"])
    is_statistic = name.startswith("Rpl_semi_sync_") and not name.endswith(_USED_SEMI_SYNC_STATUS)
    return name == "Uptime" or (is_statistic and (is_source or row["Value"] != "0"))
