"""A master that responds only at its admin port is fenced there before it is replaced."""

from __future__ import annotations

import asyncio
import re
import time
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace

import pymysql
import pytest

from services.changes.sessions import Sessions
from services.changes.steps.fencing import fence
from services.inspection import pool_survey
from services.model.instance import CheckOutcome
from services.mysql.dialect import dialect_for
from services.mysql.errors import ConnectError
from services.mysql.protocol.admin_port import AdminPort
from services.mysql.session import FencedSession, LocksInUseError, NewerTermError
from services.planning.timing import Timing
from services.recovery.silent_master import silence
from tests.integration.api.check_command import check, minimal_settings
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import RecoveryHarness, login_of
from tests.support.changes.recovery_rules import await_received
from tests.support.hosts.promises import check_speed
from tests.support.mysql.faulty_ports import Proxy
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import connect
from tests.support.mysql.thread_pool import SMALL_POOL, add_admin_port, admin_port_options, pile_up
from tests.support.nodes.live_node import live_node
from tests.support.waiting import wait_until
from tests.unit.api.memory_node import settings

pytestmark = pytest.mark.long


def pooled_cluster(make_mariadb_topology, semi_sync):
    harness = RecoveryHarness(make_mariadb_topology(replicas=2, semi_sync=semi_sync))
    add_admin_port(harness.topology, SMALL_POOL)
    harness.create_table()
    harness.write(1)
    return harness


def at_extra_port(harness, account):
    server = harness.master
    port = int(server.options["extra-port"])
    return pymysql.connect(
        host=server.host, port=port, user=account.user, password=account.password, ssl_disabled=True
    )


async def audit_of(node):
    (recovery,) = await node.recoveries()
    return recovery, "\n".join(step.message for step in await node.store.journal.steps(recovery.uid))


@pytest.mark.alone
@pytest.mark.parametrize("semi_sync", [None, "lossless"])
async def test_a_master_with_a_full_pool_is_fenced_and_replaced(make_mariadb_topology, tmp_path, semi_sync):
    harness = pooled_cluster(make_mariadb_topology, semi_sync)
    async with live_node(harness.topology, tmp_path) as node:
        with pile_up(harness.topology) as acknowledged:
            await node.until(lambda: node.promoted_to and not node.coordinator.busy_clusters, 30)
            with (
                at_extra_port(harness, harness.topology.accounts.orchestray) as link,
                link.cursor() as cursor,
            ):
                cursor.execute("SELECT @@read_only")
                assert cursor.fetchone() == (1,)
            recovery, audit = await audit_of(node)
            assert recovery.is_successful and "only at its admin port" in audit
            assert harness.rows(harness.master) == harness.rows(harness.server(recovery.successor_key))
        assert harness.rows(harness.server(recovery.successor_key)) >= {1, *acknowledged}


@pytest.mark.parametrize("is_port_shared", [False, True], ids=["alone", "beside another client"])
async def test_the_successor_fetches_what_only_the_fenced_master_has(make_mariadb_topology, is_port_shared):
    """``extra_max_connections`` admits one ordinary client and one administrator by default."""
    harness = pooled_cluster(make_mariadb_topology, None)
    for replica in harness.replicas:
        await_received(harness, replica)
    await harness.poll_all()
    harness.replicate_only_to(None)
    harness.write(2)
    with pile_up(harness.topology) as acknowledged:
        other = at_extra_port(harness, harness.topology.accounts.application) if is_port_shared else None
        outcome = await harness.recover()
        harness.assert_sound(outcome, rows=harness.rows(harness.master))
        if other is not None:
            other.close()
    assert harness.rows(harness.server(outcome.successor)) >= {1, 2, *acknowledged}
    assert is_port_shared or not acknowledged


@contextmanager
def pile_up_behind_a_leader(harness, holder="test", term=7):
    """Fill the pool while a session in it holds a leader's locks. That session needs a thread to exit."""
    with connect(harness.master, harness.topology.accounts.orchestray) as stuck:
        stuck.query(
            "DO "
            + ", ".join(f"GET_LOCK('orchestray:test{end}', 0)" for end in ("", f"#{holder}", f":{term}"))
        )
        with pile_up(harness.topology) as acknowledged:
            yield acknowledged


@pytest.mark.parametrize(("holder", "term"), [("test", 7), ("former", 6)], ids=["own", "of a former leader"])
async def test_a_master_is_fenced_although_its_pool_keeps_a_session_with_the_locks(
    make_mariadb_topology, holder, term
):
    harness = pooled_cluster(make_mariadb_topology, "lossless")
    await harness.poll_all()
    with pile_up_behind_a_leader(harness, holder, term) as acknowledged:
        outcome = await harness.recover()
        assert not outcome.error
        harness.assert_sound(outcome, rows=harness.rows(harness.master))
    assert harness.rows(harness.server(outcome.successor)) >= {1, *acknowledged}


