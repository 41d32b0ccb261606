"""What ``orchestray setup`` asks, refuses, writes and keeps secret."""

import json
import select
import signal
import socket
import stat
import subprocess
import sys
from contextlib import contextmanager

import pytest

from services.host.ports import free_port
from tests.integration.api.bare_clusters import await_replication, bare_cluster, ordinary_cluster
from tests.integration.setup.person import ADMIN_PASSWORD, Person, assert_refused, at_terminal, run_unlogged
from tests.support.changes.dba_actions import execute, is_writable
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import connect
from tests.support.mysql.writing_client import writing
from tests.support.nodes.node import orchestray
from tests.support.waiting import wait_until

long = pytest.mark.long


@contextmanager
def person_with(binary, folder, replicas=1, **spec):
    with ordinary_cluster(binary, replicas, **spec) as cluster:
        yield Person(cluster.topology, folder)


def test_a_pair_is_protected_and_fails_over_with_the_written_configuration(mariadbd, make_node, tmp_path):
    with person_with(mariadbd, tmp_path) as person:
        master, replica = person.topology.servers
        before = person.state()
        assert "Nothing was changed." in person.run("--dry-run").stdout and person.state() == before
        assert not person.config.parent.exists()
        assert_refused(person, "--yes", saying="--on-last-replica-lost.*--replication-password-file")

        person.complete("--alias", "shop")

        settings = person.settings()
        assert settings["ListenAddress"] == "127.0.0.1:3000" and "DurabilityPolicy" not in settings
        for file in (person.config, person.config.with_name("secrets.env")):
            assert not file.stat().st_mode & stat.S_IRWXO
        stored = b"".join(person.state()[0].values()).decode()
        password = person.topology.accounts.replication.password
        assert ADMIN_PASSWORD not in stored and password not in person.config.read_text()
        assert person.replication_password() == password
        assert not master.query("SELECT 1 FROM mysql.user WHERE User = 'haproxy'")
        assert (checked := person.check()).returncode == 0 and "plan:" not in checked.stdout, checked.stdout
        own = {"BackendDB", "SQLite3DataFile", "ListenAddress", "HAProxyAgentAddress"}
        node = make_node({name: value for name, value in settings.items() if name not in own}).start()
        wait_until(lambda: master.status("Rpl_semi_sync_master_clients") == "1", 30, lambda: node.log_text)
        wait_until(lambda: "lossless" in orchestray("rehearse", "shop", "-U", node.url).stdout, 30)
        master.kill()
        wait_until(lambda: is_writable(replica), 30, lambda: node.log_text)
        master.start()
        wait_until(lambda: replicates_from(master, replica), 60, lambda: node.log_text)
        assert (
            password
            not in node.log_text + orchestray("-c", "dump-config", "--config", str(node.config)).stdout
        )


@long
def test_it_asks_only_what_it_cannot_know_and_then_once_for_the_plan(tmp_path):
    with bare_cluster("mariadb", 1) as topology:
        person = Person(topology, tmp_path)
        words = [word for word in person.words() if "admin" not in word]
        login = [("user", "dba"), ("Password of dba", ADMIN_PASSWORD)]
        questions = [*login, ("continue or block?", "block"), ("no application writes there?", "y")]
        before = person.state()
        assert "declined" in at_terminal(words, [*questions, ("Carry out this plan?", "")])
        assert person.state() == before
        output = at_terminal(words, [*questions, ("Carry out this plan?", "y")])
        assert "Stopped" in output and ADMIN_PASSWORD not in output
        assert person.settings()["ClusterSettings"] == {"alias=main": {"OnLastReplicaLost": "block"}}

        with writing([topology.master], topology.accounts.application) as person.client:
            person.follow(output.replace("\r", ""))
        asking = "Password of the replication account"
        assert "not the password of repl" in at_terminal(words, [*login, (asking, "wrong")])
        password = topology.accounts.replication.password
        output = at_terminal(words, [*login, (asking, password), ("Carry out this plan?", "y")])
        assert "Left for you" in output and password not in output
        assert person.replication_password() == password


@long
def test_yes_does_not_switch_to_gtids_before_the_workload_has_been_tested(tmp_path):
    with bare_cluster("8.0", 2) as topology:
        person = Person(topology, tmp_path)
        assert_refused(person, "--yes", saying="--no-replica-writes")
        done = person.run("--yes", "--no-replica-writes")
        assert done.returncode == 3 and done.stdout.rstrip().endswith("--gtid-workload-tested"), done.stdout
        assert topology.master.variable("enforce_gtid_consistency") == "WARN"
        assert not list(person.config.parent.glob("servers/[!.]*")), "a restart with gtid_mode would break it"


