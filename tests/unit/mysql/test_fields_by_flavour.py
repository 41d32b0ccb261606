"""Which fields of an instance are read from which flavours and versions.

The recorded results (`recorded`) have a value other than the default for every field, so a field that keeps
its default was not read.
"""

from __future__ import annotations

from dataclasses import fields
from typing import Any

import pytest

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.reported_replica import ReportedReplica
from services.mysql.dialect import dialect_for
from services.mysql.polling.instance_from_answers import (
    DiscoveryPolicy,
    instance_from_poll,
    registered_replicas,
)
from services.mysql.polling.poll_queries import Topic, poll_queries
from tests.unit.mysql.recorded import ORIGINS, RDS_REPLICA_STATUS, SERVERS, recorded_results

MARIADB = frozenset(name for name in SERVERS if name.startswith("MariaDB"))
MYSQL = frozenset(SERVERS) - MARIADB
MYSQL_8 = MYSQL - {"MySQL 5.7"}
NEW_NAMES = MYSQL_8 - {"MySQL 8.0.11"}
WITH_PRIVILEGE_CHECK = (MYSQL | MARIADB) - {"MariaDB 10.4"}
EVERYWHERE = MYSQL | MARIADB

SERVERS_OF_FIELD: dict[str, frozenset[str] | set[str]] = {
    "flavor": EVERYWHERE,
    "version": EVERYWHERE,
    "version_comment": EVERYWHERE,
    "reported_hostname": EVERYWHERE,
    "reported_host": EVERYWHERE,
    "server_id": EVERYWHERE,
    "read_only": EVERYWHERE,
    "super_read_only": MYSQL | {"MariaDB 12.3"},
    "binlog_format": EVERYWHERE,
    "log_bin_enabled": EVERYWHERE,
    "log_replica_updates_enabled": EVERYWHERE,
    "uptime_seconds": EVERYWHERE,
    "started_at": EVERYWHERE,
    "event_scheduler": EVERYWHERE,
    "scheduled_events": EVERYWHERE,
    "self_coordinates": EVERYWHERE,
    "channels": EVERYWHERE,
    "channel_name": MYSQL,  # MariaDB uses the unnamed channel
    "replication_user": EVERYWHERE,
    "has_replication_credentials": EVERYWHERE,
    "receiver_state": EVERYWHERE,
    "applier_state": EVERYWHERE,
    "read_coordinates": EVERYWHERE,
    "exec_coordinates": EVERYWHERE,
    "relaylog_coordinates": EVERYWHERE,
    "last_io_error": EVERYWHERE,
    "last_io_errno": EVERYWHERE,
    "last_sql_error": EVERYWHERE,
    "last_sql_errno": EVERYWHERE,
    "sql_delay_seconds": EVERYWHERE,
    "using_oracle_gtid": MYSQL,
    "using_mariadb_gtid": MARIADB,
    "master_uuid": EVERYWHERE,
    "master_server_id": EVERYWHERE,
    "has_replication_filters": EVERYWHERE,
    "replication_filters": EVERYWHERE,
    "master_key": EVERYWHERE,
    "source_host": EVERYWHERE,
    "seconds_behind_master": EVERYWHERE,
    "replication_lag_seconds": EVERYWHERE,
    "allow_tls": EVERYWHERE,
    "replication_tls": EVERYWHERE,
    "replication_get_source_public_key": MYSQL_8,
    "retrieved_gtid_set": MYSQL,
    "gtid_io_pos": MARIADB,
    "semi_sync_available": EVERYWHERE,
    "semi_sync_master_new_names": NEW_NAMES,
    "semi_sync_replica_new_names": NEW_NAMES,
    "semi_sync_master_enabled": EVERYWHERE,
    "semi_sync_replica_enabled": EVERYWHERE,
    "semi_sync_master_timeout_ms": EVERYWHERE,
    "semi_sync_master_wait_count": MYSQL,
    "semi_sync_master_wait_point": EVERYWHERE,
    "semi_sync_master_wait_no_replica": EVERYWHERE,
    "semi_sync_master_status": EVERYWHERE,
    "semi_sync_master_clients": EVERYWHERE,
    "semi_sync_master_no_tx": EVERYWHERE,
    "semi_sync_replica_status": EVERYWHERE,
    "gtid_mode": MYSQL,
    "server_uuid": MYSQL,
    "executed_gtid_set": MYSQL,
    "gtid_purged": MYSQL,
    "binlog_row_image": EVERYWHERE,
    "replication_credentials_available": MYSQL,
    "stored_user": MYSQL,
    "has_stored_password": MYSQL,
    "gtid_binlog_state": MARIADB,
    "gtid_slave_pos": MARIADB,
    "gtid_binlog_start": MARIADB,
    "relay_log_recovery": EVERYWHERE,
    "sync_relay_log": EVERYWHERE,
    "sync_binlog": EVERYWHERE,
    "system_utc_offsets": EVERYWHERE,
    "group_state": MYSQL_8,
    "configured_group": MYSQL_8,
    "replication_group_name": MYSQL_8,
    "replication_group_is_single_primary": MYSQL_8,
    "replication_group_member_state": MYSQL_8,
    "replication_group_member_role": MYSQL_8,
    "replication_group_members": MYSQL_8,
    "replication_group_primary_key": MYSQL_8,
    "replicas": EVERYWHERE,
    "registered_replicas": EVERYWHERE,
    "dump_threads": EVERYWHERE,
    "lacks_clone_plugin": EVERYWHERE,
    "account": EVERYWHERE,
    "missing_feature_privileges": EVERYWHERE,
    "lacking_privileges": WITH_PRIVILEGE_CHECK,
    "missing_grant": WITH_PRIVILEGE_CHECK,
}
KEY = InstanceKey("db7", 3306)