async def test_a_fence_without_the_locks_is_undone_only_with_them(make_mariadb_topology):
    harness = pooled_cluster(make_mariadb_topology, None)
    master, sessions = await harness.poll(harness.master), harness.environment().sessions
    sessions.register_failed_master(master)
    with pile_up_behind_a_leader(harness):
        try:
            session = await sessions.reconnect(master.key, or_admin_port=True)
            with pytest.raises(LocksInUseError):
                await sessions.on(master.key)
            await fence(session, step="1")
            assert harness.writable() == []
            await (await sessions.on(master.key)).set_writable(step="2")
            holder = harness.master.query("SELECT IS_USED_LOCK('orchestray:test') AS id")[0]["id"]
            assert (harness.writable(), holder) == ([harness.master], session.thread_id)
        finally:
            await sessions.close()


@pytest.mark.parametrize("term", [7, 8], ids=["same term", "newer term"])
async def test_another_leader_in_a_full_pool_is_not_bypassed(make_mariadb_topology, term):
    harness = pooled_cluster(make_mariadb_topology, None)
    master, login = await harness.poll(harness.master), login_of(harness.topology)
    with pile_up_behind_a_leader(harness, "other", term), pytest.raises(NewerTermError):
        connection = await AdminPort.of(master).connect(login)
        await FencedSession.on(connection, login, FakeLease(), timeout=2, lock_wait=0, is_admin_port=True)


@pytest.mark.alone
@pytest.mark.parametrize("semi_sync", [None, "lossless"])
async def test_the_failover_goes_on_if_the_ordinary_port_stays_silent(
    make_each_topology, tmp_path, semi_sync
):
    topology = make_each_topology(replicas=2, semi_sync=semi_sync)
    harness, master = RecoveryHarness(topology), topology.master
    add_admin_port(topology)
    harness.create_table()
    async with Proxy(master.key) as network:
        change = dialect_for(master.variable("version")).change_options({"PORT": str(network.key.port)})
        for replica in topology.replicas:
            await asyncio.to_thread(replica.execute, "STOP REPLICA", change, "START REPLICA")
        async with live_node(
            topology, tmp_path, master=network.key, ReasonableReplicationLagSeconds=2
        ) as node:
            network.cut()
            writing = asyncio.ensure_future(asyncio.to_thread(harness.write, 1))
            await node.until(lambda: node.promoted_to and not node.coordinator.busy_clusters, 60)
            recovery, audit = await audit_of(node)
            assert harness.writable() == [harness.server(recovery.successor_key)], audit
            assert "could not be fetched" in audit
            (error,) = await asyncio.gather(writing, return_exceptions=True)
            assert (error is None, "this loses at least 1 transaction" in audit) == (not semi_sync,) * 2


async def test_waiting_commits_delay_the_failover_only_for_a_while(
    make_mariadb_topology, tmp_path, monkeypatch
):
    """Here a proxy is silent, so a wider pool cannot help."""
    monkeypatch.setattr(silence, "_WIDENING_SECONDS", 5.0)
    harness = pooled_cluster(make_mariadb_topology, "lossless")
    async with Proxy(harness.master.key) as network:
        change = f"CHANGE MASTER TO MASTER_PORT = {network.key.port}"
        for replica in harness.replicas:
            await asyncio.to_thread(replica.execute, "STOP REPLICA", change, "START REPLICA")
        async with live_node(
            harness.topology, tmp_path, master=network.key, DurabilityPolicy="lossless"
        ) as node:
            await node.until(lambda: node.seen(network.key).cluster_record.member(network.key))
            network.cut()
            writing = asyncio.ensure_future(asyncio.to_thread(harness.write, 2))
            await node.until(lambda: node.promoted_to and not node.coordinator.busy_clusters, 60)
            recovery, audit = await audit_of(node)
            assert node.messages_containing("commits that wait for a replica"), node.messages
            assert harness.writable() == [harness.server(recovery.successor_key)], audit
            assert await asyncio.gather(writing, return_exceptions=True) != [None]


@asynccontextmanager
async def behind_a_silent_port(harness, **fields):
    """Yield the master as it was polled, but at a port that has fallen silent, and sessions that know it."""
    async with Proxy(harness.master.key) as network:
        network.cut()
        master = replace(await harness.poll(harness.master), key=network.key, **fields)
        sessions = Sessions(login_of(harness.topology), FakeLease(), Timing(reconnect=1.0))
        sessions.register_failed_master(master)
        try:
            yield master, sessions
        finally:
            await sessions.close()


