"""Serializes replication channels and their thread states for the API.

orchestrator reports only one channel per server, so ``ReplicationChannels`` is an orchestray extension.
"""

from __future__ import annotations

from typing import Any, Literal

from api.wire.codecs import (
    COORDINATES,
    FLAG,
    KEY,
    NULLABLE_WHOLE,
    QUOTED,
    TEXT,
    WHOLE,
    Codec,
    MismatchError,
    key_to_wire,
    unsupported_decode,
)
from api.wire.json_types import ReplicationChannel
from services.model.channel import Channel, ThreadState

_STATE_NUMBERS = {
    ThreadState.NO_THREAD: -1,
    ThreadState.STOPPED: 0,
    ThreadState.RUNNING: 1,
    ThreadState.OTHER: 2,
}


_STATES = {number: state for state, number in _STATE_NUMBERS.items()}


def _decode_state(value: Any) -> ThreadState:
    number = WHOLE.decode(value)
    if number not in _STATES:
        raise MismatchError("-1, 0, 1 or 2", value)
    return _STATES[number]


THREAD_STATE = Codec(
    _STATE_NUMBERS.__getitem__,
    _decode_state,
    Literal[-1, 0, 1, 2],
    {state: str(number) for state, number in _STATE_NUMBERS.items()}.__getitem__,
)


def _channel_to_wire(channel: Channel) -> ReplicationChannel:
    """Serialize a channel, using the same field names as an instance uses for its only channel."""
    return {
        "ChannelName": channel.name,
        "MasterKey": key_to_wire(channel.master_key),
        "MasterUUID": channel.master_uuid,
        "ReplicationIOThreadState": THREAD_STATE.encode(channel.receiver_state),
        "ReplicationSQLThreadState": THREAD_STATE.encode(channel.applier_state),
        "LastIOError": QUOTED.encode(channel.last_io_error),
        "LastSQLError": QUOTED.encode(channel.last_sql_error),
        "ReadBinlogCoordinates": COORDINATES.encode(channel.read_coordinates),
        "ExecBinlogCoordinates": COORDINATES.encode(channel.exec_coordinates),
        "SecondsBehindMaster": NULLABLE_WHOLE.encode(channel.seconds_behind_master),
        "SQLDelay": channel.sql_delay_seconds,
        "UsingOracleGTID": channel.using_oracle_gtid,
        "UsingMariaDBGTID": channel.using_mariadb_gtid,
        "HasReplicationFilters": channel.has_replication_filters,
        "AllowTLS": channel.allow_tls,
    }


def _channel_text(channel: Channel) -> str:
    """Format `_channel_to_wire` directly as JSON text, which is rebuilt whenever a replica advances."""
    return (
        f'{{"ChannelName":{TEXT.text(channel.name)}'
        f',"MasterKey":{KEY.text(channel.master_key)}'
        f',"MasterUUID":{TEXT.text(channel.master_uuid)}'
        f',"ReplicationIOThreadState":{THREAD_STATE.text(channel.receiver_state)}'
        f',"ReplicationSQLThreadState":{THREAD_STATE.text(channel.applier_state)}'
        f',"LastIOError":{QUOTED.text(channel.last_io_error)}'
        f',"LastSQLError":{QUOTED.text(channel.last_sql_error)}'
        f',"ReadBinlogCoordinates":{COORDINATES.text(channel.read_coordinates)}'
        f',"ExecBinlogCoordinates":{COORDINATES.text(channel.exec_coordinates)}'
        f',"SecondsBehindMaster":{NULLABLE_WHOLE.text(channel.seconds_behind_master)}'
        f',"SQLDelay":{channel.sql_delay_seconds}'
        f',"UsingOracleGTID":{FLAG.text(channel.using_oracle_gtid)}'
        f',"UsingMariaDBGTID":{FLAG.text(channel.using_mariadb_gtid)}'
        f',"HasReplicationFilters":{FLAG.text(channel.has_replication_filters)}'
        f',"AllowTLS":{FLAG.text(channel.allow_tls)}}}'
    )


CHANNELS = Codec(
    lambda channels: [_channel_to_wire(channel) for channel in channels],
    unsupported_decode,
    list[ReplicationChannel],
    lambda channels: f"[{','.join(map(_channel_text, channels))}]",
)
