"""Rebuilds on real servers after a DBA has restored or emptied the master."""

import shutil

import pytest

from tests.integration.healing.saved_files import run_documented_commands
from tests.support.changes.healing import self_healing_cluster

pytestmark = pytest.mark.long


def insert(server, *ids):
    server.execute(*(f"INSERT INTO app.written VALUES ({row_id}, 0)" for row_id in ids))


def analysis(cluster):
    return str(cluster.node.api("replication-analysis"))


def ids_on(server):
    return {row["id"] for row in server.query("SELECT id FROM app.written")}


@pytest.mark.parametrize("is_seen_read_only", [True, False])
def test_transactions_that_a_restored_master_lacks_are_saved_before_a_rebuild(
    server_binary, tmp_path, is_seen_read_only
):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        insert(master, 1)
        cluster.synchronise()
        master.kill()
        shutil.copytree(master.data_directory, tmp_path / "snapshot")
        master.start()
        master.execute("SET GLOBAL read_only = 0")
        replica.execute(*map(replica.flavour.to_dialect, ("STOP REPLICA", "START REPLICA")))
        insert(master, 2, 3, 4)
        cluster.synchronise()
        cluster.start_node(DurabilityPolicy="unmanaged", SavedTransactionsDirectory=str(tmp_path))
        cluster.await_record()
        cluster.node.api(f"begin-downtime/{master.host}/{master.port}/dba/restore/1h")
        replica.execute(replica.flavour.to_dialect("STOP REPLICA"))

        def restore():
            master.kill()
            shutil.rmtree(master.data_directory)
            shutil.copytree(tmp_path / "snapshot", master.data_directory)
            master.start()

        if is_seen_read_only:
            restore()
            cluster.until(lambda: "before its restart" in analysis(cluster))
            master.execute("SET GLOBAL read_only = 0")
        else:
            with cluster.node_down():
                restore()
                master.execute("SET GLOBAL read_only = 0")
                insert(master, 10)
        cluster.until(lambda: "lacks transactions that are still on" in analysis(cluster))
        insert(master, 11, 12, 13, 14)

        cluster.supervise(replica)
        reply = cluster.client("rebuild", "-i", replica.key, "--confirm")
        assert not reply.returncode and "saved" not in reply.stdout, reply
        cluster.node.wait_for_log(f"rebuild of {replica.key} done", 180)
        assert not ids_on(replica) & {2, 3, 4}
        (file,) = tmp_path.glob("*.binlog")
        run_documented_commands(server_binary, file, master)
        assert ids_on(master) >= {1, 2, 3, 4, 11}


def test_a_master_with_an_empty_gtid_set_can_be_a_donor(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        master, replica = cluster.servers
        cluster.synchronise()
        cluster.start_node(DurabilityPolicy="unmanaged").supervise(replica)
        cluster.await_record()
        replica.execute(replica.flavour.to_dialect("STOP REPLICA"))
        master.execute("RESET MASTER" if cluster.is_mariadb else "RESET BINARY LOGS AND GTIDS")
        assert cluster.client("rebuild", "-i", replica.key, "--confirm").stderr == ""
        cluster.node.wait_for_log(f"rebuild of {replica.key} done", 180)
        insert(master, 1)
        cluster.until(lambda: ids_on(replica))


def test_a_server_whose_rebuild_failed_is_trusted_once_it_is_the_master(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        old, new = cluster.servers
        cluster.synchronise()
        cluster.start_node(DurabilityPolicy="unmanaged", RebuildProcesses=["false"])
        cluster.await_record()
        assert cluster.client("rebuild", "-i", new.key, "--confirm").stderr == ""
        cluster.node.wait_for_log("may have incomplete data and stays downtimed", 60)
        assert "incomplete-copy" in cluster.client("tags", "-i", new.key).stdout

        account, to_dialect = cluster.topology.accounts.replication, old.flavour.to_dialect
        position = (
            "MASTER_USE_GTID = current_pos"
            if cluster.is_mariadb
            else "SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1"
        )
        change = (
            f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{new.host}', SOURCE_PORT = {new.port}, "
            f"SOURCE_USER = '{account.user}', SOURCE_PASSWORD = '{account.password}', {position}"
        )
        old.execute("SET GLOBAL read_only = 1", to_dialect(change), to_dialect("START REPLICA"))
        cluster.until(lambda: f"-c end-downtime -i {new.key}" in analysis(cluster))
        new.execute("SET GLOBAL read_only = 0")
        cluster.node.wait_for_log(f"{new.key} is the writable master again", 30)
        assert not cluster.client("tags", "-i", new.key).stdout.strip()
        cluster.until(lambda: not cluster.node.api(f"instance/{new.host}/{new.port}")["IsDowntimed"])