def read_from(server: str) -> Instance:
    return instance_from_poll(KEY, recorded_results(server))


@pytest.mark.parametrize("server", SERVERS)
def test_exactly_the_expected_fields_are_read_from_each_server(server: str) -> None:
    instance, blank = read_from(server), Instance(key=KEY)
    read = {
        field.name
        for field in fields(Instance)
        if getattr(instance, field.name) != getattr(blank, field.name)
    }
    assert read == {name for name, servers in SERVERS_OF_FIELD.items() if server in servers}


def test_each_recorded_server_has_its_origin() -> None:
    assert ORIGINS.keys() >= SERVERS.keys()


@pytest.mark.parametrize("server", SERVERS)
def test_the_main_channel_is_the_last_on_mysql_and_the_unnamed_one_on_mariadb(server: str) -> None:
    instance = read_from(server)
    assert [channel.master_key.hostname for channel in instance.channels] == ["127.0.0.2", "127.0.0.3"]
    assert instance.master_key == InstanceKey("127.0.0.3", 3308)
    assert [channel.name for channel in instance.channels] == (
        ["east", ""] if server in MARIADB else ["east", "west"]
    )


@pytest.mark.parametrize("server", SERVERS)
def test_the_tls_settings_of_a_channel_are_read(server: str) -> None:
    instance = read_from(server)
    tls = instance.replication_tls
    assert tls == instance.channels[-1].tls
    assert (tls.ca_file, tls.ca_path, tls.certificate, tls.private_key) == (
        "/ca.pem", "/cas", "/cert.pem", "/key.pem",
    )  # fmt: skip
    assert (tls.crl_file, tls.crl_path, tls.cipher) == ("/crl.pem", "/crls", "AES")
    assert tls.verify_server_certificate is True
    assert tls.tls_version == ("" if server in MARIADB else "TLSv1.3")
    assert tls.source_public_key_path == ("/public.pem" if server in MYSQL_8 else "")
    assert tls.tls_ciphersuites == ("TLS_AES_128_GCM_SHA256" if server in NEW_NAMES else "")


@pytest.mark.parametrize("server", SERVERS)
def test_rarely_changing_values_are_queried_rarely(server: str) -> None:
    queries = poll_queries(dialect_for(SERVERS[server][0]), performance_schema=True)
    rare = " ".join(query.statement for query in queries if query.is_rare)
    often = " ".join(query.statement for query in queries if not query.is_rare)
    for word in ("version_comment", "hostname", "SHOW GRANTS"):
        assert word in rare
        assert word not in often
    for word in ("read_only", "STATUS", "gtid"):
        assert word in often


