"""Servers without log_slave_updates: they may be promoted, and no server skips the gap in their logs."""

import asyncio
import contextlib
import itertools
from dataclasses import replace

import pymysql
import pytest

from services.changes.errors import ChangeRefusedError
from services.changes.executor import Executor
from services.changes.step_errors import StepFailedError
from services.planning.operations.request import OperationRequest
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.sandbox.supervisor import Supervisor
from tests.support.changes.healing import copy_hook
from tests.support.changes.operation_runner import operation_runner
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.replica_setup import channel
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import connect
from tests.support.waiting import wait_until_async

_OPTIONS = {"log-slave-updates": "OFF", "loose-gtid-strict-mode": "OFF"}
"""MariaDB's defaults. Without gtid_strict_mode, a gap causes no error."""
_ROWS = itertools.count(1)
_TAKEOVER, _FORCED = "graceful-master-takeover", "force-master-takeover"


def start(make, *, replicas=1, semi_sync=None):
    topology = make(replicas=replicas, semi_sync=semi_sync, options=_OPTIONS)
    topology.master.execute("CREATE TABLE app.t (id INT PRIMARY KEY)")
    return topology


def rows(server):
    return {row["id"] for row in server.query("SELECT id FROM app.t")} if has_table(server) else set()


def has_table(server):
    return bool(server.query("SHOW TABLES FROM app LIKE 't'"))


async def write(master, *replicas):
    """Commit a row, and wait until the replicas have exactly the master's rows."""
    await asyncio.to_thread(master.execute, f"INSERT INTO app.t VALUES ({next(_ROWS)})")
    await wait_until_async(lambda: all(rows(replica) == rows(master) for replica in replicas))


async def polled(operate):
    await operate.node.fresh_view_of(operate.node.keys[0])


async def rejoin(operate, server):
    await polled(operate)
    request = OperationRequest(name="rejoin", key=server.key)
    return await operate.node.healing.returning.rejoin(request, operate.node.lease)


async def take_over(operate, old, new, name=_TAKEOVER):
    result = await operate(name, old, new.key)
    assert result.recovery.successor_key == new.key, result.recovery.all_errors
    return dict(result.failures)


async def switch_twice_and_fail_over(topology, folder, **settings):
    first, second = topology.servers
    async with operation_runner(topology, folder, RejoinPolicy="auto", **settings) as operate:
        await write(first, second)
        for old, new in ((first, second), (second, first)):
            assert not await take_over(operate, old, new)
            await write(new, old)
        await polled(operate)
        first.kill()
        await operate.node.until(lambda: second.variable("read_only") == "0")
        first.start()
        await write(second, first)


async def test_a_mariadb_pair_switches_back_fails_over_and_rejoins(make_mariadb_topology, tmp_path):
    await switch_twice_and_fail_over(start(make_mariadb_topology), tmp_path)


@pytest.mark.long
async def test_a_semi_sync_pair_switches_under_load(make_each_topology, tmp_path):
    topology = start(make_each_topology, semi_sync="lossless")
    first, second = topology.servers
    written = set()

    async def keep_writing():
        for row, server in zip(_ROWS, itertools.cycle(topology.servers)):
            with contextlib.suppress(pymysql.Error):
                await asyncio.to_thread(insert_as_application, topology, server, row)
                written.add(row)

    async with operation_runner(topology, tmp_path) as operate:
        writer = asyncio.ensure_future(keep_writing())
        try:
            for old, new in ((first, second), (second, first)) * 2:
                enough = len(written) + 5
                await wait_until_async(lambda enough=enough: len(written) >= enough)
                assert not await take_over(operate, old, new)
        finally:
            writer.cancel()
    await write(first, second)
    assert written <= rows(second)


def insert_as_application(topology, server, row):
    with connect(server, topology.accounts.application) as link:
        link.query(f"INSERT INTO app.t VALUES ({row})")


@pytest.mark.long
async def test_a_mysql_pair_switches_back_fails_over_and_rejoins(make_topology, tmp_path):
    topology = start(make_topology)
    account = topology.accounts.replication
    query = f"SELECT '{account.user}', '{account.password}'"
    await switch_twice_and_fail_over(topology, tmp_path, ReplicationCredentialsQuery=query)


