"""Retiring replicas and old masters that are up or down, on real servers."""

import asyncio
import time
from dataclasses import replace

import pytest

from services.planning.operations.routine_checks import SECOND_POLL_SECONDS, needs_second_poll
from tests.integration.routine.routine_jobs import SETTINGS, UNMANAGED
from tests.support.changes.dba_actions import commit, rows_of, run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.operation_runner import operation_runner
from tests.support.outside.on_call import on_call

pytestmark = pytest.mark.long


def refusal(cluster, server):
    done = cluster.client("retire", "-i", server.key)
    assert done.returncode == 1 and str(server.key) in cluster.node.instances(), done.stdout
    return done.stderr


def is_known(cluster, server):
    return str(server.key) in cluster.node.instances()


@pytest.mark.parametrize("is_managed", [True, False], ids=["policy", "no-policy"])
def test_replicas_are_retired_until_commits_would_hang(server_binary, is_managed):
    spec = {} if is_managed else {"semi_sync": "lossless"}
    with self_healing_cluster(server_binary, below_last=1, **spec) as cluster:
        master, first, middle, leaf = cluster.servers
        cluster.start_node(**SETTINGS | ({} if is_managed else UNMANAGED))
        cluster.wait_settled({first, middle}) if is_managed else cluster.await_record()
        cluster.write()
        assert "is a master" in refusal(cluster, master)
        assert f"has replicas ({leaf.key})" in refusal(cluster, middle)
        assert "remove its channel" in run_command(cluster, "retire", "-i", leaf.key, "--dry-run").stdout
        assert cluster.source_of(leaf) == middle.port and not cluster.node.api("downtimed")
        assert not run_command(cluster, "retire", "-i", leaf.key).stderr
        assert "commits would hang" in run_command(cluster, "retire", "-i", middle.key).stderr
        assert "commits wait for a semi-sync replica" in refusal(cluster, first)
        cluster.wait_for_write()
        if is_managed:
            cluster.reload(OnLastReplicaLost="continue")
            assert "without failover" in run_command(cluster, "retire", "-i", first.key).stderr
            cluster.wait_for_write()
        else:
            run_command(cluster, "set-read-only", "-i", master.key)
            assert "is read-only" in refusal(cluster, first)
        middle.restart()
        assert not middle.query("SHOW REPLICA STATUS") and rows_of(middle)
        assert not is_known(cluster, middle) and not is_known(cluster, leaf)


def test_a_retired_replica_that_its_idle_master_still_lists_returns_only_on_request(mysqld):
    with self_healing_cluster(mysqld, semi_sync="lossless") as cluster:
        retired = cluster.topology.replicas[0]
        cluster.start_node(**SETTINGS | UNMANAGED | {"InstancePollSeconds": 1}).await_record()
        run_command(cluster, "retire", "-i", retired.key)
        logged = len(cluster.node.log_text)
        time.sleep(6)  # longer than a forgotten server is ignored
        assert f"found {retired.key}" not in cluster.node.log_text[logged:]
        run_command(cluster, "discover", "-i", retired.key)
        assert is_known(cluster, retired)


def test_a_dead_replica_is_retired_once_released_and_reported_if_it_returns(server_binary, tmp_path):
    with self_healing_cluster(server_binary, 3) as cluster:
        master, dead, *others = cluster.servers
        cluster.start_node(**SETTINGS, AbsentReplicaSeconds=8).wait_settled()
        cluster.write()
        with on_call(cluster, tmp_path) as dba:
            dead.kill()
            assert "has not been released" in refusal(cluster, dead)
            cluster.until(lambda: cluster.client("retire", "-i", dead.key).returncode == 0)
            cluster.wait_settled(others)
            dba.all_is_well()
            dead.start()
            dba.follow(dba.is_told("warning", "RetiredReplicaStructureWarning", dead))
            dba.all_is_well()
        master.kill()
        assert cluster.master(others)
        cluster.wait_for_write()
        dead.kill()
        cluster.assert_no_data_loss()


@pytest.mark.parametrize("is_up", [True, False], ids=["up", "down"])
def test_an_old_master_stays_deposed_and_its_seed_does_not_bring_it_back(server_binary, is_up):
    with self_healing_cluster(server_binary, 3) as cluster:
        old, *others = cluster.servers
        cluster.start_node(**SETTINGS, RejoinPolicy="none").wait_settled()
        rows = commit(old)
        old.kill()
        new = cluster.master()
        cluster.wait_settled(set(others) - {new})
        if is_up:
            old.start()
            cluster.node.wait_for_log(f"{old.key} is deposed and reachable again", 30)
        run_command(cluster, "retire", "-i", old.key)
        cluster.node.configure(RejoinPolicy="rebuild")
        with cluster.node_down():
            if not is_up:
                old.start()
        cluster.wait_settled(set(others) - {new})
        cluster.until(lambda: not is_known(cluster, old))
        assert [row["ClusterName"] for row in cluster.node.api("clusters-info")] == [str(new.key)]

        old.execute("SET GLOBAL read_only = 0")
        run_command(cluster, "discover", "-i", old.key)
        cluster.until(lambda: old.variable("read_only") == "1")
        cluster.node.wait_for_log(f"{old.key} was retired", 30)
        assert not cluster.source_of(old) and rows <= rows_of(old)


async def test_a_write_between_the_polls_of_a_replica_and_its_master_causes_no_refusal(
    server_binary, tmp_path, monkeypatch
):
    with self_healing_cluster(server_binary, semi_sync="lossless") as cluster:
        master, leaving, staying = cluster.servers
        async with operation_runner(cluster.topology, tmp_path) as operate:
            poll, views = operate._view, []
            cluster.synchronise()
            for pause in (2.5, 0):
                idle = (await poll(master.key, ())).instance(staying.key)
                await asyncio.sleep(pause)
            commit(master, 1)
            after = await poll(master.key, ())
            servers = tuple(idle if server.key == idle.key else server for server in after.instances)
            assert needs_second_poll(after.instance(master.key), servers)

            async def poll_unevenly(key, others):
                views.append(time.monotonic())
                is_first = views[-1] - views[0] < SECOND_POLL_SECONDS
                return replace(after, instances=servers) if is_first else await poll(key, others)

            monkeypatch.setattr(operate, "_view", poll_unevenly)
            assert (await operate("retire", leaving, master.key, dry_run=True)).plan.steps


def test_the_only_replica_that_keeps_up_is_not_retired(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, current, full = cluster.servers
        full.options["relay_log_space_limit"] = "65536"
        full.restart()
        master.execute("CREATE TABLE app.large (id INT AUTO_INCREMENT PRIMARY KEY, body LONGBLOB)")
        cluster.start_node(**SETTINGS).wait_settled()
        cluster.write()
        with full.root() as backup:
            backup.cursor().execute("LOCK TABLES app.large READ")
            for _ in range(6):
                master.execute("INSERT INTO app.large (body) VALUES (REPEAT('x', 40000))")
            cluster.until(lambda: cluster.client("retire", "-i", current.key, "--dry-run").returncode)
            assert f"commits would wait for {full.key}" in refusal(cluster, current)
            cluster.wait_for_write()
        cluster.synchronise()
        run_command(cluster, "retire", "-i", current.key)
        cluster.wait_for_write()
