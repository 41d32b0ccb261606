"""Parses a row of SHOW REPLICA STATUS, whose columns differ between flavours and versions."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum

from services.model.channel import GROUP_CHANNELS
from services.model.coordinates import NO_COORDINATES, BinlogCoordinates
from services.model.keys import NO_KEY, InstanceKey, shared_key
from services.model.quoted_statements import without_passwords
from services.model.value import Value
from services.mysql.connection import Row
from services.mysql.dialect import modern_columns
from services.mysql.protocol.column_values import strip_newlines, text


class Receiver(StrEnum):
    """The state of an IO thread, as the server names it."""

    RUNNING = "Yes"
    STOPPED = "No"
    CONNECTING = "Connecting"
    PREPARING = "Preparing"  # MariaDB, between the login and the first read

    @classmethod
    def _missing_(cls, _value: object) -> Receiver:
        return cls.CONNECTING


class ReplicaStatus(Value, frozen=True, kw_only=True):
    """The state of one channel. The defaults describe a channel that does not exist."""

    name: str = ""
    source: InstanceKey = NO_KEY
    source_server_id: int = 0
    receiver: Receiver = Receiver.STOPPED
    receiver_activity: str = ""
    is_applying: bool = False
    io_errno: int = 0
    io_error: str = ""
    sql_errno: int = 0
    sql_error: str = ""
    """The message, without the passwords of a statement that it quotes."""
    received: BinlogCoordinates = NO_COORDINATES
    applied: BinlogCoordinates = NO_COORDINATES
    relay: BinlogCoordinates = NO_COORDINATES
    """The SQL thread's position in the relay log. The other two are in the source's binary log."""
    retrieved: str = ""
    """The GTIDs that the IO thread has received or, on MariaDB, its position."""
    has_auto_position: bool = False
    gtid_mode: str = "No"
    """MariaDB's ``MASTER_USE_GTID``."""
    delay_seconds: int = 0
    columns: Row = {}  # noqa: RUF012 - msgspec copies it
    """The row with MySQL 8.4 column names, for the code that copies all settings of a channel."""

    @classmethod
    def of(cls, row: Row) -> ReplicaStatus:
        row = modern_columns(row)
        return cls(
            name=channel_name(row),
            source=shared_key(str(row["Source_Host"]), int(row["Source_Port"])),
            source_server_id=int(row.get("Source_Server_Id") or 0),
            receiver=Receiver(row["Replica_IO_Running"]),
            receiver_activity=text(row.get("Replica_IO_State")),
            is_applying=row["Replica_SQL_Running"] == "Yes",
            io_errno=int(row["Last_IO_Errno"]),
            io_error=text(row["Last_IO_Error"]),
            sql_errno=int(row["Last_SQL_Errno"]),
            sql_error=without_passwords(text(row["Last_SQL_Error"])),
            received=_position(row, "Source_Log_File", "Read_Source_Log_Pos"),
            applied=_position(row, "Relay_Source_Log_File", "Exec_Source_Log_Pos"),
            relay=_position(row, "Relay_Log_File", "Relay_Log_Pos", is_relay=True),
            retrieved=strip_newlines(row.get("Retrieved_Gtid_Set") or row.get("Gtid_IO_Pos")),
            has_auto_position=text(row.get("Auto_Position")) == "1",
            gtid_mode=str(row.get("Using_Gtid", "No")),
            delay_seconds=int(row.get("SQL_Delay") or 0),
            columns=row,
        )

    @property
    def is_receiving(self) -> bool:
        return self.receiver is Receiver.RUNNING

    @property
    def is_receiver_stopped(self) -> bool:
        return self.receiver is Receiver.STOPPED

    @property
    def is_stopped(self) -> bool:
        return self.is_receiver_stopped and not self.is_applying

    @property
    def uses_gtid(self) -> bool:
        return self.has_auto_position or self.gtid_mode != "No"

    @property
    def is_applier_behind(self) -> bool:
        """Return whether the SQL thread trails the IO thread, as when mid-transaction or stopped."""
        return self.applied != self.received


NO_STATUS = ReplicaStatus()


def select_status(rows: Sequence[Row], name: str | None = None) -> ReplicaStatus | None:
    """Return the status of the named channel, or else of the default channel."""
    row = (
        default_row(rows) if name is None else next((row for row in rows if channel_name(row) == name), None)
    )
    return None if row is None else ReplicaStatus.of(row)


def default_row(rows: Sequence[Row]) -> Row | None:
    """Return the row of the channel that the API reports: the last channel, as in orchestrator.

    On MariaDB it is the unnamed connection, which is the only one that SHOW REPLICA STATUS lists.
    """
    unnamed = [row for row in rows if row.get("Connection_name") == ""]
    ours = [row for row in rows if not channel_name(row).startswith(GROUP_CHANNELS)]
    return unnamed[0] if unnamed else ours[-1] if ours else None


def channel_name(row: Row) -> str:
    return text(row.get("Channel_Name", row.get("Connection_name")))


def _position(row: Row, file: str, offset: str, *, is_relay: bool = False) -> BinlogCoordinates:
    return BinlogCoordinates(text(row[file]), int(row[offset] or 0), is_relay)