@pytest.mark.long
@pytest.mark.parametrize("has_own_domains", [False, True])
async def test_a_pair_switches_repeatedly_with_idle_masters(make_mariadb_topology, tmp_path, has_own_domains):
    topology = start(make_mariadb_topology)
    old, new = topology.servers
    new.execute(f"SET GLOBAL gtid_domain_id = {has_own_domains:d}")
    async with operation_runner(topology, tmp_path) as operate:
        for writes in (True, True, False, True, False, False, True):
            assert not await take_over(operate, old, new)
            if writes:
                await write(new, old)
            old, new = new, old
        assert replicates_from(new, old)
        assert not await take_over(operate, old, new)
        await polled(operate)
        new.kill()  # it has written nothing, so the successor's GTID state does not name it
        await operate.node.until(lambda: old.variable("read_only") == "0")
        new.start()
        await operate.node.until(lambda: new.variable("read_only") == "1")
        await rejoin(operate, new)
        await write(old, new)


@pytest.mark.long
async def test_a_sibling_with_all_transactions_follows_automatically(make_each_topology, tmp_path):
    topology = start(make_each_topology, replicas=2)
    await write(*topology.servers)
    async with operation_runner(topology, tmp_path) as operate:
        topology.master.kill()
        await operate.node.until(lambda: operate.node.promoted_to)
        new = topology.server(operate.node.promoted_to[0])
        await write(new, *topology.replicas)


@pytest.mark.long
async def test_a_sibling_applies_its_relay_log_before_it_follows(make_mariadb_topology, tmp_path):
    topology = start(make_mariadb_topology, replicas=2)
    old, new, slow = topology.servers
    await write(*topology.servers)
    async with operation_runner(topology, tmp_path) as operate:
        with slow.root() as link:
            link.query("LOCK TABLES app.t READ")
            await write(old, new)
            await wait_until_async(lambda: channel(slow)["Gtid_IO_Pos"] == old.variable("gtid_binlog_pos"))
            old.kill()
            await operate.node.until(lambda: new.variable("read_only") == "0")
        await write(new, slow)


@pytest.mark.long
async def test_a_replica_that_is_behind_needs_force_and_never_follows(make_each_topology, tmp_path):
    topology = start(make_each_topology, replicas=2)
    old, new, behind = topology.servers
    await write(*topology.servers)
    behind.execute("STOP REPLICA IO_THREAD")
    await write(old, new)
    had = rows(behind)
    async with operation_runner(topology, tmp_path) as operate:
        old.kill()
        await operate.node.until(
            lambda: operate.node.messages_containing(f"{behind.key} would be left behind")
        )
        assert new.variable("read_only") == behind.variable("read_only") == "1"

        result = await operate(_FORCED, old, new.key)
        assert result.recovery.lost_replicas == (behind.key,)
        assert f"{behind.key} is left behind" in result.plan.warning

    async with operation_runner(topology, tmp_path) as operate:  # nothing depends on the node's memory
        with pytest.raises(ChangeRefusedError, match=r"cannot send|has purged"):
            await rejoin(operate, behind)
    await write(new)
    assert rows(behind) == had and not replicates_from(behind, new)


@pytest.mark.long
async def test_a_replica_that_returns_behind_is_not_rejoined_but_can_be_rebuilt(
    make_mariadb_topology, tmp_path
):
    topology = make_mariadb_topology(replicas=2, semi_sync=None, options=_OPTIONS, self_healing=True)
    old, new, absent = topology.servers
    old.execute("CREATE TABLE app.t (id INT PRIMARY KEY)")
    await write(*topology.servers)
    had, settings = rows(absent), {"RejoinPolicy": "auto", "RebuildProcesses": copy_hook(topology.folder)}
    async with operation_runner(topology, tmp_path, **settings) as operate:
        node = operate.node
        absent.stop()
        await write(old, new)
        await polled(operate)
        old.kill()
        await node.until(lambda: node.promoted_to)
        absent.start()
        await node.until(lambda: node.messages_containing("cannot send"))
        assert rows(absent) == had and not replicates_from(absent, new)

        supervisor = Supervisor([absent], delay_seconds=0.1)
        try:
            request = OperationRequest(name="rebuild", key=absent.key, force=True)
            await node.healing.rebuilds.request(request, node.lease)
            await node.until(lambda: node.messages_containing(f"rebuild of {absent.key} done"), 60)
            await write(new, absent)
        finally:
            supervisor.stop()


