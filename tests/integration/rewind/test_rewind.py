"""Rewinds by a node: after crashes under load, on request, interrupted, and with a copy as the fallback.

ORCHESTRAY_TEST_REWIND_CRASHES sets the number of crashes on each version.
"""

import os
import re
import shutil
from pathlib import Path

import pytest

from tests.chaos.actor_helpers import kill
from tests.integration.rewind.crashes import (
    REWINDING,
    Load,
    assert_same_rows,
    await_rewind,
    crash,
    rewindable_cluster,
    tags_of,
)
from tests.support.changes.dba_actions import commit, run_command

pytestmark = pytest.mark.long

CRASHES = int(os.environ.get("ORCHESTRAY_TEST_REWIND_CRASHES", "2"))
STALLED = "cannot continue yet"
STEPS = ("undo-transactions", "verify-undo", "reset-position")


def await_interruption(cluster):
    cluster.node.wait_for_log(STALLED, 30)


@pytest.mark.skipif(not shutil.which("sysbench"), reason="sysbench is not installed")
def test_a_master_that_crashes_under_load_is_rewound(any_binary):
    with rewindable_cluster(any_binary) as cluster:
        load = Load(cluster)
        master = cluster.start_node(**REWINDING, RejoinPolicy="auto").wait_settled()
        for number in range(1, CRASHES + 1):
            with load.on(master):
                crash(cluster, master)
            master = cluster.wait_settled()
            assert len(re.findall(r"rewind of \S+ done in .*it undid", cluster.node.log_text)) == number
            assert_same_rows(cluster)
        print(*re.findall(r"rewind of \S+ done in .*", cluster.node.log_text), sep="\n")


@pytest.mark.essential_cases("mariadb")
def test_a_requested_rewind_says_what_it_undoes(server_binary):
    with rewindable_cluster(server_binary) as cluster:
        old = cluster.start_node(InstancePollSeconds=1, RejoinPolicy="auto").wait_settled()
        commit(old)
        new = crash(cluster, old)
        cluster.node.wait_for_log(f"{old.key} is deposed and reachable again", 30)
        cluster.node.wait_for_log("DeposedMasterStructureWarning", 30)
        assert "not possible now" not in cluster.node.log_text
        assert f"orchestray -c rewind -i {old.key} --dry-run" in cluster.node.log_text
        plan = cluster.until(lambda: cluster.client("rewind", "-i", old.key, "--dry-run").stdout)
        assert (
            "app.written (1 row inserted)" in plan and f"all binary logs on {old.key} will be deleted" in plan
        )
        assert "--confirm" in cluster.client("rewind", "-i", old.key).stderr
        assert "is not an old master" in cluster.client("rewind", "-i", new.key, "--confirm").stderr
        old.execute("SET GLOBAL sync_binlog = 0")
        refused = cluster.client("rewind", "-i", old.key, "--confirm").stderr
        assert "sync_binlog is 0" in refused and f"orchestray -c rebuild -i {old.key} --confirm" in refused
        old.execute("SET GLOBAL sync_binlog = 1")
        assert not cluster.operations("rewind")  # nor did the policy start one without its key

        assert "was rewound" in run_command(cluster, "rewind", "-i", old.key, "--confirm", "--wait").stdout
        assert cluster.wait_settled() is new and not tags_of(cluster, old)
        assert_same_rows(cluster)
        (audit,) = (row["Message"] for row in cluster.node.api("audit") if "it undid" in row["Message"])
        assert "app.written (1 row inserted)" in audit and Path(audit.split()[-1]).stat().st_size


def test_in_a_pair_it_ends_the_wait_of_the_commits(server_binary):
    with rewindable_cluster(server_binary, 1) as cluster:
        old = cluster.start_node(**REWINDING).wait_settled()
        cluster.write()
        cluster.crash_with_unreplicated_commit(old)
        cluster.node.wait_for_log("promoted", 30)
        assert cluster.writers.are_blocked_for(2)
        old.start()
        cluster.wait_for_write(60)
        assert await_rewind(cluster)["State"] == "done" and not cluster.operations("rebuild")
        cluster.assert_no_data_loss()


