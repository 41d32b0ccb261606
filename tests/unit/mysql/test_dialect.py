"""The SQL syntax used for each server flavour and version."""

from __future__ import annotations

import pytest

from services.mysql.dialect import DIALECTS, dialect_for, modern_columns
from services.mysql.polling.poll_queries import poll_queries

DB1 = {"HOST": "'db1'", "PORT": "3306"}


@pytest.mark.parametrize(
    ("version", "name"),
    [
        ("9.7.0", "MySQL 8.4"),
        ("8.4.0", "MySQL 8.4"),
        ("8.4.3-Percona-log", "MySQL 8.4"),
        ("10.0.1", "MySQL 8.4"),
        ("8.0.40", "MySQL 8.0.27"),
        ("8.0.26", "MySQL 8.0.23"),
        ("8.0.23", "MySQL 8.0.23"),
        ("8.3.0", "MySQL 8.0.27"),
        ("8.0.22", "MySQL 8.0.19"),
        ("8.0.18", "MySQL 8.0"),
        ("8.0.9", "MySQL 8.0"),  # compared as numbers
        ("8.0.1", "MySQL 5.7"),
        ("5.7.44-log", "MySQL 5.7"),
        ("5.5.8", "MySQL 5.7"),
        ("", "MySQL 5.7"),
        ("nonsense", "MySQL 5.7"),
        ("12.0.1-MariaDB", "MariaDB 12.0.1"),
        ("12.0.0-MariaDB", "MariaDB 11.0"),
        ("11.4.2-MariaDB", "MariaDB 11.0"),
        ("10.11.6-MariaDB-0+deb12u1-log", "MariaDB 10.11"),
        ("10.6.18-MariaDB", "MariaDB 10.5"),
        ("10.4.33-MariaDB", "MariaDB 10.4"),
        ("5.5.5-10.1.0-MARIADB", "MariaDB 10.4"),
    ],
)
def test_the_dialect_is_chosen_by_server_version(version: str, name: str) -> None:
    assert dialect_for(version).name == name


def test_replication_statements_use_the_keywords_of_the_server_version() -> None:
    new, middle, old, maria = (dialect_for(v) for v in ("9.7.0", "8.0.36", "5.7.40", "10.11.6-MariaDB"))
    assert [d.binary_log_status for d in (new, middle, old)] == [
        "SHOW BINARY LOG STATUS", "SHOW MASTER STATUS", "SHOW MASTER STATUS",
    ]  # fmt: skip
    assert [d.replica_status for d in (new, middle, old, maria)] == [
        "SHOW REPLICA STATUS", "SHOW REPLICA STATUS", "SHOW SLAVE STATUS", "SHOW REPLICA STATUS",
    ]  # fmt: skip
    assert (new.stop_receiver, old.stop_receiver) == ("STOP REPLICA IO_THREAD", "STOP SLAVE IO_THREAD")
    assert (new.start_applier, new.stop_applier) == ("START REPLICA SQL_THREAD", "STOP REPLICA SQL_THREAD")
    assert (new.registered_replicas, old.registered_replicas) == ("SHOW REPLICAS", "SHOW SLAVE HOSTS")


def test_read_only_statements_match_the_flavour_and_version() -> None:
    """MariaDB 12's ``read_only`` is an enum: it refuses '0', and its strictest value also stops privileged
    accounts."""
    new, old, maria = (dialect_for(v) for v in ("9.7.0", "11.8.9-MariaDB", "12.3.1-MariaDB"))
    assert [d.set_read_only for d in (new, old, maria)] == [
        "SET GLOBAL super_read_only = 1",
        "SET GLOBAL read_only = 1",
        "SET GLOBAL read_only = NO_LOCK_NO_ADMIN",
    ]
    assert [d.allow_privileged_writes for d in (new, old, maria)] == [
        "SET GLOBAL super_read_only = 0", "", "SET GLOBAL read_only = ON",
    ]  # fmt: skip
    assert (
        new.set_writable_if("x")
        == old.set_writable_if("x")
        == "SET GLOBAL read_only = IF(x, 0, @@global.read_only)"
    )
    assert maria.set_writable_if("x") == "SET GLOBAL read_only = IF(x, 'OFF', @@global.read_only)"
    assert [d.blocks_privileged_writes for d in (new, old, maria)] == [True, False, True]
    assert maria.is_read_only == "@@global.read_only <> 'OFF'"


def test_the_privileges_that_bypass_read_only_depend_on_the_mariadb_version() -> None:
    """Up to 10.10, accounts with SUPER can write. From 12.0.1, no account can."""
    old, new, newest = (dialect_for(f"{v}-MariaDB") for v in ("10.6.1", "10.11.2", "12.0.1"))
    assert old.privileges_ignoring_read_only == ("READ_ONLY ADMIN", "SUPER")
    assert new.privileges_ignoring_read_only == ("READ_ONLY ADMIN",)
    assert newest.privileges_ignoring_read_only == ()


def test_the_change_source_statement_matches_the_flavour_and_version() -> None:
    new, old = dialect_for("9.7.0"), dialect_for("5.7.40")
    assert (
        new.change_options(DB1 | new.by_gtid)
        == "CHANGE REPLICATION SOURCE TO SOURCE_HOST='db1', SOURCE_PORT=3306, SOURCE_AUTO_POSITION=1"
    )
    assert old.change_options(DB1) == ("CHANGE MASTER TO MASTER_HOST='db1', MASTER_PORT=3306")
    maria = dialect_for("10.11.6-MariaDB")
    assert maria.change_options(DB1 | maria.by_gtid) == (
        "CHANGE MASTER TO MASTER_HOST='db1', MASTER_PORT=3306, MASTER_USE_GTID=slave_pos"
    )


