"""After the plan of ``orchestray check``, the master restarts, crashes, is replaced, and returns."""

import json
import re
from contextlib import contextmanager

import pytest

from tests.integration.api.bare_clusters import ordinary_cluster
from tests.integration.api.check_command import (
    add_options,
    check,
    minimal_settings,
    remove_options,
    with_password,
)
from tests.support.changes.dba_actions import is_writable, rows_of, run_command, stays_read_only, take_over
from tests.support.changes.healing import copy_hook

pytestmark = pytest.mark.long
UNMANAGED = {"DurabilityPolicy": "unmanaged", "RejoinPolicy": "none", "RebuildProcesses": []}
SEMI_SYNC_SWITCH = re.compile(r"rpl.semi.sync.[a-z]+.enabled")


def check_report(cluster, settings, folder, *options):
    status, text = check(folder, minimal_settings(cluster.topology, **settings), "--json", *options)
    (report,) = json.loads(text)["Clusters"]
    assert status == bool(report["Problems"])
    return report


def start_node(cluster, settings):
    """Start a node with these settings, and with local commands for the rebuild script's ssh and systemd."""
    hook = (
        {"RebuildProcesses": copy_hook(cluster.topology.folder)} if settings.get("RebuildProcesses") else {}
    )
    return cluster.start_node(**UNMANAGED | settings | hook)


def problems(report):
    return [problem["Message"] for problem in report["Problems"]]


def follow_plan(cluster, plan):
    """Execute the plan's steps on the servers, and return the keys that it adds to the configuration."""
    servers, keys = {str(server.key): server for server in cluster.servers}, {}
    for step in plan:
        if step["Action"] == "configuration":
            keys |= json.loads(f"{{{''.join(with_password(cluster.topology, step['Lines']))}}}")
        for server in map(servers.get, step["Servers"]):
            execute_step(cluster, server, step)
        if cluster.writers:
            cluster.wait_for_write()
    return keys


def execute_step(cluster, server, step):
    action, lines = step["Action"], step["Lines"]
    if action == "options":
        add_options(server, lines)
    elif action == "remove-options":
        remove_options(server, lines)
    elif action == "await-value":
        cluster.until(lambda: server.query(lines[0])[0]["Value"] == step["Expected"])
    elif action == "await-replication":
        cluster.synchronise()
    else:
        assert action == "sql", step
        server.execute(*lines)


@contextmanager
def without_failover(cluster, master):
    run_command(cluster, "disable-recoveries", "-i", master.key, "-r", "test")
    yield
    run_command(cluster, "enable-recoveries", "-i", master.key)


def crash_and_restart(cluster, master):
    """Kill the master while a commit waits for the paused replicas, resume them, and restart the master."""
    replicas = [server for server in cluster.running if server is not master]
    for replica in replicas:
        replica.pause()
    cluster.until(lambda: cluster.writers.are_blocked_for(0.4))
    master.kill()
    for replica in replicas:
        replica.resume()
    master.start()
    assert not is_writable(master)


def await_lossless(cluster, master):
    cluster.wait_for_write(40)
    assert cluster.master() is master
    cluster.until(lambda: cluster.rehearsal(master).get("Loss", {}).get("IsLossless"))


def unacknowledged_commits(server):
    return int(server.status(server.flavour.to_dialect("Rpl_semi_sync_source_no_tx")))


