"""Without lossless semi-sync, one replica has confirmed writes that the others lack."""

import asyncio
import re
import subprocess
from dataclasses import replace

import pytest

from tests.support.changes.dba_actions import commit, execute, rows_of, run_advised_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.unmanaged import UNMANAGED, await_polls, semi_sync_cluster, wait_for_refusal
from tests.support.mysql.client_programs import client_programs
from tests.support.mysql.replica_setup import channel, delay, dialect, reconfigure
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def await_received(master, replica):
    (end,) = master.query(dialect(master).binary_log_status)
    wait_until(lambda: channel(replica)["Read_Source_Log_Pos"] == end["Position"])


def watch(cluster, **settings):
    cluster.synchronise()
    cluster.start_node(**UNMANAGED | settings).await_record(*cluster.servers)
    return cluster.servers


def commit_without(behind, master, holder):
    """Commit rows that only ``holder`` receives, and kill the master."""
    execute(behind, "STOP REPLICA IO_THREAD")
    rows = commit(master)
    await_received(master, holder)
    return rows


@pytest.mark.essential_cases("mariadb")
def test_a_failover_waits_for_a_stopped_sql_thread_and_then_loses_nothing(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        master, behind, holder = watch(cluster)
        execute(holder, "STOP REPLICA SQL_THREAD")
        rows = commit_without(behind, master, holder)
        master.kill()
        text = wait_for_refusal(cluster, "its SQL thread is stopped")
        assert text.index("start-replica") < text.index("--accept-loss")
        run_advised_command(cluster, text, "start-replica")
        assert rows_of(cluster.master()) == rows


def filter_table(server):
    statement = "CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = (app.t)"
    reconfigure(
        server, "SET GLOBAL replicate_ignore_table = 'app.t'" if dialect(server).mariadb else statement
    )


@pytest.mark.parametrize("prepare", [delay, filter_table])
async def test_a_small_surplus_holds_nothing_up_and_can_be_extracted(
    make_cluster, prepare, request, tmp_path
):
    harness = replace(make_cluster(semi_sync=None), detach_lost=True)
    holder, successor = harness.replicas
    prepare(holder)
    harness.write(1)
    wait_until(lambda: harness.rows(successor) == {1})
    harness.replicate_only_to(holder)
    harness.write(2, 3)
    await_received(harness.master, holder)
    await harness.poll_all()
    harness.master.kill()
    outcome = await harness.recover()
    assert (outcome.successor, harness.rows(successor)) == (successor.key, {1})
    (advice,) = (text for text in outcome.consequences if f"{holder.key} still has" in text)
    if prepare is delay:
        holder.restart()
    binary = request.getfixturevalue("mariadbd" if dialect(holder).mariadb else "mysqld")
    client, reader = client_programs(binary, tmp_path).values()
    _, arguments = re.search("`(.*) > lost.sql`", advice)[1].split(" ", 1)
    login = f"--no-defaults --binary-mode -uroot -S {successor.variable('socket')}"
    script = f"set -o pipefail; {reader} --no-defaults {arguments} | {client} {login}"
    directory = holder.variable("relay_log_basename").rpartition("/")[0]
    await asyncio.to_thread(subprocess.run, ["bash", "-c", script], cwd=directory, check=True, timeout=60)
    assert harness.rows(successor) == {1, 2, 3}


def enable_semi_sync_with_stock_timeout(cluster, **settings):
    execute(cluster.servers[0], "SET GLOBAL rpl_semi_sync_source_enabled = 1")
    return watch(cluster, **settings)


def test_an_unreachable_semi_sync_replica_blocks_the_failover_until_it_is_back(server_binary):
    with semi_sync_cluster(server_binary) as cluster:
        master, behind, holder = enable_semi_sync_with_stock_timeout(cluster)
        execute(behind, "STOP REPLICA IO_THREAD")
        await_polls(cluster, holder)
        rows = commit(master)
        cluster.until(lambda: rows_of(holder) == rows)
        holder.pause()
        master.kill()
        execute(behind, "START REPLICA IO_THREAD")
        wait_for_refusal(cluster, "set AheadReplicaWaitSeconds")
        holder.resume()
        assert rows_of(cluster.master()) == rows


def test_ahead_replica_wait_seconds_gives_it_up(mariadbd):
    with semi_sync_cluster(mariadbd) as cluster:
        master, other, holder = enable_semi_sync_with_stock_timeout(cluster, AheadReplicaWaitSeconds=1)
        holder.pause()
        master.kill()
        assert cluster.master([other]) is other


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_semi_sync_replica_that_failed_earlier_blocks_nothing(server_binary, fault):
    with semi_sync_cluster(server_binary) as cluster:
        master, other, dead = enable_semi_sync_with_stock_timeout(cluster)
        getattr(dead, fault)()
        cluster.node.wait_for_log("no longer blocks failover", 40)
        master.kill()
        assert cluster.master([other]) is other
