"""Each test produces the symptom of a runbook row, and runs the commands that the row prescribes."""

import re
import shlex
import time
from contextlib import ExitStack, suppress

import pymysql
import pytest

from tests.support.changes.data_loss import SETTINGS, lose_five_rows
from tests.support.changes.dba_actions import (
    back_up_servers,
    commit,
    detach,
    is_writable,
    restore,
    rows_of,
    run_advised_command,
    run_command,
    stays_read_only,
    wait_for_finding,
)
from tests.support.changes.healing import self_healing_cluster
from tests.support.mysql.full_disk import Writers, small_disk, why_no_disk
from tests.support.mysql.servers import connect
from tests.support.nodes.node import orchestray
from tests.support.paths import ROOT

ROWS = re.findall(
    r"^\| (`.+?) \| .+ \| (.+) \|$", (ROOT / "docs/operate/runbook.md").read_text(), re.MULTILINE
)
TESTED = {"ReplicationLogin"}  # monitoring/test_tested_readiness.py
UNMANAGED = SETTINGS | {"DurabilityPolicy": "unmanaged"}


def runbook_row(symptom):
    """Return a decorator that passes the commands of the symptom's row to the test."""
    TESTED.add(symptom)
    (action,) = (action for symptoms, action in ROWS if symptom in symptoms)
    commands = re.findall("`orchestray -c ([^`]+)`", action)
    return lambda test: pytest.mark.long(pytest.mark.parametrize("commands", [commands], ids=[""])(test))


def rows_for_shown_reason(cluster):
    """Return the symptoms of the rows that quote a part of the dead master's reason, as `show` prints it."""

    def reason():
        text = orchestray("show", str(cluster.servers[0].key), "-U", cluster.node.url).stdout
        return re.search("Reason: .*is not recovered.*|Downtime .*failover is paused", text)

    shown = cluster.until(reason)[0]
    return [symptoms for symptoms, _ in ROWS if any(part in shown for part in symptoms.split("`")[1::2])]


def run_commands(cluster, *commands):
    for command in commands:
        words = re.sub(r"db(\d):3306", lambda name: str(cluster.servers[int(name[1]) - 1].key), command)
        run_command(cluster, *shlex.split(words))