def test_the_channel_name_is_placed_as_each_flavour_requires() -> None:
    new, old, maria = (
        dialect_for(v).with_channel_name("east") for v in ("9.7.0", "5.7.40", "10.11.6-MariaDB")
    )
    assert [d.stop_receiver for d in (new, old, maria)] == [
        "STOP REPLICA IO_THREAD FOR CHANNEL 'east'",
        "STOP SLAVE IO_THREAD FOR CHANNEL 'east'",
        "STOP REPLICA 'east' IO_THREAD",
    ]
    assert [d.reset_replica_all for d in (new, maria)] == [
        "RESET REPLICA ALL FOR CHANNEL 'east'", "RESET REPLICA 'east' ALL",
    ]  # fmt: skip
    assert new.change_options(DB1) == (
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST='db1', SOURCE_PORT=3306 FOR CHANNEL 'east'"
    )
    assert maria.change_options(DB1) == ("CHANGE MASTER 'east' TO MASTER_HOST='db1', MASTER_PORT=3306")
    assert new.relay_log_events("'relay.1'", 4, skip=0, limit=9) == (
        "SHOW RELAYLOG EVENTS IN 'relay.1' FROM 4 LIMIT 0, 9 FOR CHANNEL 'east'"
    )
    assert (new.replica_status, maria.replica_status) == ("SHOW REPLICA STATUS", "SHOW ALL REPLICAS STATUS")
    assert new.with_channel_name("").start_replica == "START REPLICA FOR CHANNEL ''"


def test_stored_credentials_are_queried_for_one_channel() -> None:
    by_channel = {
        name: dialect_for("9.7.0").with_channel_name(name).stored_credentials_query for name in ("", "east")
    }
    for name, statement in by_channel.items():
        assert statement.startswith("SELECT User_name AS user, User_password AS password FROM ")
        assert statement.endswith(f" WHERE Channel_name = '{name}'")


@pytest.mark.parametrize("name", ["it's", "back\\slash", "line\nbreak", "nul\0"])
def test_a_channel_name_that_cannot_be_quoted_is_refused(name: str) -> None:
    with pytest.raises(ValueError, match="cannot be quoted"):
        dialect_for("9.7.0").with_channel_name(name)


def test_a_poll_uses_only_select_and_show() -> None:
    for dialect in DIALECTS:
        for statement in [query.statement for query in poll_queries(dialect, performance_schema=True)]:
            assert statement.split()[0] in ("SELECT", "SHOW"), statement
            assert ";" not in statement


def test_variables_that_a_flavour_lacks_are_not_queried() -> None:
    maria = poll_queries(dialect_for("10.11.6-MariaDB"), performance_schema=False)[0].statement
    assert "super_read_only" not in maria
    assert "gtid_executed" not in maria
    assert "@@global.gtid_binlog_state" in maria
    assert "@@global.gtid_slave_pos" in maria
    mysql = poll_queries(dialect_for("9.7.0"), performance_schema=False)[0].statement
    assert "super_read_only" in mysql


def test_dump_threads_are_read_from_the_cheapest_safe_process_list() -> None:
    new = dialect_for("9.7.0")
    assert "performance_schema.processlist" in new.dump_threads(performance_schema=True)
    assert "information_schema.processlist" in new.dump_threads(performance_schema=False)
    assert "performance_schema.processlist" in dialect_for("8.0.36").dump_threads(performance_schema=True)
    assert "information_schema.processlist" in dialect_for("8.0.21").dump_threads(performance_schema=True)
    maria = dialect_for("10.11.6-MariaDB").dump_threads(performance_schema=True)
    assert maria == "SHOW PROCESSLIST", "its information_schema.processlist has been seen to crash it"


def test_old_column_names_are_translated_to_the_new_names() -> None:
    old = {
        "Master_Host": "m",
        "Slave_IO_Running": "Yes",
        "Seconds_Behind_Master": 3,
        "Relay_Master_Log_File": "f",
        "Slave_SQL_Running_State": "",
    }
    assert list(modern_columns(old)) == [
        "Source_Host",
        "Replica_IO_Running",
        "Seconds_Behind_Source",
        "Relay_Source_Log_File",
        "Replica_SQL_Running_State",
    ]


@pytest.mark.parametrize(
    ("version", "options"),
    [
        ("10.11.6-MariaDB", "MASTER_SSL=1"),
        ("5.7.20", "MASTER_SSL=1, MASTER_RETRY_COUNT=1"),
        ("8.0.19", "MASTER_SSL=1, MASTER_RETRY_COUNT=1, GET_MASTER_PUBLIC_KEY=1, REQUIRE_ROW_FORMAT=1"),
    ],
)
def test_options_that_the_version_does_not_support_are_omitted(version: str, options: str) -> None:
    wanted = dict.fromkeys(("SSL", "RETRY_COUNT", "GET_PUBLIC_KEY", "REQUIRE_ROW_FORMAT"), "1")
    assert dialect_for(version).change_options(wanted) == f"CHANGE MASTER TO {options}"