@pytest.mark.long
async def test_a_takeover_with_a_sibling_needs_force(make_each_topology, tmp_path):
    topology = start(make_each_topology, replicas=2)
    servers = topology.servers
    await write(*servers)
    async with operation_runner(topology, tmp_path) as operate:
        with pytest.raises(ChangeRefusedError, match=f"{servers[2].key} would be left behind.*{_FORCED}"):
            await operate(_TAKEOVER, servers[0], servers[1].key)
        for turn in range(4):  # each former master is promoted again, which must not look errant
            old, new, left = (servers[(turn + offset) % 3] for offset in range(3))
            assert "relocate" in (await take_over(operate, old, new, _FORCED))[left.key]
            await write(new, old)
            await operate("relocate", left, new.key)
            await write(new, old, left)


async def leave_behind_and_switch(operate, topology):
    """Switch to the second server, and leave the third as a replica of the first, which passes nothing on."""
    first, second, left = topology.servers
    await write(*topology.servers)
    await take_over(operate, first, second, _FORCED)
    await write(second, first)
    assert replicates_from(left, first)
    return rows(left)


@pytest.mark.long
@pytest.mark.parametrize("is_dead", [False, True], ids=["takeover", "failover"])
async def test_the_successors_own_replica_is_detached_at_a_switch_back(make_each_topology, tmp_path, is_dead):
    topology = start(make_each_topology, replicas=2)
    first, second, left = topology.servers
    async with operation_runner(topology, tmp_path) as operate:
        had = await leave_behind_and_switch(operate, topology)
        if is_dead:
            await polled(operate)
            second.kill()
            await operate.node.until(lambda: operate.node.messages_containing(f"{left.key} would be left"))
        else:
            with pytest.raises(ChangeRefusedError, match=f"{left.key} would be left behind"):
                await operate(_TAKEOVER, second, first.key)

        result = await operate(_FORCED, second, first.key)

        assert (result.recovery.successor_key, result.recovery.lost_replicas) == (first.key, (left.key,))
        await write(first)
        assert channel(left)["Source_Host"].startswith("//") and rows(left) == had


async def test_no_command_lets_a_replica_skip_the_gap_after_a_switch_back(make_mariadb_topology, tmp_path):
    topology = start(make_mariadb_topology, replicas=2)
    first, second, left = topology.servers
    async with operation_runner(topology, tmp_path) as operate:
        had = await leave_behind_and_switch(operate, topology)
        await take_over(operate, second, first, _FORCED)
        await write(first, second)

        with pytest.raises(ChangeRefusedError, match="cannot send"):
            await operate("reattach-replica", left)
        left.execute(
            "STOP REPLICA", f"CHANGE MASTER TO MASTER_HOST = '{first.host}', MASTER_PORT = {first.port}"
        )
        for command in ("start-replica", "restart-replica"):
            with pytest.raises(ChangeRefusedError, match="cannot send"):
                await operate(command, left)
        left.execute(f"CHANGE MASTER TO MASTER_HOST = '{second.host}', MASTER_PORT = {second.port}")
        with pytest.raises(ChangeRefusedError, match="cannot send"):
            await operate("relocate", left, first.key)
    assert rows(left) == had

    # MariaDB itself accepts the replica, and it diverges.
    left.execute(
        f"CHANGE MASTER TO MASTER_HOST = '{first.host}', MASTER_PORT = {first.port}", "START REPLICA"
    )
    await wait_until_async(lambda: max(rows(left)) == max(rows(first)))
    assert rows(left) < rows(first)


@pytest.mark.long
@pytest.mark.parametrize("logs_now", [False, True])
async def test_the_steps_check_the_gap_without_any_poll(make_mariadb_topology, logs_now):
    """A resumed change has no polls. Restarting the master, even with log_slave_updates, leaves the gap."""
    harness = RecoveryHarness(start(make_mariadb_topology, replicas=2))
    old, new, behind = harness.topology.servers
    await write(old, new, behind)
    behind.execute("STOP REPLICA")
    await write(old, new)
    new.execute("STOP REPLICA", "RESET REPLICA ALL")
    await write(new)
    new.options["log-slave-updates"] = "ON" if logs_now else "OFF"
    new.restart()
    env = replace(harness.environment(), credentials_query=harness.topology.flavour.account_query)
    try:
        for kind in (StepKind.REPOINT, StepKind.MOVE, StepKind.FOLLOW):
            step = Step(number=1, stage=1, kind=kind, instance=behind.key, source=new.key)
            with pytest.raises(StepFailedError, match="cannot send"):
                await Executor(env).run([step])
            assert channel(behind)["Source_Port"] == old.port
    finally:
        await env.sessions.close()