async def test_another_server_at_the_admin_port_is_left_alone(make_each_topology):
    harness = RecoveryHarness(make_each_topology(replicas=1, semi_sync=None))
    add_admin_port(harness.topology)
    async with behind_a_silent_port(harness) as (master, sessions):
        assert (await sessions.reconnect(master.key, or_admin_port=True)).uses_admin_port
    twin = {"started_at": master.started_at - 60} if master.is_mariadb else {"server_uuid": "other"}
    for fields in ({"server_id": 7}, {"reported_hostname": "other"}, twin):
        async with behind_a_silent_port(harness, **fields) as (master, sessions):
            with pytest.raises(ConnectError, match="another server responds") as failure:
                await sessions.reconnect(master.key, or_admin_port=True)
            assert failure.value.outcome is CheckOutcome.SILENT


async def test_a_master_that_is_back_is_not_taken_for_one_with_a_full_pool(make_each_topology):
    harness = RecoveryHarness(make_each_topology(replicas=1, semi_sync=None))
    add_admin_port(harness.topology)
    await harness.poll_all()
    harness.replicate_only_to(None)
    harness.master.execute("CREATE TABLE app.late (id INT PRIMARY KEY)")
    outcome = await harness.recover()
    assert "the master is not dead" in outcome.error and harness.writable() == [harness.master]


@pytest.mark.alone
async def test_a_silent_admin_port_does_not_delay_the_failover(make_each_topology, tmp_path):
    topology = make_each_topology(replicas=2)
    add_admin_port(topology)
    async with live_node(topology, tmp_path, UnresponsiveMasterSeconds=1) as node:
        began = time.monotonic()
        topology.master.pause()
        first, second = topology.replicas
        await node.until(lambda: replicates_from(first, second) or replicates_from(second, first), 8)
        check_speed(time.monotonic() - began, 1.85, lambda: node.messages)
        await node.until(lambda: not node.coordinator.busy_clusters)
        _, audit = await audit_of(node)
        assert "admin port" not in audit


def test_check_reports_a_pool_until_it_has_an_extra_port(make_mariadb_topology, tmp_path):
    topology = make_mariadb_topology(replicas=1, options=SMALL_POOL)
    add_admin_port(topology)
    (replica,) = topology.replicas
    problem = f"problem: the thread pool of {replica.key} has no extra port"
    text = check(tmp_path, minimal_settings(topology))[1]
    assert problem in text and "fix: set extra_port" in text
    replica.options |= admin_port_options(replica)
    replica.write_configuration()
    replica.restart()
    assert "thread pool" not in check(tmp_path, minimal_settings(topology))[1]


async def test_check_names_what_keeps_it_from_mysqls_admin_port(make_topology, monkeypatch):
    monkeypatch.setattr(pool_survey, "_POOLS", ("one-thread-per-connection",))  # this edition has no pool
    harness = RecoveryHarness(make_topology(replicas=1, semi_sync=None))
    add_admin_port(harness.topology)
    account = harness.topology.accounts.orchestray
    harness.master.execute(f"REVOKE SERVICE_CONNECTION_ADMIN ON *.* FROM {account.user}")
    await harness.poll_all()
    servers = list(harness.seen.values())
    given = settings(MySQLTopologyUser=account.user, MySQLTopologyPassword=account.password)
    denied, missing = await pool_survey.pool_problems(servers, given)
    assert str(harness.replicas[0].key) in missing.cause and "set admin_address" in missing.fix
    harness.master.execute(denied.fix.removeprefix("on the master: "))
    assert await pool_survey.pool_problems(servers, given) == [missing]
    assert AdminPort.of(servers[0]) and not AdminPort.of(replace(servers[0], ip_address="192.0.2.1"))


def test_check_asks_for_the_privilege_that_bypasses_mysqls_own_pool(make_topology, tmp_path):
    topology = make_topology(replicas=1, options={"plugin-load": "thread_pool.so"}, semi_sync=None)
    if not topology.master.query("SHOW VARIABLES LIKE 'thread_pool_size'"):
        pytest.skip("this build of MySQL has no thread pool")
    (grant,) = re.findall("GRANT TP_CONNECTION_ADMIN .*", check(tmp_path, minimal_settings(topology))[1])
    topology.master.execute(grant)
    wait_until(lambda: "TP_CONNECTION_ADMIN" not in check(tmp_path, minimal_settings(topology))[1], 20)