@pytest.fixture
def cluster(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        commit(cluster.servers[0])
        cluster.synchronise()
        yield cluster


def test_every_row_with_a_command_has_a_test():
    with_commands = [symptoms for symptoms, action in ROWS if "`orchestray -c" in action]
    assert [symptoms for symptoms in with_commands if not any(name in symptoms for name in TESTED)] == []


@runbook_row("may have the only copy")
def test_a_refused_failover_ends_when_the_master_starts(cluster, commands):
    cluster.start_node(**SETTINGS).wait_settled()
    rows = lose_five_rows(cluster)
    (symptoms,) = rows_for_shown_reason(cluster)
    assert "may have the only copy" in symptoms
    cluster.servers[0].start()
    assert rows <= rows_of(cluster.master())


@runbook_row("may have the only copy")
@pytest.mark.parametrize("policy", ["lossless", "unmanaged"])
def test_a_forced_failover_reports_its_loss_and_its_advice_restores_the_cluster(cluster, commands, policy):
    old, holder, new = cluster.servers
    cluster.start_node(**SETTINGS).wait_settled()
    cluster.reload(DurabilityPolicy=policy)
    lose_five_rows(cluster)
    preview = run_command(cluster, "force-master-failover", "-i", old.key, "--accept-loss", "--dry-run")
    assert "loses at least" in preview.stdout

    run_commands(cluster, *commands)

    commit(new)
    line = cluster.node.wait_for_log(f"promoted {new.key} in place.*")[0]
    assert "loses at least" in line
    cluster.supervise(old, holder)
    cluster.until(
        lambda: cluster.node.api("v2/recoveries")["Recoveries"][0]["Lost"] == "5 transactions (forced)"
    )
    wait_for_finding(cluster, old, f"first rebuild its replica {holder.key}")
    for server in (holder, old):
        run_advised_command(cluster, cluster.client("rejoin", "-i", server.key).stderr, "rebuild")
        cluster.until(
            lambda: all(operation["State"] == "done" for operation in cluster.operations("rebuild")), 100
        )
        cluster.until(lambda server=server: cluster.source_of(server) == new.port)
    if policy == "unmanaged":
        new.execute(re.search("run (SET GLOBAL .+?) there", line)[1])
    cluster.until(lambda: cluster.rehearsal(new)["Loss"]["IsLossless"])
    commit(new)


@pytest.mark.long
def test_a_later_failover_does_not_rewrite_an_earlier_refusal(cluster):
    old, holder, _ = cluster.servers
    cluster.start_node(**SETTINGS).wait_settled()
    lose_five_rows(cluster)
    old.start()
    cluster.master([old])
    holder.start()
    cluster.wait_settled()
    time.sleep(3)  # the history has a resolution of one second, and allows one more for rounding
    old.kill()
    cluster.until(lambda: cluster.node.api("audit-recovery")[0]["IsSuccessful"])

    assert cluster.node.api("v2/recoveries")["Recoveries"][-1]["Sentence"].endswith("came back.")


@runbook_row("to continue with")
def test_the_last_replica_is_promoted_manually_if_the_successor_dies_without_replicas(cluster, commands):
    old, new, left = cluster.servers
    rows = rows_of(old)
    cluster.start_node(**UNMANAGED).await_record(*cluster.servers)
    left.kill()
    old.kill()
    cluster.node.wait_for_log(f"promoted {new.key}", 60)
    new.kill()
    left.start()

    for server, command in zip((new, new, left), commands, strict=True):
        wait_for_finding(cluster, server, f"-c {command.split()[0]}")
        run_commands(cluster, command)

    assert cluster.master() is left and rows_of(left) == rows
    old.start()
    new.start()
    assert stays_read_only(old) and not is_writable(new)


@runbook_row("blocked until")
def test_a_second_failover_starts_once_the_first_is_acknowledged(cluster, commands):
    cluster.start_node(**UNMANAGED, RecoveryPeriodBlockSeconds=3600).await_record()
    cluster.servers[0].kill()
    cluster.node.wait_for_log("promoted .* in place", 30)
    second = cluster.master()
    cluster.until(lambda: cluster.rehearsal(second)["SuccessorKey"]["Port"])
    second.kill()
    cluster.node.wait_for_log("automatic recovery is blocked until", 30)
    run_commands(cluster, *commands)
    commit(cluster.master())


@runbook_row("is in downtime")
@pytest.mark.parametrize(
    "pause", ["disable-global-recoveries", "begin-downtime -i db1:3306 -r 'https://wiki/x #3'"]
)
def test_recover_overrides_disabled_recoveries_and_downtime(cluster, commands, pause):
    cluster.start_node(**SETTINGS).wait_settled()
    run_commands(cluster, pause)
    cluster.servers[0].kill()
    cluster.node.wait_for_log("DeadMaster.*is not recovered", 30)
    (symptoms,) = rows_for_shown_reason(cluster)
    assert "is in downtime" in symptoms
    run_commands(cluster, *commands)
    commit(cluster.master())


@runbook_row("under maintenance")
def test_the_end_of_maintenance_starts_the_failover(cluster, commands):
    cluster.start_node(**SETTINGS).wait_settled()
    run_commands(cluster, "begin-maintenance -i db1:3306 -r 'ticket #3'")
    cluster.servers[0].kill()
    cluster.node.wait_for_log("DeadMaster.*under maintenance", 30)
    run_commands(cluster, *commands)
    commit(cluster.master())


@runbook_row("UnreachableMaster")
def test_an_unreachable_master_is_replaced_on_request(cluster, commands):
    old, *replicas = cluster.servers
    cluster.start_node(**SETTINGS, UnresponsiveMasterSeconds=60).wait_settled()
    old.pause()
    wait_for_finding(cluster, old, "UnreachableMaster")
    run_commands(cluster, *commands)
    commit(cluster.master(replicas))


@runbook_row("SemiSyncCommitsBlocked")
def test_commits_continue_without_semi_sync(cluster, commands):
    master, *replicas = cluster.servers
    cluster.start_node(**SETTINGS).wait_settled()
    cluster.write()
    for replica in replicas:
        replica.kill()
    cluster.node.wait_for_log("will hang|LockedSemiSyncMaster|for a semi-sync replica", 30)
    run_commands(cluster, *commands)
    cluster.wait_for_write()
    assert is_writable(master)


@runbook_row("MasterWithStuckCommits")
def test_recover_reports_the_successor_of_a_master_with_a_full_disk(mysqld, commands):
    if reason := why_no_disk():
        pytest.skip(reason)
    with self_healing_cluster(mysqld) as cluster, small_disk(cluster.servers[0]):
        old, *replicas = cluster.servers
        old.execute("SET GLOBAL read_only = 0", "CREATE TABLE app.big (id INT PRIMARY KEY, t LONGTEXT)")
        cluster.synchronise()
        cluster.start_node(**UNMANAGED, StuckCommitSeconds=2).await_record()
        Writers(old, cluster.topology.accounts.application)
        wait_for_finding(cluster, old, "MasterWithStuckCommits")
        run_commands(cluster, *commands)
        assert any(map(is_writable, replicas))


@runbook_row("MasterWithStuckCommits")
def test_a_master_with_too_many_connections_is_replaced_on_request(mysqld, commands):
    with self_healing_cluster(mysqld) as cluster, ExitStack() as clients:
        old, *replicas = cluster.servers
        cluster.start_node(**UNMANAGED).await_record()
        old.execute("SET GLOBAL max_connections = 15")

        def is_reported():
            with suppress(pymysql.Error):
                clients.enter_context(connect(old, cluster.topology.accounts.application))
            return "MasterWithTooManyConnections" in cluster.findings(old)

        cluster.until(is_reported)
        run_commands(cluster, *commands)
        commit(cluster.master(replicas))


@runbook_row("NoWriteableMaster")
def test_a_master_that_restarted_read_only_is_made_writable(cluster, commands):
    master = cluster.servers[0]
    cluster.start_node(**UNMANAGED, RecoverMasterClusterFilters=[]).await_record()
    master.restart()
    wait_for_finding(cluster, master, "NoWriteableMasterStructureWarning")
    run_commands(cluster, *commands)
    commit(master)


@runbook_row("MasterRejectsClients")
def test_a_master_that_rejects_clients_is_fixed_by_the_advised_statement(cluster, commands):
    master = cluster.servers[0]
    variable = "tx_read_only" if master.flavour.name == "mariadb" else "offline_mode"
    cluster.start_node(**UNMANAGED)
    master.execute(f"SET GLOBAL {variable} = ON")
    cluster.node.api(f"refresh/{master.host}/{master.port}")
    text = wait_for_finding(cluster, master, "MasterRejectsClientsStructureWarning")
    master.execute(re.search(r"run (SET GLOBAL .+?) there", text)[1])
    commit(master)
    cluster.until(lambda: "MasterRejectsClients" not in cluster.findings(master))


@runbook_row("SecondWriter")
def test_a_second_writer_is_set_read_only_and_rebuilt(cluster, commands):
    master, rival, _ = cluster.servers
    cluster.start_node(**UNMANAGED, RecoverMasterClusterFilters=[]).await_record()
    rival.kill()
    cluster.node.wait_for_log(f"{rival.key}: connection refused", 30)
    master.restart()
    wait_for_finding(cluster, master, "NoWriteableMasterStructureWarning")
    run_commands(cluster, "set-writeable -i db1:3306")
    time.sleep(3)  # the node stores the cluster record
    with cluster.node_down():
        rival.start()
        detach(rival)
        rival.execute("SET GLOBAL read_only = 0")
        commit(rival)
    cluster.until(lambda: "SecondWriter" in cluster.findings(master) + cluster.findings(rival))
    cluster.supervise(rival)
    run_commands(cluster, *commands)
    cluster.until(lambda: cluster.source_of(rival) == master.port and rows_of(rival) == rows_of(master), 100)


@runbook_row("MasterLostData")
@pytest.mark.parametrize("keeps_backup", [True, False])
def test_after_a_restore_either_the_masters_or_the_replicas_data_can_be_kept(cluster, commands, keeps_backup):
    master, replica, _ = cluster.servers
    back_up_servers(cluster, [master])
    rows = commit(master)
    cluster.synchronise()
    cluster.start_node(**UNMANAGED, RecoverMasterClusterFilters=[]).await_record()
    master.kill()
    restore(master)
    master.start()
    wait_for_finding(cluster, master, "has lost data")
    cluster.supervise(replica)

    run_commands(cluster, *(commands[:2] if keeps_backup else commands[2:]))

    later = commit(cluster.master())
    cluster.until(lambda: later <= rows_of(replica), 100)
    assert (rows <= rows_of(replica)) is not keeps_backup


@runbook_row("does not replicate from")
@pytest.mark.parametrize("was_promoted", [True, False])
def test_a_writable_former_replica_is_accepted_as_master_or_set_read_only(cluster, commands, was_promoted):
    old, suspect, other = cluster.servers
    cluster.start_node(**UNMANAGED).await_record(suspect, other)
    # It is split off while the master is up. A promotion after the master's death would just be followed.
    detach(suspect)
    suspect.execute("SET GLOBAL read_only = 0")
    cluster.until(
        lambda: (
            len({cluster.rehearsal(server).get("ClusterId") for server in (old, suspect)} - {"", None}) == 2
        )
    )
    cluster.until(lambda: "detached" in {member["Place"] for member in cluster.record(old)["Members"]})
    old.kill()
    cluster.node.wait_for_log(f"{suspect.key} is writable and does not replicate from", 30)

    run_commands(cluster, commands[not was_promoted])

    master = cluster.master()
    assert master is suspect or not was_promoted
    cluster.until(
        lambda: (cluster.node.try_api("master/shop", 5) or {}).get("Key", {}).get("Port") == master.port
    )


@pytest.mark.long
def test_problems_lists_a_replica_that_a_duplicate_key_has_stopped(cluster):
    master, replica, _ = cluster.servers
    cluster.start_node(**UNMANAGED)
    insert = "INSERT INTO app.written VALUES (1, 0)"
    replica.execute("SET GLOBAL read_only = 0", "SET sql_log_bin = 0", insert, "SET GLOBAL read_only = 1")
    master.execute(insert)
    cluster.until(lambda: f"{replica.key}: not replicating: " in run_command(cluster, "problems").stdout)
