"""Runs deploy/mariadb-rebuild over ssh, against Debian's own MariaDB package under systemd."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from contextlib import ExitStack
from functools import partial

import pytest

from services.sandbox.accounts import Account, Accounts, account_statements
from services.sandbox.flavours import MARIADB
from tests.integration.deployment.containers import address_of, docker_host, prepared, run
from tests.integration.deployment.packages import bare_machine
from tests.support.changes.healing import EXAMPLE
from tests.support.folders import short_directory
from tests.support.hosts.ssh_hosts import make_key
from tests.support.nodes.node import Node, orchestray, settings_of
from tests.support.waiting import MARGIN, wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]

_ACCOUNTS = Accounts(
    orchestray=Account("orchestray", "one"),
    replication=Account("repl", "two"),
    application=Account("app", "3"),
)
_INSTALL = """
    DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends /database/*.deb
    printf '%s\\n' '[mariadbd]' server_id={number} log_bin=binlog log_slave_updates skip_name_resolve \\
        >/etc/mysql/mariadb.conf.d/90-replication.cnf
    mkdir -p /root/.ssh && echo '{key}' >/root/.ssh/authorized_keys
"""
_SITE = 'remote() {{ ssh -F /dev/null -i {key} {options} "root@$1" "$2"; }}\n'
_SSH_OPTIONS = (
    "-o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=ERROR"
)
_DIRECTORY = "stat -c '%U:%G %a' /var/lib/mysql"


def sql(machine, statements):
    return machine.sh("mariadb -NB", input=statements).stdout.strip()


class Hosts:
    """A donor with a table, and a target with the same accounts."""

    def __init__(self, folder):
        self.folder, self.site, key = folder, folder / "site.sh", make_key(folder)
        self._working = _SITE.format(key=key, options=_SSH_OPTIONS)
        self.donor, self.target = (self._install(number, key.with_suffix(".pub")) for number in (1, 2))
        sql(self.donor, "CREATE DATABASE shop; CREATE TABLE shop.orders (id INT PRIMARY KEY) SELECT 7 AS id")

    @staticmethod
    def _install(number, public_key):
        machine = bare_machine(f"--volume={prepared('database')}:/database:ro")
        machine.sh(_INSTALL.format(number=number, key=public_key.read_text().strip()), seconds=180)
        machine.reboot()
        machine.until("systemctl is-active mariadb.socket && systemctl is-active mariadb")
        grants = (*MARIADB.grants, *MARIADB.healing_grants)
        table = MARIADB.account_table if number == 1 else ""
        sql(machine, ";".join(account_statements(_ACCOUNTS, grants, MARIADB.reads, table=table)))
        return machine

    def override(self, definitions=""):
        self.site.write_text(self._working + definitions)

    def before_each_move(self, commands):
        """Run commands on the target when its old files are deleted, and the new ones not yet in place."""
        self.target.sh("install /dev/stdin /usr/local/bin/mv", input=f'#!/bin/sh\n{commands}\n/bin/mv "$@"')

    @property
    def environment(self):
        hosts = {"ORC_DONOR_HOST": self.donor, "ORC_REBUILD_HOST": self.target}
        return os.environ | {name: address_of(machine.name) for name, machine in hosts.items()}

    def rebuild(self):
        return run(EXAMPLE, self.site, env=self.environment, seconds=120, check=False)

    def assert_rebuilds(self):
        assert not (done := self.rebuild()).returncode, done.stderr
        self.assert_copied()

    def assert_units_restored(self):
        self.target.until("systemctl is-active mariadb.socket && systemctl is-active mariadb")
        self.target.until("! systemctl show-environment | grep read-only")
        assert self.target.sh(_DIRECTORY).stdout == self.donor.sh(_DIRECTORY).stdout

    def assert_copied(self):
        self.assert_units_restored()
        assert sql(self.target, "SELECT id, @@read_only FROM shop.orders").split() == ["7", "1"]


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    with docker_host():
        yield Hosts(tmp_path_factory.mktemp("hosts"))


@pytest.fixture
def hosts(installed):
    installed.override()
    yield installed
    installed.target.sh("rm -f /usr/local/bin/mv /usr/local/bin/restorecon")


def test_a_node_adds_a_server_whose_socket_its_own_polls_would_activate(hosts):
    donor, target = (f"{address_of(machine.name)}:3306" for machine in (hosts.donor, hosts.target))
    assert run(EXAMPLE, hosts.site, "--check", donor, target).stdout.count(": ok") == 2
    sql(hosts.target, "SET sql_log_bin = 0; DROP DATABASE IF EXISTS shop; DROP DATABASE IF EXISTS sandbox")
    with ExitStack() as cleanups:
        folder = short_directory()
        cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
        settings = settings_of(
            _ACCOUNTS.orchestray,
            donor,
            ReplicationCredentialsQuery=MARIADB.account_query,
            RebuildProcesses=[f"{EXAMPLE} {hosts.site}"],
            MySQLHostnameResolveMethod="none",
        )
        node = Node(folder, settings)
        cleanups.callback(node.destroy)
        node.start()
        wait_until(lambda: node.try_api("clusters"), 30, lambda: node.log_text)
        command = "-c", "rebuild", "-i", target, "-a", donor, "-U", node.url
        preview = partial(orchestray, *command, "--dry-run")
        wait_until(lambda: not preview().returncode, 15, lambda: preview().stderr + node.log_text)
        assert not (started := orchestray(*command, "--confirm")).returncode, started.stderr
        node.wait_for_log(f"rebuild of {target} done", 120)
    hosts.assert_copied()
    sql(hosts.donor, "CREATE TABLE shop.later LIKE shop.orders; INSERT INTO shop.later VALUES (8)")
    hosts.target.until("mariadb -NBe 'SELECT id FROM shop.later' | grep -x 8")
    sql(hosts.target, "STOP SLAVE")


def test_nothing_can_start_the_server_while_its_files_are_replaced(hosts):
    hosts.before_each_move("systemctl start mariadb 2>/dev/null; systemctl is-active mariadb >/root/state")
    hosts.assert_rebuilds()
    assert hosts.target.sh("cat /root/state").stdout == "failed\n"


@pytest.mark.parametrize(
    ("fault", "error"),
    [
        ('stop_server() { on_target "systemctl restart mariadb"; }', "still runs"),
        ("datadir=/var/lib/apt", "does not run in /var/lib/apt"),
    ],
    ids=["not stopped", "wrong directory"],
)
def test_nothing_is_deleted_unless_the_server_is_proved_to_have_stopped(hosts, fault, error):
    sql(hosts.target, "SET sql_log_bin = 0; CREATE OR REPLACE DATABASE old; CREATE TABLE old.t SELECT 1")
    hosts.override(fault)
    assert (done := hosts.rebuild()).returncode and error in done.stderr, done.stderr
    hosts.assert_units_restored()
    assert sql(hosts.target, "SELECT * FROM old.t") == "1"


def test_a_copy_whose_table_does_not_open_is_a_failure_unless_the_donor_shares_that(hosts):
    sql(hosts.donor, "CREATE TABLE shop.broken (id INT)")
    hosts.before_each_move("rm /var/lib/mysql.rebuild/shop/broken.ibd")
    assert (done := hosts.rebuild()).returncode and "cannot be opened: shop.broken" in done.stderr, (
        done.stderr
    )
    hosts.assert_units_restored()

    hosts.target.sh("rm /usr/local/bin/mv")
    sql(hosts.donor, "DROP TABLE shop.broken")
    hosts.donor.sh("cp -p /var/lib/mysql/shop/orders.frm /var/lib/mysql/shop/orphan.frm")
    hosts.assert_rebuilds()


def test_the_labels_are_restored_before_the_server_starts(hosts):
    """A container cannot have SELinux of its own, so this only records the call."""
    record = '#!/bin/sh\necho "$*" $(systemctl is-active mariadb) $(ls $2/shop/orders.ibd) >/root/labelled'
    hosts.target.sh("install /dev/stdin /usr/local/bin/restorecon", input=record)
    hosts.assert_rebuilds()
    called = "-R /var/lib/mysql inactive /var/lib/mysql/shop/orders.ibd\n"
    assert hosts.target.sh("cat /root/labelled").stdout == called


def test_a_cancelled_script_finishes_moving_the_files_and_restores_the_units(hosts):
    hosts.before_each_move("touch /root/moving; until [ -e /root/go ]; do sleep 0.1; done")
    with subprocess.Popen([EXAMPLE, hosts.site], env=hosts.environment, start_new_session=True) as script:
        try:
            hosts.target.until("test -e /root/moving", 120)
            os.killpg(script.pid, signal.SIGTERM)
            hosts.target.until("pgrep -x flock")
        finally:
            os.killpg(script.pid, signal.SIGKILL)
            hosts.target.sh("touch /root/go")
            script.wait(10 * MARGIN)
    hosts.assert_copied()


def test_the_next_run_repairs_a_failure_in_the_middle_of_the_move(hosts):
    hosts.before_each_move("echo Input/output error >&2; exit 1")
    assert (done := hosts.rebuild()).returncode and "Input/output error" in done.stderr, done.stderr
    assert hosts.target.succeeds("systemctl is-active mariadb.socket")

    hosts.target.sh("rm /usr/local/bin/mv")
    hosts.assert_rebuilds()