@pytest.mark.parametrize(
    ("replicas", "policy"),
    [(2, "declined"), (2, "from the plan"), (2, "beforehand"), (1, "from the plan"), (1, "beforehand")],
)
def test_no_acknowledged_write_is_lost_and_writes_resume(server_binary, replicas, policy, tmp_path):
    with ordinary_cluster(server_binary, replicas) as cluster:
        old, *others = cluster.servers
        settings = {"DurabilityPolicy": "lossless"} if policy == "beforehand" else {}
        options = ["--manual-semi-sync"] if policy == "declined" else []
        before = check_report(cluster, settings, tmp_path, *options)
        assert before["Problems"] and "sync_relay_log" not in str(before)
        keys = follow_plan(cluster, before["Plan"])
        assert bool(keys) is (policy != "declined")
        settings |= keys
        start_node(cluster, settings).write_everywhere()
        await_lossless(cluster, old)
        after = check_report(cluster, settings, tmp_path, *options)
        assert (after["Problems"], after["Plan"]) == ([], []) and "lossless" in after["Summary"]
        assert "sync_relay_log" not in str([after, cluster.rehearsal(old), cluster.findings(old)])

        cluster.await_record(*cluster.servers)
        with without_failover(cluster, old):
            crash_and_restart(cluster, old)
            cluster.until(lambda: all(cluster.source_of(replica) == old.port for replica in others))
            cluster.node.wait_for_log(f"NoWriteableMasterStructureWarning: {old.key}", 30)
        if policy == "declined":
            assert "`orchestray -c set-writeable -i MASTER`" in before["Plan"][-1]["Text"]
            run_command(cluster, "set-writeable", "-i", old.key)
        await_lossless(cluster, old)
        assert cluster.is_semi_sync_source(old) and not unacknowledged_commits(old)

        old.kill()
        new = cluster.master(others)
        cluster.wait_for_write()
        with cluster.node_down():  # so that only its option file keeps the old master read-only
            old.start()
            assert stays_read_only(old)
        cluster.wait_for_write()
        cluster.writers.stop()
        assert {row for row, _, _ in cluster.writers.acknowledged} <= rows_of(new)


@pytest.mark.parametrize("semi_sync", [None, "lossless"], ids=["asynchronous", "by hand"])
def test_the_old_master_replicates_after_a_takeover_and_a_restart(server_binary, semi_sync, tmp_path):
    with ordinary_cluster(server_binary, 2, semi_sync=semi_sync) as cluster:
        old, new, _ = cluster.servers
        if semi_sync:
            by_hand = check_report(cluster, {}, tmp_path, "--manual-semi-sync")
            assert (by_hand["Problems"], by_hand["Plan"]) == ([], [])
        if semi_sync and not cluster.is_mariadb:
            old.execute(f"SET PERSIST {old.flavour.semi_sync_source.replace('-', '_')} = ON")
        cluster.write()
        before = check_report(cluster, {}, tmp_path)
        assert bool(before["Problems"]) is not bool(semi_sync)

        settings = follow_plan(cluster, before["Plan"])
        assert (settings["DurabilityPolicy"], settings["RejoinPolicy"]) == ("lossless", "rebuild")
        for server in cluster.servers:
            assert not SEMI_SYNC_SWITCH.search(server.configuration_file.read_text())
        after = check_report(cluster, settings, tmp_path)
        assert (after["Problems"], after["Plan"]) == ([], [])
        start_node(cluster, settings).wait_settled()
        after = check_report(cluster, settings, tmp_path)
        assert (after["Problems"], after["Plan"]) == ([], []) and "will be refused" not in str(after["Notes"])

        take_over(cluster, old, new)
        assert cluster.wait_settled() is new
        with cluster.node_down():  # a node would repair a wrong option file's effect
            old.restart()
            assert not is_writable(old) and not cluster.is_semi_sync_source(old)
            for _ in range(2):  # a blocked SQL thread shows at its second commit at the latest
                cluster.wait_for_write()
                row = cluster.writers.acknowledged[-1][0]
                cluster.until(lambda row=row: row in rows_of(old))
        cluster.wait_settled()

        cluster.supervise(old)  # CLONE restarts the server
        run_command(cluster, "rebuild", "-i", old.key, "--confirm")
        cluster.until(
            lambda: [run for run in cluster.operations("rebuild") if run["State"] != "running"], 100
        )
        assert [run["State"] for run in cluster.operations("rebuild")] == ["done"]
        cluster.wait_settled()
        cluster.assert_no_data_loss()


def test_under_a_policy_the_plan_removes_semi_sync_that_a_server_started_with(server_binary, tmp_path):
    with ordinary_cluster(server_binary, 2, semi_sync="lossless") as cluster:
        settings = {"DurabilityPolicy": "lossless", "RejoinPolicy": "auto", "RecoveryPeriodBlockSeconds": 600}
        keys = follow_plan(cluster, check_report(cluster, settings, tmp_path)["Plan"])
        on_mariadb = ["ReplicationUser", "ReplicationPassword", "CloseConnectionsAfterTakeover"]
        assert list(keys) == (on_mariadb if cluster.is_mariadb else [])
        for server in cluster.servers:
            assert not SEMI_SYNC_SWITCH.search(server.configuration_file.read_text())
        after = check_report(cluster, settings | keys, tmp_path)
        assert (after["Problems"], after["Plan"]) == ([], [])