@pytest.mark.parametrize("policy", ["auto", "rebuild"])
def test_a_master_that_cannot_be_rewound_is_copied_or_reported(server_binary, policy):
    with rewindable_cluster(server_binary) as cluster:
        old = cluster.start_node(**REWINDING, RejoinPolicy=policy).wait_settled()
        old.execute("SET GLOBAL innodb_flush_log_at_trx_commit = 2")
        run_command(cluster, "discover", "-i", old.key)
        crash(cluster, old)
        cluster.supervise(old)
        cluster.node.wait_for_log(
            "cannot be rewound: before it failed, innodb_flush_log_at_trx_commit is 2", 30
        )
        if policy == "rebuild":
            cluster.wait_settled()
            assert_same_rows(cluster)
        else:
            cluster.node.wait_for_log(f"orchestray -c rebuild -i {old.key}", 30)
        assert not cluster.operations("rewind") and bool(cluster.operations("rebuild")) == (
            policy == "rebuild"
        )


@pytest.mark.with_ray
@pytest.mark.parametrize("victim", ["server", "leader"])
def test_it_continues_after_a_kill_that_follows_any_step(server_binary, victim):
    with rewindable_cluster(server_binary) as cluster:
        master = cluster.start_node(**REWINDING, RejoinPolicy="auto").wait_settled()
        for number, step in enumerate((*STEPS, "rejoin"), 1):
            commit(master)
            with cluster.journal_fails_at(step, "done"):
                seen = cluster.node.log_text.count(STALLED)
                crash(cluster, master)
                cluster.until(lambda seen=seen: cluster.node.log_text.count(STALLED) > seen, 60)
                assert ("incomplete-rewind" in tags_of(cluster, master)) == (step != "rejoin")
                master.kill() if victim == "server" else kill(cluster.node.actor("leader"))
            if victim == "server":
                master.start()
            assert await_rewind(cluster, number)["State"] == "done", cluster.diagnostics()
            master = cluster.wait_settled()
            assert_same_rows(cluster)


def test_a_failed_verification_leaves_it_tagged_until_the_copy(server_binary):
    with rewindable_cluster(server_binary) as cluster:
        old = cluster.start_node(**REWINDING).wait_settled()
        commit(old)
        with cluster.journal_fails_at("undo-transactions", "intent"):
            crash(cluster, old)
            await_interruption(cluster)
            lifted = [] if cluster.is_mariadb else ["SET GLOBAL super_read_only = 0"]
            with cluster.node_down():  # the leader keeps a deposed MariaDB server locked
                old.execute(*lifted, "SET sql_log_bin = 0", "UPDATE app.written SET port = 9 WHERE id < 0")
            cluster.supervise(old)
        assert "has not restored the rows" in await_rewind(cluster)["Errors"][0]
        cluster.wait_settled()
        assert cluster.operations("rebuild") and not tags_of(cluster, old)
        assert_same_rows(cluster)


def test_a_half_rewound_server_is_not_used_and_blocks_no_failover(server_binary):
    with rewindable_cluster(server_binary, 3) as cluster:
        old, *others = cluster.servers
        cluster.start_node(InstancePollSeconds=1, RejoinPolicy="auto").wait_settled()
        commit(old)
        with cluster.journal_fails_at("verify-undo", "intent"):
            second = crash(cluster, old)
            cluster.until(lambda: cluster.client("rewind", "-i", old.key, "--confirm").returncode == 0)
            await_interruption(cluster)
            others.remove(second)
            cluster.until(lambda: cluster.rehearsal(second).get("Loss", {}).get("IsLossless"))
            assert cluster.client("rejoin", "-i", old.key).returncode == 1
            assert cluster.client("rebuild", "-i", others[0].key, "-d", old.key, "--dry-run").returncode == 1
            second.kill()
            third = cluster.master()
            assert third in others and commit(third) and not cluster.source_of(old)
        assert "incomplete-copy" in tags_of(cluster, old)
        assert await_rewind(cluster)["State"] == "done"
        cluster.until(lambda: cluster.source_of(old) == third.port)  # enabling semi-sync restarts a thread
        assert_same_rows(cluster)
