"""Building an instance from the result rows of a poll."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from services.model.coordinates import NO_COORDINATES, BinlogCoordinates
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.mysql.clients.processes import Process
from services.mysql.polling.channels_from_rows import apply_replica_status
from services.mysql.polling.instance_from_answers import discovered_replicas
from services.mysql.polling.instance_from_rows import apply_semi_sync, apply_settings, apply_variables

BLANK = Instance(key=InstanceKey("a", 3306))
SETTINGS: dict[str, Any] = {
    "server_uuid": "u-1",
    "version": "9.7.0",
    "version_comment": "MySQL Community Server - GPL",
    "binlog_row_image": "FULL",
    "log_bin": 1,
    "log_replica_updates": 1,
}
VARIABLES: dict[str, Any] = {
    "server_id": 7,
    "read_only": 1,
    "super_read_only": 0,
    "binlog_format": "ROW",
    "gtid_mode": "ON",
    "gtid_executed": "u-1:1-5,\nu-2:7",
    "gtid_purged": "",
}
CHANNEL: dict[str, Any] = {
    "Source_Host": "m",
    "Source_Port": 3307,
    "Source_UUID": "u-m",
    "Source_User": "repl",
    "Source_SSL_Allowed": "Yes",
    "Replica_IO_Running": "Connecting",
    "Replica_SQL_Running": "Yes",
    "Last_IO_Error": "Error reconnecting to source",
    "Last_IO_Errno": 2003,
    "Last_SQL_Error": "",
    "Last_SQL_Errno": 0,
    "Source_Log_File": "binlog.000003",
    "Read_Source_Log_Pos": 200,
    "Relay_Source_Log_File": "binlog.000002",
    "Exec_Source_Log_Pos": 100,
    "Relay_Log_File": "relay.000004",
    "Relay_Log_Pos": 44,
    "Retrieved_Gtid_Set": "u-1:4-5,\nu-2:7",
    "Auto_Position": 1,
    "Seconds_Behind_Source": None,
    "SQL_Delay": 60,
    "Replicate_Do_DB": "",
    "Get_Source_public_key": 1,
}


def channel(**changes: Any) -> Instance:
    return apply_replica_status(BLANK, [{**CHANNEL, **changes}])


def test_variables_and_settings_are_read() -> None:
    instance = apply_settings(apply_variables(BLANK, VARIABLES), SETTINGS)
    assert (instance.server_id, instance.server_uuid, instance.version, instance.flavor) == (
        7,
        "u-1",
        "9.7.0",
        "MySQL",
    )
    assert (instance.read_only, instance.super_read_only) == (True, False)
    assert instance.executed_gtid_set == "u-1:1-5,u-2:7", "in one line"
    assert (instance.log_bin_enabled, instance.log_replica_updates_enabled) == (True, True)


def test_variables_that_a_flavour_lacks_are_empty() -> None:
    maria = {name: VARIABLES[name] for name in VARIABLES if not name.startswith(("gtid", "super"))}
    instance = apply_variables(BLANK, {**maria, "read_only": "OFF"})
    assert (instance.super_read_only, instance.read_only, instance.executed_gtid_set) == (False, False, "")
    settings = {**SETTINGS, "version": "10.11.6-MariaDB"}
    del settings["server_uuid"]
    instance = apply_settings(BLANK, settings)
    assert (instance.server_uuid, instance.flavor) == ("", "MariaDB")
    states = {"gtid_binlog_state": "0-1-5,0-2-7", "gtid_slave_pos": "0-2-7"}
    instance = apply_variables(BLANK, {**maria, **states})
    assert (instance.gtid_binlog_state, instance.gtid_slave_pos) == ("0-1-5,0-2-7", "0-2-7")
    assert (instance.executed, instance.executed_gtid_set) == ("0-1-5,0-2-7,0-2-7", "")


def test_a_mysql_replica_status_row_is_read() -> None:
    instance = channel()
    assert instance.master_key == InstanceKey("m", 3307)
    assert (instance.receiver_state, instance.applier_state) == (ThreadState.OTHER, ThreadState.RUNNING)
    assert (instance.last_io_errno, instance.last_sql_errno) == (2003, 0)
    assert instance.read_coordinates == BinlogCoordinates("binlog.000003", 200)
    assert instance.exec_coordinates == BinlogCoordinates("binlog.000002", 100)
    assert instance.relaylog_coordinates == BinlogCoordinates("relay.000004", 44, is_relay=True)
    assert instance.retrieved_gtid_set == "u-1:4-5,u-2:7"
    assert instance.using_oracle_gtid
    assert not instance.using_mariadb_gtid
    assert instance.seconds_behind_master is None
    assert instance.sql_delay_seconds == 60
    assert instance.is_replica
    assert not instance.has_replication_filters


@pytest.mark.parametrize(
    ("column_value", "state"),
    [("Yes", ThreadState.RUNNING), ("No", ThreadState.STOPPED), ("Preparing", ThreadState.OTHER)],
)
def test_the_io_thread_state_is_parsed(column_value: str, state: ThreadState) -> None:
    assert channel(Replica_IO_Running=column_value).receiver_state is state


def test_lag_is_never_negative_and_filters_are_seen() -> None:
    instance = channel(Seconds_Behind_Source=-3, Replicate_Wild_Do_Table="app.%")
    assert instance.replication_lag_seconds == 0
    assert instance.has_replication_filters


@pytest.mark.parametrize(
    ("shown", "has_filters"),
    [
        ({"Replicate_Rewrite_DB": "(a,b)"}, True),
        ({"Replicate_Ignore_Server_Ids": "7, 8"}, True),
        (
            {"Replicate_Ignore_Server_Ids": "7"},
            False,
        ),  # its own id only skips events that return to it in a ring
        ({"Replicate_Ignore_Server_Ids": ""}, False),
    ],
)
def test_rewrite_rules_and_ignored_server_ids_count_as_replication_filters(
    shown: dict[str, str], has_filters: bool
) -> None:
    instance = apply_replica_status(replace(BLANK, server_id=7), [{**CHANNEL, **shown}])
    assert instance.has_replication_filters is has_filters
    assert instance.channels[0].has_replication_filters is has_filters


def test_a_mariadb_replica_status_row_is_read() -> None:
    old = {
        "Master_Host": "m", "Master_Port": 3307, "Master_Server_Id": 5, "Using_Gtid": "Slave_Pos",
        "Gtid_IO_Pos": "0-5-9,1-5-2", "Slave_IO_Running": "No", "Slave_SQL_Running": "Yes",
        "Last_IO_Error": "", "Last_IO_Errno": 0, "Last_SQL_Error": "", "Last_SQL_Errno": 0,
        "Master_Log_File": "", "Read_Master_Log_Pos": 4, "Relay_Master_Log_File": "",
        "Exec_Master_Log_Pos": 0, "Relay_Log_File": "relay.1", "Relay_Log_Pos": 4,
        "Seconds_Behind_Master": None,
    }  # fmt: skip
    instance = apply_replica_status(BLANK, [old])
    assert (instance.using_mariadb_gtid, instance.using_oracle_gtid, instance.master_uuid) == (
        True,
        False,
        "No",
    )
    assert (instance.gtid_io_pos, instance.master_server_id, instance.is_replica) == ("0-5-9,1-5-2", 5, True)
    assert not apply_replica_status(BLANK, [{**old, "Using_Gtid": "No"}]).using_mariadb_gtid
    assert apply_replica_status(BLANK, [{**old, "Replicate_Ignore_Domain_Ids": "1"}]).has_replication_filters


def test_the_main_channel_is_never_a_group_replication_channel() -> None:
    named = {**CHANNEL, "Channel_Name": "other", "Source_Host": "elsewhere"}
    group = {**CHANNEL, "Channel_Name": "group_replication_applier", "Source_Host": "<NULL>"}
    instance = apply_replica_status(BLANK, [{**CHANNEL, "Channel_Name": ""}, named, group])
    assert instance.master_key.hostname == "elsewhere"
    assert [channel.master_key.hostname for channel in instance.channels] == ["m", "elsewhere", "<NULL>"]
    assert apply_replica_status(BLANK, [group]).master_key == NO_KEY
    connection = {**CHANNEL, "Connection_name": "", "Source_Host": "first"}
    assert apply_replica_status(BLANK, [connection, {**named, "Connection_name": "z"}]).master_key == (
        InstanceKey("first", 3307)
    )


def test_a_channel_that_has_read_nothing_has_no_coordinates() -> None:
    instance = channel(Source_Log_File="", Read_Source_Log_Pos=0, Auto_Position=0)
    assert instance.read_coordinates == NO_COORDINATES
    assert not instance.using_oracle_gtid


def test_channel_fields_are_cleared_when_the_channel_is_removed() -> None:
    """After a promotion, a stale running IO thread would look as if it had been restarted."""
    gone = apply_replica_status(channel(), [])
    assert gone == BLANK
    assert gone.master_key == NO_KEY
    assert gone.receiver_state is ThreadState.NO_THREAD


@pytest.mark.parametrize("names", [("source", "replica", "replica"), ("master", "slave", "slave")])
def test_semi_sync_is_read_with_old_and_new_variable_names(names: tuple[str, str, str]) -> None:
    source, replica, counted = names
    variables = {
        f"rpl_semi_sync_{source}_enabled": "ON",
        f"rpl_semi_sync_{source}_timeout": "18446744073709551615",
        f"rpl_semi_sync_{source}_wait_for_{counted}_count": "2",
        f"rpl_semi_sync_{source}_wait_no_{counted}": "OFF",
        f"rpl_semi_sync_{source}_wait_point": "AFTER_SYNC",
        f"rpl_semi_sync_{replica}_enabled": "ON",
    }
    status = {
        "Uptime": "12",
        f"Rpl_semi_sync_{source}_status": "ON",
        f"Rpl_semi_sync_{source}_clients": "3",
        f"Rpl_semi_sync_{source}_no_tx": "4",
        f"Rpl_semi_sync_{replica}_status": "OFF",
    }
    instance = apply_semi_sync(BLANK, _rows(variables), _rows(status))
    assert instance.semi_sync_available
    assert instance.semi_sync_master_new_names is (source == "source")
    assert (instance.semi_sync_master_enabled, instance.semi_sync_master_status) == (True, True)
    assert instance.semi_sync_master_timeout_ms == 2**64 - 1
    assert (instance.semi_sync_master_wait_count, instance.semi_sync_master_wait_no_replica) == (2, False)
    assert (instance.semi_sync_master_clients, instance.semi_sync_master_no_tx) == (3, 4)
    assert (instance.semi_sync_replica_enabled, instance.semi_sync_replica_status) == (True, False)
    assert instance.uptime_seconds == 12


def test_without_the_plugins_there_is_no_semi_sync() -> None:
    instance = apply_semi_sync(BLANK, [], _rows({"Uptime": "1"}))
    assert not instance.semi_sync_available
    assert not instance.semi_sync_master_enabled


def _rows(values: dict[str, str]) -> list[dict[str, Any]]:
    return [{"Variable_name": name, "Value": value} for name, value in values.items()]


def _discover(registered: list[tuple[str, int]], dumps: list[str], *, is_listed: bool = True) -> list[str]:
    rows = [{"Host": host, "Port": port} for host, port in registered]
    found = discovered_replicas(rows, [Process(host=host) for host in dumps], 3306, is_listed=is_listed)
    return [str(key) for key in found]


def test_replicas_with_report_host_are_discovered_by_that_name() -> None:
    assert _discover([("b", 3307), ("a", 3306)], ["10.0.0.1:555", "10.0.0.2:556"]) == ["a:3306", "b:3307"]


def test_replicas_that_report_their_port_only_are_named_by_their_address() -> None:
    assert _discover([("", 3310), ("", 3311)], ["10.0.0.1:555", "10.0.0.1:556"]) == [
        "10.0.0.1:3310",
        "10.0.0.1:3311",
    ]


def test_a_replica_with_report_host_is_not_also_discovered_by_its_address() -> None:
    """With two dump threads and one name, it is unclear which thread belongs to the named replica."""
    assert _discover([("b", 3307)], ["10.0.0.1:555", "10.0.0.2:556"]) == ["b:3307"]


def test_a_binlog_reader_is_not_discovered_as_a_replica() -> None:
    found = _discover([("10.0.0.1", 3307)], ["10.0.0.1:555", "10.0.0.2:556"])
    assert found == ["10.0.0.1:3307"]
    assert _discover([], ["10.0.0.2:556"]) == []


def test_a_replica_that_has_just_reconnected_is_not_found_twice() -> None:
    """Its previous dump thread still exists for a moment."""
    assert _discover([("10.0.0.1", 3307)], ["10.0.0.1:555", "10.0.0.1:556"]) == ["10.0.0.1:3307"]


def test_replicas_with_and_without_report_host_are_both_discovered() -> None:
    found = _discover([("10.0.0.1", 3307), ("", 3308)], ["10.0.0.1:555", "10.0.0.1:556"])
    assert found == ["10.0.0.1:3307", "10.0.0.1:3308"]


def test_the_sources_port_is_assumed_without_the_privilege_to_list_replicas() -> None:
    assert _discover([], ["10.0.0.1:555", "10.0.0.2:556"], is_listed=False) == [
        "10.0.0.1:3306",
        "10.0.0.2:3306",
    ]


def test_nothing_is_discovered_on_a_server_without_replicas() -> None:
    assert _discover([], []) == []
