"""The state that a poll reads from real servers, and the statements that it sends to do so."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import fields, replace
from typing import Any

import pytest

from api.wire.instances import instance_to_wire
from services.host.ports import free_port
from services.model.channel import ThreadState
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.connection import Login
from services.mysql.errors import StatementError
from services.mysql.polling import poll as polling
from services.mysql.polling.instance_from_answers import DiscoveryPolicy
from services.mysql.polling.poll import PolledServer
from services.mysql.polling.poll_queries import PollQuery, Topic
from services.sandbox.binaries import find_mysqld
from tests.conftest import MakeTopology
from tests.support.changes.recovery_harness import login_of
from tests.support.mysql.servers import Stage, StandaloneServer
from tests.support.waiting import wait_until, wait_until_async
from tests.unit.mysql.recorded import recorded_results

EAST, WEST = InstanceKey("127.0.0.2", 3307), InstanceKey("127.0.0.3", 3308)
MYSQL, MARIADB = "mysql_server", "mariadb_server"
CHANNELS = {
    MYSQL: (
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.2', SOURCE_PORT=3307, SOURCE_USER='repl', "
        "SOURCE_AUTO_POSITION=1, SOURCE_DELAY=60 FOR CHANNEL 'east'",
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.3', SOURCE_PORT=3308, SOURCE_USER='other', "
        "SOURCE_PASSWORD='x', SOURCE_AUTO_POSITION=1, SOURCE_SSL=1, SOURCE_SSL_CA='/ca.pem', "
        "SOURCE_SSL_VERIFY_SERVER_CERT=1, SOURCE_TLS_VERSION='TLSv1.3', GET_SOURCE_PUBLIC_KEY=1, "
        "SOURCE_TLS_CIPHERSUITES='TLS_AES_128_GCM_SHA256' FOR CHANNEL 'west'",
        "CHANGE REPLICATION FILTER REPLICATE_DO_DB=(app) FOR CHANNEL 'west'",
    ),
    MARIADB: (
        "CHANGE MASTER 'east' TO MASTER_HOST='127.0.0.2', MASTER_PORT=3307, MASTER_USER='repl', "
        "MASTER_USE_GTID=slave_pos, MASTER_DELAY=60",
        "CHANGE MASTER 'west' TO MASTER_HOST='127.0.0.3', MASTER_PORT=3308, MASTER_USER='other', "
        "MASTER_USE_GTID=slave_pos, MASTER_SSL=1, MASTER_SSL_CA='/ca.pem', MASTER_SSL_VERIFY_SERVER_CERT=1",
        "SET GLOBAL west.replicate_do_db='app'",
    ),
}
RESET = {
    MYSQL: ("RESET REPLICA ALL FOR CHANNEL 'east'", "RESET REPLICA ALL FOR CHANNEL 'west'"),
    MARIADB: ("SET GLOBAL west.replicate_do_db=''", "RESET SLAVE 'east' ALL", "RESET SLAVE 'west' ALL"),
}


@asynccontextmanager
async def polled(
    server: StandaloneServer, policy: DiscoveryPolicy | None = None
) -> AsyncIterator[PolledServer]:
    login = Login(server.user, server.password)
    found = await PolledServer.connect(server.key, login, timeout=20, policy=policy or DiscoveryPolicy())
    try:
        yield found
    finally:
        await found.connection.close()


async def read(server: StandaloneServer, policy: DiscoveryPolicy | None = None) -> Instance:
    async with polled(server, policy) as found:
        return await found.poll(timeout=20)


@pytest.fixture(params=[MYSQL, MARIADB])
def with_channels(request: pytest.FixtureRequest) -> Iterator[tuple[str, StandaloneServer]]:
    server: StandaloneServer = request.getfixturevalue(request.param)
    try:
        server.execute(*CHANNELS[request.param])
        yield request.param, server
    finally:
        server.execute(*RESET[request.param])


async def test_all_channels_are_read_and_the_last_fills_the_top_level_fields(
    with_channels: tuple[str, StandaloneServer],
) -> None:
    flavour, server = with_channels
    seen = await read(server)
    east, west = seen.channels
    assert (east.name, east.master_key, east.user, east.sql_delay_seconds) == ("east", EAST, "repl", 60)
    assert (west.name, west.master_key, west.user, west.sql_delay_seconds) == ("west", WEST, "other", 0)
    assert (east.has_replication_filters, west.has_replication_filters) == (False, True)
    assert (west.receiver_state, west.applier_state) == (ThreadState.STOPPED, ThreadState.STOPPED)
    assert (seen.master_key, seen.channel_name, seen.replication_user) == (WEST, "west", "other")
    assert (seen.has_replication_filters, seen.is_replica) == (True, True)
    assert (seen.using_oracle_gtid, seen.using_mariadb_gtid) == (flavour == MYSQL, flavour == MARIADB)
    shown = instance_to_wire(seen)
    assert (shown["MasterKey"]["Port"], shown["SQLDelay"], shown["HasReplicationFilters"]) == (3308, 0, True)
    assert [
        (
            channel["ChannelName"],
            channel["MasterKey"]["Port"],
            channel["SQLDelay"],
            channel["HasReplicationFilters"],
            channel["AllowTLS"],
        )
        for channel in shown["ReplicationChannels"]
    ] == [("east", 3307, 60, False, east.allow_tls), ("west", 3308, 0, True, True)]


async def test_the_tls_settings_of_a_channel_are_read(with_channels: tuple[str, StandaloneServer]) -> None:
    flavour, server = with_channels
    seen = await read(server)
    tls = seen.replication_tls
    assert (seen.allow_tls, tls.ca_file, tls.verify_server_certificate) == (True, "/ca.pem", True)
    assert seen.replication_get_source_public_key is (True if flavour == MYSQL else None)
    expected = ("TLSv1.3", "TLS_AES_128_GCM_SHA256") if flavour == MYSQL else ("", "")
    assert (tls.tls_version, tls.tls_ciphersuites) == expected
    assert seen.replication_credentials_available is (flavour == MYSQL), "MariaDB keeps them in a file"
    shown = instance_to_wire(seen)
    assert (shown["AllowTLS"], shown["ReplicationSSLCAFile"]) == (True, "/ca.pem")
    assert shown["ReplicationSSLVerifyServerCert"] == {"Bool": True, "Valid": True}
    assert (shown["ReplicationTLSVersion"], shown["ReplicationTLSCiphersuites"]) == expected


async def test_delay_tls_and_filters_are_read_from_a_running_replica(
    make_topology: MakeTopology,
) -> None:
    topology = make_topology(replicas=1)
    master, (replica,) = topology.master, topology.replicas
    replica.execute(
        "STOP REPLICA",
        "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 600, SOURCE_SSL = 1, GET_SOURCE_PUBLIC_KEY = 0",
        "CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = (app.ignored)",
        "START REPLICA",
    )
    master.execute("CREATE TABLE app.t (id INT PRIMARY KEY)")
    login = Login(topology.accounts.orchestray.user, topology.accounts.orchestray.password)
    server = await PolledServer.connect(replica.key, login, timeout=20)
    try:

        async def poll_if_lagging() -> Instance | None:
            seen = await server.poll(timeout=20)
            return seen if seen.seconds_behind_master and seen.retrieved_gtid_set else None

        seen = await wait_until_async(poll_if_lagging, 20)
    finally:
        await server.connection.close()
    assert (seen.receiver_state, seen.applier_state) == (ThreadState.RUNNING, ThreadState.RUNNING)
    assert (seen.sql_delay_seconds, seen.allow_tls, seen.has_replication_filters) == (600, True, True)
    assert seen.read_coordinates > seen.exec_coordinates, "received but not yet applied"
    shown = instance_to_wire(seen)
    assert (shown["SQLDelay"], shown["AllowTLS"], shown["HasReplicationFilters"]) == (600, True, True)
    assert shown["ReplicationLagSeconds"] == {"Int64": seen.seconds_behind_master, "Valid": True}


@pytest.mark.parametrize(("fixture", "recorded"), [(MYSQL, "MySQL 9.7"), (MARIADB, "MariaDB 10.11")])
async def test_the_recorded_replies_have_only_columns_that_real_servers_return(
    request: pytest.FixtureRequest, fixture: str, recorded: str
) -> None:
    server: StandaloneServer = request.getfixturevalue(fixture)
    server.execute(*CHANNELS[fixture])
    try:
        async with polled(server) as found:
            await found.poll(timeout=20)
            for topic, rows in recorded_results(recorded).items():
                real = found._answers.get(topic)
                if real and topic is not Topic.GRANTS:
                    assert set(rows[0]) <= set(real[0]), topic
            assert {Topic.VARIABLES, Topic.CHANNELS, Topic.SETTINGS} <= set(found._answers)
    finally:
        server.execute(*RESET[fixture])


def record_queries(server: PolledServer) -> list[str]:
    sent: list[str] = []
    query = server.connection.query_texts

    async def counting(sql: str, *, timeout: float, known: Any) -> Any:
        sent.append(sql)
        return await query(sql, timeout=timeout, known=known)

    server.connection.query_texts = counting  # type: ignore[method-assign]
    return sent


async def test_a_light_poll_reads_semi_sync_without_show_variables(make_topology: MakeTopology) -> None:
    topology = make_topology(replicas=1)
    (replica,) = topology.replicas
    server = await PolledServer.connect(replica.key, login_of(topology), timeout=20)
    try:
        known = await server.poll(timeout=20)
        replica.execute(
            "SET GLOBAL rpl_semi_sync_replica_enabled = 0, GLOBAL rpl_semi_sync_source_timeout = 1234"
        )
        sent = record_queries(server)
        light = await server.poll_replica(known, timeout=20, with_status=True)
        assert len(sent) == 1 and "SHOW GLOBAL VARIABLES" not in sent[0]
        assert (light.semi_sync_replica_enabled, light.semi_sync_master_timeout_ms) == (False, 1234)
        full = await server.poll(timeout=20)
        names = [field.name for field in fields(Instance) if field.name.startswith("semi_sync")]
        assert [getattr(light, name) for name in names] == [getattr(full, name) for name in names]

        replica.execute("SET GLOBAL super_read_only = 0", "UNINSTALL PLUGIN rpl_semi_sync_source")
        assert not (await server.poll_replica(full, timeout=20, with_status=True)).semi_sync_available
    finally:
        await server.connection.close()


@pytest.mark.parametrize("fixture", [MYSQL, MARIADB])
async def test_rarely_changing_values_are_read_only_periodically_in_the_same_round_trip(
    request: pytest.FixtureRequest, fixture: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with polled(request.getfixturevalue(fixture)) as server:
        sent = record_queries(server)
        first = await server.poll(timeout=20)
        second = await server.poll(timeout=20)
        monkeypatch.setattr(polling, "RARE_SECONDS", 0.0)
        await server.poll(timeout=20)
    assert len(sent) == 3
    assert ["SHOW GRANTS" in sql for sql in sent] == [True, False, True]
    assert ["version_comment" in sql for sql in sent] == [True, False, True]
    assert all("read_only" in sql for sql in sent)
    assert replace(second, uptime_seconds=first.uptime_seconds) == first, "cached values are kept"


@pytest.mark.parametrize("fixture", [MYSQL, MARIADB])
async def test_a_failing_optional_query_keeps_the_old_values_and_is_reported(
    request: pytest.FixtureRequest, fixture: str
) -> None:
    """An error in a secondary read does not make a healthy server count as unseen."""
    async with polled(request.getfixturevalue(fixture)) as server:
        before = await server.poll(timeout=20)
        good = server._queries
        server._queries = tuple(
            PollQuery(query.topic, "SELECT @@global.no_such_variable")
            if query.topic is Topic.STATUS
            else query
            for query in good
        )
        seen = await server.poll(timeout=20)
        assert seen == before
        assert "no_such_variable" in server.complaint
        sent = record_queries(server)
        await server.poll(timeout=20)
        assert len(sent) == 1, "the refused query is skipped until the next full poll"
        assert "no_such_variable" in server.complaint
        server._queries = tuple(
            PollQuery(query.topic, query.statement, is_vital=True) if query.topic is Topic.STATUS else query
            for query in good
        )
        server._refusals.clear()
        assert (await server.poll(timeout=20)).server_id == before.server_id
        assert server.complaint == ""


async def test_a_registered_replica_is_listed_even_if_its_user_is_ignored(
    make_topology: MakeTopology,
) -> None:
    topology = make_topology(replicas=1)
    replica, user = topology.replicas[0].key, topology.accounts.replication.user
    login = Login(topology.accounts.orchestray.user, topology.accounts.orchestray.password)

    async def found(policy: DiscoveryPolicy) -> tuple[InstanceKey, ...]:
        server = await PolledServer.connect(topology.master.key, login, timeout=20, policy=policy)
        try:
            return (await server.poll(timeout=20)).replicas
        finally:
            await server.connection.close()

    assert await found(DiscoveryPolicy()) == (replica,)
    ignoring = DiscoveryPolicy(ignored_users=(f"^{user}$",))
    assert await found(ignoring) == (replica,), "SHOW REPLICAS omits users by default"


# Group Replication


def _member(stage: Stage, group: str, ports: tuple[int, int], number: int) -> StandaloneServer:
    return stage.server(
        {
            "performance-schema": "ON",
            "plugin-load-add": "group_replication.so",
            "group-replication-group-name": group,
            "group-replication-local-address": f"127.0.0.1:{ports[number]}",
            "group-replication-group-seeds": ",".join(f"127.0.0.1:{port}" for port in ports),
            "group-replication-start-on-boot": "OFF",
            "group-replication-recovery-get-public-key": "ON",
        }
    )


async def test_an_unreadable_group_table_is_reported_only_for_a_group_member(stage: Stage) -> None:
    port = free_port()
    member = _member(stage, "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee", (port, port), 0)
    for server, is_reported in ((member, True), (stage.server({"performance-schema": "ON"}), False)):
        server.execute(
            "CREATE USER poor@'%' IDENTIFIED BY 'x'",
            "GRANT PROCESS, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO poor@'%'",
        )
        found = await PolledServer.connect(server.key, Login("poor", "x"), timeout=20)
        try:
            await found.poll(timeout=20)
        finally:
            await found.connection.close()
        assert Topic.GROUP in found._refusals
        assert ("MEMBER_ID" in found.complaint) is is_reported, found.complaint


@pytest.mark.long
async def test_roles_and_members_of_a_single_primary_group_are_read(stage: Stage) -> None:
    assert find_mysqld()
    group, ports = "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee", (free_port(), free_port())
    members = [_member(stage, group, ports, number) for number in (0, 1)]
    for member in members:
        member.execute(
            "SET SESSION sql_log_bin = 0",
            "CREATE USER recovery@'%' IDENTIFIED BY 'x'",
            "GRANT REPLICATION SLAVE, BACKUP_ADMIN, CONNECTION_ADMIN ON *.* TO recovery@'%'",
            "SET SESSION sql_log_bin = 1",
            "RESET BINARY LOGS AND GTIDS",
            "CHANGE REPLICATION SOURCE TO SOURCE_USER='recovery', SOURCE_PASSWORD='x' "
            "FOR CHANNEL 'group_replication_recovery'",
        )
    first, second = members
    first.execute(
        "SET GLOBAL group_replication_bootstrap_group = ON",
        "START GROUP_REPLICATION",
        "SET GLOBAL group_replication_bootstrap_group = OFF",
    )
    second.execute("START GROUP_REPLICATION")
    online = "SELECT 1 FROM performance_schema.replication_group_members WHERE MEMBER_STATE = 'ONLINE'"
    wait_until(lambda: len(second.query(online)) == 2, 60)
    primary, secondary = await read(first), await read(second)
    assert (primary.replication_group_name, primary.replication_group_is_single_primary) == (group, True)
    assert (primary.replication_group_member_state, primary.replication_group_member_role) == (
        "ONLINE",
        "PRIMARY",
    )
    assert secondary.replication_group_member_role == "SECONDARY"
    assert primary.replication_group_primary_key == secondary.replication_group_primary_key == first.key
    assert (primary.replication_group_members, secondary.replication_group_members) == (
        (second.key,),
        (first.key,),
    )
    shown = instance_to_wire(secondary)
    assert (shown["ReplicationGroupName"], shown["ReplicationGroupMemberRole"]) == (group, "SECONDARY")
    assert shown["ReplicationGroupMemberState"] == "ONLINE"
    assert shown["ReplicationGroupPrimaryInstanceKey"] == instance_to_wire(primary)["Key"]
    assert primary.master_key.hostname == secondary.master_key.hostname == "", (
        "group channels do not count as sources"
    )
    assert {channel.name for channel in secondary.channels} <= {
        "group_replication_recovery",
        "group_replication_applier",
    }


async def test_a_vital_statement_that_is_refused_fails_the_poll(mysql_server: StandaloneServer) -> None:
    async with polled(mysql_server) as server:
        await server.poll(timeout=20)
        server._queries = tuple(
            PollQuery(query.topic, "SELECT no_such_column", is_vital=True)
            if query.topic is Topic.CHANNELS
            else query
            for query in server._queries
        )
        with pytest.raises(polling.PartialPollError) as failed:
            await server.poll(timeout=20)
        assert failed.value.basics_read
        with pytest.raises(StatementError):
            await server.connection.query("SELECT no_such_column", timeout=20)
