"""``setup`` breaks no replica, and so blocks no commit."""

import pytest

from tests.integration.api.bare_clusters import await_replication, await_writes, bare_cluster
from tests.integration.setup.person import Person, assert_refused
from tests.support.mysql.writing_client import writing
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def forget_the_key(master, replica, _account):
    replica.execute(
        "STOP SLAVE IO_THREAD", "CHANGE MASTER TO GET_MASTER_PUBLIC_KEY = 0", "START SLAVE IO_THREAD"
    )


def change_the_password(master, _replica, account):
    master.execute(f"ALTER USER {account.user} IDENTIFIED BY 'another'")


def forget_the_login(_master, replica, account):
    start = f"START SLAVE USER = '{account.user}' PASSWORD = '{account.password}'"
    replica.execute("STOP SLAVE", "CHANGE MASTER TO MASTER_USER = '', MASTER_PASSWORD = ''", start)


def hold_back(_master, replica, _account):
    replica.execute("STOP SLAVE SQL_THREAD", "SET GLOBAL read_only = ON")


def delay(_master, replica, _account):
    replica.execute("STOP SLAVE", "CHANGE MASTER TO MASTER_DELAY = 3600", "START SLAVE")


def check_privileges(_master, replica, _account):
    replica.execute("STOP SLAVE", "CHANGE MASTER TO PRIVILEGE_CHECKS_USER = 'dba'@'%'", "START SLAVE")


def purge_unapplied_logs(master, replica, account):
    delay(master, replica, account)
    master.execute("CREATE DATABASE unapplied", "FLUSH LOGS")
    newest = master.query("SHOW MASTER STATUS")[0]["File"]
    wait_until(lambda: replica.query("SHOW SLAVE STATUS")[0]["Master_Log_File"] == newest)
    wait_until(
        lambda: master.execute(f"PURGE BINARY LOGS TO '{newest}'") or not master.query("SHOW BINARY LOGS")[1:]
    )


@pytest.mark.parametrize(
    ("version", "change", "saying"),
    [
        ("8.0", forget_the_key, "GET_SOURCE_PUBLIC_KEY"),
        ("8.0", change_the_password, "has a password that .* refuses"),
        ("8.0", forget_the_login, "would forget its replication login"),
        ("8.0", delay, "is delayed"),
        ("8.0", check_privileges, "PRIVILEGE_CHECKS_USER"),
        ("mariadb", hold_back, "does not apply transactions"),
        ("mariadb", purge_unapplied_logs, "has purged"),
    ],
)
def test_it_refuses_beforehand_what_would_stop_a_replica(version, change, saying, tmp_path):
    with bare_cluster(version, 1) as topology:
        person, (master, replica) = Person(topology, tmp_path), topology.servers
        change(master, replica, topology.accounts.replication)
        wait_until(lambda: replica.query("SHOW SLAVE STATUS")[0]["Slave_IO_Running"] == "Yes")
        assert_refused(person, *person.answers, saying=saying)


def test_it_fails_before_any_grant_if_a_filter_keeps_the_account_from_a_replica(tmp_path):
    with bare_cluster("mariadb", 1) as topology:
        person, replica = Person(topology, tmp_path), topology.replicas[0]
        replica.execute("STOP SLAVE", "SET GLOBAL replicate_wild_ignore_table = 'mysql.%'", "START SLAVE")
        done = person.run(*person.answers)
        assert done.returncode == 1 and f"has not reached {replica.key}" in done.stderr, done.stderr
        assert "PROCESS" not in str(topology.master.query("SHOW GRANTS FOR node"))


def test_a_master_may_restart_before_its_option_file_is_installed(tmp_path):
    with bare_cluster("8.0", 1) as topology:
        person, (master, replica) = Person(topology, tmp_path), topology.servers
        assert person.run(*person.answers).returncode == 3
        master.restart()
        with writing([master], topology.accounts.application) as client:
            await_writes(client)
            await_replication(replica, client)


def test_a_password_file_corrects_the_stored_replication_password(tmp_path):
    with (
        bare_cluster("mariadb", 1) as topology,
        writing([topology.master], topology.accounts.application) as client,
    ):
        person = Person(topology, tmp_path, client)
        person.complete()
        secrets, password = person.config.with_name("secrets.env"), topology.accounts.replication.password
        secrets.write_text(secrets.read_text().replace(password, "mistyped"))
        assert person.finishes(*person.answers)
        assert person.replication_password() == password and "mistyped" not in secrets.read_text()