@long
def test_the_login_does_not_go_to_a_host_that_a_replica_reports(server_binary, tmp_path):
    with person_with(server_binary, tmp_path) as person, socket.create_server(("127.0.0.9", 0)) as reported:
        replica, address = person.topology.replicas[0], reported.getsockname()
        replica.options |= {"report-host": address[0], "report-port": str(address[1])}
        replica.restart()
        listing = "SHOW SLAVE HOSTS" if replica.flavour.name == "mariadb" else "SHOW REPLICAS"
        wait_until(lambda: address[0] in str(person.topology.master.query(listing)), 20)

        assert_refused(person, *person.answers, saying=f"add 127.0.0.9:{address[1]} to the command")
        output = at_terminal(person.words(), [("Log in there as dba?", "n")])

        assert "no replica that can be read" in output
        assert not select.select([reported], [], [], 0)[0], "that host was contacted"


@long
def test_an_existing_account_keeps_its_password(server_binary, tmp_path):
    with person_with(server_binary, tmp_path) as person:
        master, replica = person.topology.servers
        run_unlogged(master, "CREATE USER node IDENTIFIED BY 'only on the \"master\"'")
        assert_refused(person, *person.answers, saying="changes no password.*ORCHESTRAY_PASSWORD")
        person.config.parent.mkdir()
        person.config.with_name("secrets.env").write_text("ORCHESTRAY_PASSWORD='only on the \"master\"'\n")
        query = "SELECT authentication_string FROM mysql.user WHERE User = 'node'"
        before = master.query(query)

        person.complete()

        assert master.query(query) == before and replica.query(query)
        assert (checked := person.check()).returncode == 0, checked.stdout


@long
def test_a_second_cluster_leaves_the_first_and_the_existing_keys_alone(mysqld, mariadbd, tmp_path):
    (second_folder := tmp_path / "second").mkdir()
    with person_with(mysqld, tmp_path, 2) as first, person_with(mariadbd, second_folder) as second:
        second.config = first.config
        first.write_configuration(instancepollseconds=3, RecoveryPeriodBlockSeconds=600)
        original = first.config.read_text().replace("{", '{"#": "one", "#": "two", ', 1)
        first.config.write_text(original, encoding="utf-8-sig")
        first.config.chmod(0o604)
        first.complete()
        before = first.settings()
        assert min(first.config.parent.glob("*.bak")).read_text(encoding="utf-8-sig") == original
        assert json.loads(original).items() <= before.items() and '"one"' in first.config.read_text()
        assert stat.S_IMODE(first.config.stat().st_mode) == 0o604

        assert_refused(second, *second.answers, saying="another cluster has the alias main")
        assert_refused(first, *first.answers, "--alias", "other", saying="has the alias main")
        second.complete("--alias", "pair")

        after = second.settings()
        assert after.keys() == before.keys()
        assert after["ClusterSettings"]["alias=main"] == before["ClusterSettings"]["alias=main"]
        assert {"OnLastReplicaLost", "ReplicationPassword"} <= after["ClusterSettings"]["alias=pair"].keys()
        checked = first.check()
        assert checked.returncode == 0 and "plan:" not in checked.stdout, checked.stdout
        assert "cannot read the replication account" not in checked.stdout


@long
def test_a_running_node_supplies_the_alias_and_is_told_to_restart(mysqld, make_node, tmp_path):
    with person_with(mysqld, tmp_path, 2) as person:
        account, master = person.topology.accounts.orchestray, person.topology.master
        keys = {"MySQLTopologyUser": account.user, "MySQLTopologyPassword": account.password}
        node = make_node(keys | {"DiscoverySeeds": [str(master.key)]}).start()
        naming = "-c", "set-cluster-alias", "-i", str(master.key), "-a", "given", "-U", node.url
        wait_until(lambda: orchestray(*naming).returncode == 0, 30)
        wait_until(lambda: node.api("clusters-info")[0]["ClusterAlias"] == "given", 30)
        node.configure(HAProxyAgentAddress=f"127.0.0.1:{free_port()}")
        person.config = node.config
        done = person.run(*person.answers)
        assert "systemctl restart orchestray" in done.stdout and account.password not in done.stdout
        assert list(person.settings()["ClusterSettings"]) == ["alias=given"]


@long
def test_no_log_of_a_server_shows_a_password(server_binary, tmp_path):
    options = {"general-log": "ON", "log-output": "TABLE"}
    with person_with(server_binary, tmp_path, options=options) as person:
        person.complete()
        node_password = person.secrets()[2]
        for server in person.topology.servers:
            statements = str(
                server.query("SELECT argument FROM mysql.general_log WHERE user_host NOT LIKE 'root%'")
            )
            assert "GRANT" in statements
            assert not [secret for secret in person.secrets() if secret in statements]
            logs = [path.read_bytes() for path in server.folder.rglob("*bin*.0*")]
            assert logs and not any(node_password.encode() in log for log in logs)