def test_a_pair_still_fails_over_if_the_configuration_step_is_skipped(server_binary, tmp_path):
    with ordinary_cluster(server_binary, 1) as cluster:
        follow_plan(cluster, check_report(cluster, {}, tmp_path)["Plan"])
        assert "can lose acknowledged writes" in problems(check_report(cluster, {}, tmp_path))[0]
        cluster.start_node(**UNMANAGED).write_everywhere()
        cluster.wait_for_write()
        cluster.servers[0].kill()
        cluster.wait_for_write()


def test_the_plan_lowers_a_wait_count_that_no_successor_could_meet(mysqld, tmp_path):
    options = {"rpl-semi-sync-source-wait-for-replica-count": "2", "rpl-semi-sync-source-timeout": "10000"}
    with ordinary_cluster(mysqld, 2, semi_sync="lossless", options=options) as cluster:
        follow_plan(cluster, check_report(cluster, UNMANAGED, tmp_path)["Plan"])
        assert problems(check_report(cluster, UNMANAGED, tmp_path)) == []
        cluster.start_node(**UNMANAGED).write_everywhere()
        await_lossless(cluster, cluster.servers[0])
        cluster.servers[0].kill()
        cluster.wait_for_write()


def test_a_master_that_starts_writable_without_semi_sync_is_a_problem(server_binary, tmp_path):
    with ordinary_cluster(server_binary, 2, semi_sync="lossless") as cluster:
        master, enabled = cluster.servers[0], cluster.topology.flavour.semi_sync_source
        assert problems(check_report(cluster, UNMANAGED, tmp_path)) == []
        master.options[enabled] = "OFF"
        master.restart()
        master.execute(f"SET GLOBAL {enabled.replace('-', '_')} = ON")
        cluster.until(lambda: master.status(master.flavour.semi_sync_clients) == "2")

        report = check_report(cluster, UNMANAGED, tmp_path)
        assert f"{master.key} starts writable" in problems(report)[0] and "lossless" not in report["Summary"]

        follow_plan(cluster, report["Plan"])
        report = check_report(cluster, UNMANAGED, tmp_path)
        assert problems(report) == [] and "cannot read option files" in str(report["Notes"])


def test_persisted_values_that_override_the_option_file_are_found_and_removed(mysqld, tmp_path):
    with ordinary_cluster(mysqld, 2, semi_sync="lossless") as cluster:
        master, replica, _ = cluster.servers
        master.execute("SET PERSIST read_only = OFF", "SET PERSIST_ONLY rpl_semi_sync_source_timeout = 1000")
        replica.execute("SET PERSIST_ONLY rpl_semi_sync_source_enabled = ON")
        report = check_report(cluster, UNMANAGED, tmp_path)
        assert len(report["Problems"]) == 3 and "lossless" not in report["Summary"]

        follow_plan(cluster, report["Plan"])
        assert problems(check_report(cluster, UNMANAGED, tmp_path)) == []
        for server in (replica, master):
            server.restart()
        assert (
            not is_writable(master)
            and cluster.is_semi_sync_source(master)
            and not cluster.is_semi_sync_source(replica)
        )
        assert master.variable("rpl_semi_sync_source_timeout") == "4294967295"


def test_a_mariadb_master_that_truncates_its_binary_log_is_reported_and_loses_nothing(mariadbd, tmp_path):
    with ordinary_cluster(mariadbd, 2, semi_sync="lossless", options={"init-rpl-role": "SLAVE"}) as cluster:
        old, *replicas = cluster.servers
        settings = {"RejoinPolicy": "none"}
        report = check_report(cluster, settings, tmp_path)
        assert "init_rpl_role" in problems(report)[0] and "lossless" not in report["Summary"]
        settings |= follow_plan(cluster, report["Plan"])
        assert "init-rpl-role" not in old.options
        old.options["init-rpl-role"] = "SLAVE"  # as if that step had been skipped
        report = check_report(cluster, settings, tmp_path)
        assert problems(report) == [] and "init_rpl_role" in str(report["Notes"])

        start_node(cluster, settings).write_everywhere()
        await_lossless(cluster, old)
        cluster.await_record(*cluster.servers)
        with without_failover(cluster, old):
            crash_and_restart(cluster, old)
        assert "truncated binlog" in old.error_log.read_text()
        cluster.wait_for_write(40)
        cluster.writers.stop()
        assert {row for row, _, _ in cluster.writers.acknowledged} <= rows_of(cluster.master(replicas))
