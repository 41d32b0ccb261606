"""RESET MASTER on a master that is being written to, under a durability policy."""

import asyncio

import pytest

from services.changes.operation_run import OperationRun
from services.planning.control_subject import step
from services.planning.plan import Plan, in_sequence
from services.planning.step_kinds import StepKind
from tests.support.changes.healing import Writers, self_healing_cluster
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.nodes.node import orchestray
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def uses_gtid(replica):
    (status,) = replica.query("SHOW REPLICA STATUS")
    return status.get("Using_Gtid") == "Slave_Pos" or status.get("Auto_Position") == 1


def test_the_replicas_stay_on_gtid_and_the_findings_lead_to_a_whole_cluster(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, first, second = cluster.servers
        master.execute(*(f"INSERT INTO app.written VALUES ({-row}, 0)" for row in range(1, 30)))
        cluster.start_node().wait_settled()
        cluster.write(timeout=300)  # with several waiting commits, no poll of MariaDB completes
        master.execute("RESET MASTER" if cluster.is_mariadb else "RESET BINARY LOGS AND GTIDS")

        def shown():
            return " ".join(orchestray("show", str(master.key), "-U", cluster.node.url).stdout.split())

        cluster.until(
            lambda: f"still on {', '.join(map(str, sorted((first.key, second.key))))}" in shown(), 30
        )
        assert uses_gtid(first) and uses_gtid(second)
        assert cluster.writers.are_blocked_for(4)
        assert "MasterLostDataStructureWarning has ended" not in cluster.node.log_text
        assert f"orchestray -c rebuild -i {first.key} --confirm" in shown()

        cluster.supervise()
        assert (done := cluster.client("rebuild", "-i", first.key, "--confirm")).returncode == 0, done.stderr
        cluster.until(lambda: cluster.source_of(first) == master.port, 100)


@pytest.mark.parametrize("keeps_gtids", [False, True])
async def test_no_commit_is_released_through_a_replica_that_is_ahead(make_mariadb_topology, keeps_gtids):
    harness = RecoveryHarness(make_mariadb_topology(replicas=1, semi_sync="lossless"))
    master, (replica,) = harness.master, harness.replicas
    master.execute("CREATE TABLE app.written (id BIGINT PRIMARY KEY, port INT)")
    master.execute(*(f"INSERT INTO app.written VALUES ({-row}, 0)" for row in range(1, 30)))
    state = master.variable("gtid_binlog_state")
    wait_until(lambda: replica.variable("gtid_slave_pos") == state)
    master.execute("RESET MASTER", *[f"SET GLOBAL gtid_binlog_state = '{state}'"] * keeps_gtids)
    await harness.poll_all()  # with an earlier poll, the check for lost data would end the step first
    writers = Writers([master], harness.topology.accounts.application, 1, pause=0.05, timeout=60)
    env, servers = harness.environment(), list(harness.seen.values())
    try:
        wait_until(lambda: master.status("Rpl_semi_sync_master_wait_sessions") == "1")
        release = step(harness.seen[master.key], StepKind.RELEASE_WRITES, "release", source=replica.key)
        plan = Plan(name="release-commits", subject=master.key, steps=in_sequence([release]))
        outcome = await OperationRun(env).run(plan, servers)
        assert uses_gtid(replica)
        if keeps_gtids:  # by GTID, it finds its place in the new log
            writers.wait_for_write()
            wait_until(lambda: replica.query("SELECT 1 FROM app.written WHERE id = 0"))
        else:
            await asyncio.sleep(0.5)
            assert "1236" in outcome.error and not writers.acknowledged
        assert "using_gtid(0)" not in master.log_tail(100)
    finally:
        await env.sessions.close()
        master.kill()
        writers.stop()