@long
def test_it_refuses_what_the_plan_does_not_cover(mariadbd, tmp_path):
    with person_with(mariadbd, tmp_path) as person:
        master, replica = person.topology.servers
        master.execute("SET GLOBAL read_only = ON")
        assert_refused(person, *person.answers, saying="is read-only")
        master.execute("SET GLOBAL read_only = OFF")
        run_unlogged(replica, "ALTER USER dba IDENTIFIED BY 'another'")
        assert_refused(person, *person.answers, saying=f"{replica.key} cannot be read")
        run_unlogged(replica, f'ALTER USER dba IDENTIFIED BY "{ADMIN_PASSWORD}"', "DROP TABLE app.written")
        master.execute("INSERT INTO app.written VALUES (1, 1)")
        wait_until(lambda: replica.query("SHOW SLAVE STATUS")[0]["Last_SQL_Errno"], 20)
        assert_refused(person, *person.answers, saying=f"replication on {replica.key} has failed")
        replica.kill()
        person.topology.replicas = ()
        wait_until(lambda: master.execute("FLUSH LOGS") or not master.query("SHOW SLAVE HOSTS"), 20)
        assert_refused(person, *person.answers, saying="no replica that can be read")
        person.admin_file.write_text("[client]\nuser = dba\npassword = wrong\n")
        assert_refused(person, *person.answers, saying="refuses the administrator's login")


SIGNALLED_SETUP = """
import signal, sys
from api.cli.main import main
from api.cli.setup.waits import Waits
Waits.for_relay_log = lambda *_: signal.raise_signal(int(sys.argv[1]))
sys.exit(main(sys.argv[2:]))
"""
"""It gets the signal while the IO thread is stopped. One from outside could come too late."""


@long
@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGINT])
def test_an_interrupted_run_restarts_the_thread_that_it_has_stopped(mariadbd, tmp_path, ending):
    with (
        person_with(mariadbd, tmp_path) as person,
        writing([person.topology.master], person.topology.accounts.application) as client,
    ):
        replica = person.topology.replicas[0]
        execute(replica, "STOP REPLICA", "CHANGE MASTER TO MASTER_CONNECT_RETRY = 60", "START REPLICA")
        await_replication(replica, client)
        command = [sys.executable, "-c", SIGNALLED_SETUP, str(int(ending)), *person.words(*person.answers)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
        assert done.returncode == 1 and "interrupted" in done.stderr
        assert done.stdout.splitlines()[-1].startswith(f"{replica.key}: stop receiving")
        await_replication(replica, client)


@long
def test_a_replica_that_its_master_no_longer_lists_is_started_again(mariadbd, tmp_path):
    with person_with(mariadbd, tmp_path, 2) as person:
        person.complete()
        master, stopped, _ = person.topology.servers
        execute(stopped, "STOP REPLICA IO_THREAD")
        wait_until(lambda: master.execute("FLUSH LOGS") or len(master.query("SHOW SLAVE HOSTS")) == 1, 20)
        assert person.finishes("--yes", "--administrators", "orchestray")
        assert stopped.query("SHOW SLAVE STATUS")[0]["Slave_IO_Running"] == "Yes"


@long
def test_a_replica_that_cannot_be_reached_is_not_left_out_silently(mariadbd, tmp_path):
    with person_with(mariadbd, tmp_path, 2) as person:
        master, hidden, _ = person.topology.servers
        hidden.options["report-port"] = port = str(free_port())
        hidden.restart()
        wait_until(lambda: port in str(master.query("SHOW SLAVE HOSTS")), 20)
        assert_refused(person, *person.answers, saying="cannot be read.*setup needs all servers")


@long
def test_a_declined_reader_gets_no_login_at_all(mariadbd, tmp_path):
    with person_with(mariadbd, tmp_path, 2) as person, socket.create_server(("127.0.0.9", 0)) as reported:
        reader, (host, port) = person.topology.replicas[0], reported.getsockname()
        reader.options |= {"report-host": host, "report-port": str(port)}
        reader.restart()
        wait_until(lambda: host in str(person.topology.master.query("SHOW SLAVE HOSTS")), 20)
        assert person.finishes(*person.answers, "--not-a-server", host), person.printed[-1]
        assert person.finishes("--administrators", "orchestray"), person.printed[-1]
        person.check()
        assert not select.select([reported], [], [], 0)[0], "that host was contacted"


@long
def test_a_replication_account_for_the_replicas_address_is_copied_for_the_masters(server_binary, tmp_path):
    with person_with(server_binary, tmp_path) as person:
        (master, replica), account = person.topology.servers, person.topology.accounts.replication
        bound = f"'{account.user}'@'192.0.2.12'"
        master.execute(
            f"RENAME USER '{account.user}'@'%' TO {bound}", f"ALTER USER {bound} WITH MAX_USER_CONNECTIONS 7"
        )
        assert "admits only 192.0.2.12" in person.run("--dry-run").stdout

        person.complete()

        with connect(replica, account) as session, session.cursor() as cursor:
            cursor.execute("SHOW GRANTS")
            assert "REPLICATION SLAVE" in str(cursor.fetchall())
        rows = replica.query(
            f"SELECT Host, max_user_connections FROM mysql.user WHERE User = '{account.user}'"
        )
        assert {tuple(row.values()) for row in rows} == {("192.0.2.12", 7), (master.host, 7)}
        assert "admits only" not in person.run("--dry-run").stdout
