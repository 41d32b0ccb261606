"""What ``show`` says and advises on real servers that lack the recommended setup."""

import re
import subprocess

import pytest

from tests.support.changes.dba_actions import run_command
from tests.support.changes.healing import Writers, self_healing_cluster
from tests.support.nodes.node import orchestray

pytestmark = pytest.mark.long

AS_FOUND = {"DurabilityPolicy": "unmanaged", "RejoinPolicy": "report", "InstancePollSeconds": 1}
PERSISTED = (
    "SELECT VARIABLE_NAME AS name, VARIABLE_VALUE AS value FROM performance_schema.persisted_variables"
)


def show(cluster) -> subprocess.CompletedProcess:
    return orchestray("show", str(cluster.servers[0].key), "-U", cluster.node.url)


def await_text(cluster, pattern):
    return cluster.until(lambda: re.search(pattern, (shown := show(cluster)).stdout) and shown, 40)


def boot_writable(server):
    server.options[server.flavour.read_only] = "OFF"


@pytest.mark.parametrize("lock", ["FLUSH TABLES WITH READ LOCK", "LOCK TABLES app.written READ"])
def test_a_blocked_candidate_is_not_promised_until_the_lock_is_released(server_binary, lock):
    with self_healing_cluster(server_binary, 1) as cluster:
        if cluster.is_mariadb and lock.startswith("LOCK"):  # MySQL has parallel workers by default
            cluster.servers[1].execute("STOP SLAVE", "SET GLOBAL slave_parallel_threads = 4", "START SLAVE")
        cluster.start_node(**AS_FOUND).write()
        await_text(cluster, "would take over")
        with cluster.servers[1].root(120) as client:
            client.query(lock)
            assert "would take over" not in await_text(cluster, "SQL thread is blocked").stdout
        await_text(cluster, "would take over")


def test_a_slow_failover_says_what_it_waits_for(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        master.execute("CREATE TABLE app.slow (id INT PRIMARY KEY)")
        cluster.synchronise()
        cluster.start_node(**AS_FOUND, ReasonableReplicationLagSeconds=60)
        await_text(cluster, "would take over")
        with replica.root(120) as client:
            client.query("LOCK TABLES app.slow READ")
            master.execute("INSERT INTO app.slow VALUES (1)")
            cluster.until(
                lambda: re.search("Waiting for table .*lock", str(replica.query("SHOW PROCESSLIST")))
            )
            master.kill()
            shown = await_text(cluster, "the failover is waiting for this step: .*relay log")
            assert shown.returncode == 2
        assert cluster.master() is replica


def test_the_advice_for_an_account_that_only_the_master_has_keeps_the_replica_running(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        (master, replica), account = cluster.servers, cluster.topology.accounts.replication
        unlock = [] if cluster.is_mariadb else ["SET GLOBAL super_read_only = OFF"]
        replica.execute(*unlock, "SET sql_log_bin = 0", f"DROP USER {account.user}")
        replica.execute(f"SET GLOBAL {replica.flavour.read_only.replace('-', '_')} = ON")
        cluster.start_node(**AS_FOUND)
        await_text(cluster, "ReplicationLogin")
        takeover = "graceful-master-takeover-auto", "-i", master.key, "-d", replica.key
        refusal = cluster.client(*takeover).stderr
        statements = re.search(rf"run on {replica.key}: (.*); then run", refusal)[1]
        replica.execute(*statements.replace("PASSWORD", account.password).split("; "))
        run_command(cluster, *takeover)
        cluster.until(lambda: cluster.source_of(master) == replica.port)


@pytest.mark.parametrize("own", [{}, {"clone_valid_donor_list": "db9:3306"}, {"super_read_only": "ON"}])
def test_a_clone_starts_read_only_and_keeps_the_persisted_settings(mysqld, own):
    with self_healing_cluster(mysqld, 1) as cluster:
        replica = cluster.servers[1]
        boot_writable(replica)
        replica.execute(*(f"SET PERSIST {name} = '{value}'" for name, value in own.items()), "DO 0")
        cluster.supervise(replica)
        cluster.start_node(**AS_FOUND).write_everywhere()
        cluster.await_record(*cluster.servers)
        run_command(cluster, "rebuild", "-i", replica.key, "--confirm", "--wait")
        assert {row["name"]: row["value"] for row in replica.query(PERSISTED)} == own
        assert {port for _, port, _ in cluster.writers.acknowledged} == {cluster.servers[0].port}
        cluster.assert_no_data_loss()


def test_a_copy_that_has_taken_writes_is_fenced_and_reported(mariadbd, request):
    with self_healing_cluster(mariadbd, 1) as cluster:
        (master, replica), account = cluster.servers, cluster.topology.accounts.application
        boot_writable(replica)
        cluster.supervise(replica)
        cluster.start_node(**AS_FOUND).await_record(*cluster.servers)
        (hook,) = cluster.settings()["RebuildProcesses"]
        # The write follows the script, which fails if one arrives while it sets the GTID position.
        client = f"mariadb --no-defaults -S {replica.socket_path} -u {account.user} -p{account.password}"
        cluster.reload(RebuildProcesses=[f"{hook} && {client} -e 'INSERT INTO app.written VALUES (-1, 0)'"])
        request.addfinalizer(Writers([master], account, 1, pause=0.15, timeout=8).stop)
        failure = cluster.client("rebuild", "-i", replica.key, "--confirm", "--wait")
        assert failure.returncode
        assert "add read_only = ON to its option file" in failure.stdout + failure.stderr
        assert replica.variable("read_only") == "1"
        assert replica.query("SELECT 1 FROM app.written WHERE port = 0")
        await_text(cluster, f"the rebuild of {replica.key} is not complete")


def test_a_clone_is_refused_if_the_server_would_start_writable_regardless(mysqld):
    with self_healing_cluster(mysqld, 1) as cluster:
        replica = cluster.servers[1]
        replica.options.pop(replica.flavour.read_only, None)
        replica.options["persisted-globals-load"] = "OFF"
        replica.restart()
        cluster.start_node(**AS_FOUND)
        await_text(cluster, "WritableReplica")
        cluster.await_record(*cluster.servers)
        refusal = cluster.client("rebuild", "-i", replica.key, "--confirm", "--wait")
        assert "add read_only = ON to its option file" in refusal.stdout + refusal.stderr
        assert cluster.source_of(replica) == cluster.servers[0].port