def test_configured_replication_credentials_count_as_available() -> None:
    policy = DiscoveryPolicy(has_credentials=True)
    assert instance_from_poll(
        KEY, recorded_results("MariaDB 10.11"), policy
    ).replication_credentials_available


@pytest.mark.parametrize(
    ("row", "uuid"),
    [
        ({"Server_Id": 2, "Host": "r", "Port": 3306, "Source_Id": 1, "Replica_UUID": "u"}, "u"),
        ({"Server_id": "2", "Host": "r", "Port": "3306", "Master_id": "1", "Slave_UUID": "u"}, "u"),
        ({"Server_id": 2, "Host": "r", "Port": 3306, "Master_id": 1}, ""),  # MariaDB
    ],
)
def test_registered_replicas_are_read_with_the_column_names_of_each_version(
    row: dict[str, Any], uuid: str
) -> None:
    expected = ReportedReplica(hostname="r", port=3306, server_id=2, server_uuid=uuid)
    assert registered_replicas([row, dict(row)]) == (expected,)


def test_replicas_of_an_ignored_user_are_left_out() -> None:
    answers = recorded_results("MySQL 9.7")
    assert instance_from_poll(KEY, answers).replicas == (InstanceKey("replica1", 3306),)
    answers[Topic.REGISTERED][0]["User"] = answers[Topic.DUMPS][0]["User"] = "cdc"
    policy = DiscoveryPolicy(ignored_users=("^cdc$",))
    assert instance_from_poll(KEY, answers, policy).replicas == ()


@pytest.mark.parametrize("server", SERVERS)
def test_a_group_with_several_primaries_is_reported_as_such(server: str) -> None:
    answers = recorded_results(server)
    for row in answers[Topic.PLUGINS]:
        if row["Variable_name"] == "group_replication_single_primary_mode":
            row["Value"] = "OFF"
    instance = instance_from_poll(KEY, answers)
    assert (
        instance.is_group_member == (server in MYSQL_8) and not instance.replication_group_is_single_primary
    )


def test_a_group_member_reports_its_role_the_primary_and_the_other_members() -> None:
    instance = read_from("MySQL 8.4")
    assert instance.replication_group_primary_key == InstanceKey("other", 3306)
    assert instance.replication_group_members == (InstanceKey("other", 3306),)
    assert (instance.replication_group_member_role, instance.is_group_member) == ("SECONDARY", True)


def test_a_channel_that_assigns_gtids_to_anonymous_transactions_is_detected() -> None:
    instance = read_from("MySQL 9.7")
    assert [channel.numbers_anonymous for channel in instance.channels] == [False, True]
    assert instance.numbers_anonymous
    assert not read_from("MySQL 8.0.11").numbers_anonymous


def test_the_replica_status_of_amazon_rds_is_read() -> None:
    answers = recorded_results("MariaDB 11.8") | {Topic.CHANNELS: [RDS_REPLICA_STATUS]}
    instance = instance_from_poll(KEY, answers)
    assert instance.master_key == InstanceKey("10.0.0.5", 3306)
    assert (instance.replication_running, instance.replication_lag_seconds) == (True, 0)


def test_a_pxc_strict_mode_that_refuses_the_recovery_lock_is_reported() -> None:
    answers = recorded_results("MySQL 8.4") | {Topic.GRANTS: []}
    assert instance_from_poll(KEY, answers).lacking_privileges == ""
    for mode, is_reported in (("ENFORCING", True), ("MASTER", False), ("PERMISSIVE", False)):
        plugins = [*answers[Topic.PLUGINS], {"Variable_name": "pxc_strict_mode", "Value": mode}]
        message = instance_from_poll(KEY, answers | {Topic.PLUGINS: plugins}).lacking_privileges
        assert message.endswith("SET GLOBAL pxc_strict_mode = MASTER") is is_reported
