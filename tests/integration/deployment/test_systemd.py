"""Boots real systemd in containers, and installs the units with the commands of the manual."""

from __future__ import annotations

import re

import pytest

from tests.integration.deployment.containers import (
    BASE_IMAGE,
    address_of,
    docker,
    docker_host,
    documented_blocks,
    remove_containers,
    servers_on,
    writable_replicas,
)
from tests.integration.deployment.machines import INSTALL, SOURCES, START, Machine, get
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]

_LEAVE_ONLY_A_WHEEL = f"""
    python3 -m venv builder && builder/bin/pip wheel --no-deps .
    rm -r builder {" ".join(SOURCES)}
"""
_TEMPLATE = "/opt/orchestray/bin/orchestray template"
_PAGE = "deploy/install.md"


@pytest.fixture(scope="module")
def host():
    with docker_host() as namespace:
        docker("run", "--detach", "--name=sources", "--workdir=/src", BASE_IMAGE, "sleep", "infinity")
        for source in SOURCES:
            docker("cp", ROOT / source, "sources:/src")
        docker("exec", "sources", "sh", "-ec", _LEAVE_ONLY_A_WHEEL, seconds=120)
        docker("exec", "sources", "sh", "-ec", INSTALL, seconds=120)
        docker("commit", "sources", "installed", seconds=120)
        yield namespace


@pytest.fixture(autouse=True)
def _no_containers_left(host):
    yield
    remove_containers()


def test_the_unit_survives_a_reload_a_killed_actor_a_crash_and_a_reboot_and_then_fails_over(host, mysqld):
    with servers_on(host, mysqld) as servers:
        machine, account = Machine(), servers.accounts.orchestray
        settings = {"DiscoverySeeds": [str(servers.master.key)], "MySQLTopologyUser": account.user}
        machine.configure(account.password, **settings)
        machine.sh(START)
        assert machine.succeeds(get("health/live"))
        main = machine.property("MainPID")

        machine.configure(account.password, InstancePollSeconds="5s")
        assert not machine.succeeds("systemctl reload orchestray")
        machine.until("journalctl -u orchestray | grep 'not reloaded.*InstancePollSeconds'")
        machine.sh("echo 'orchestray ALL=(ALL) NOPASSWD: /usr/bin/touch' >/etc/sudoers.d/orchestray")
        machine.configure(account.password, **settings, PostFailoverProcesses=["sudo touch /etc/failed-over"])
        machine.sh("systemctl reload orchestray")
        machine.until("journalctl -u orchestray | grep 'configuration reloaded'")

        leader = machine.sh("pgrep -f '^ray::Leader'").stdout.strip()
        machine.sh(f"kill -KILL {leader}")
        machine.until(f"pgrep -f '^ray::Leader' | grep -vx {leader} && {get('health/leader')}")
        assert (machine.property("MainPID"), machine.property("OOMPolicy")) == (main, "continue")

        machine.sh(f"kill -KILL {main}")
        machine.until(
            f"test $(systemctl show --value -p NRestarts orchestray) = 1 && {get('health/leader')}", 60
        )
        assert machine.succeeds("grep -l LeaderActor /var/lib/orchestray/*/logs/*/*")

        machine.reboot()
        machine.until("/opt/orchestray/bin/orchestray -c outlook | grep 'lost: no acknowledged'", 60)
        servers.master.kill()
        wait_until(lambda: writable_replicas(servers), 30, machine.journal)
        machine.until("test -e /etc/failed-over")
        machine.sh("systemctl stop orchestray")
        assert machine.property("Result") == "success"


def test_a_bad_configuration_fails_the_start_and_a_missing_leader_does_not():
    machine = Machine()
    machine.configure(InstancePollSeconds="5s")
    assert not machine.succeeds("systemctl start orchestray")
    machine.until("journalctl -u orchestray | grep InstancePollSeconds")
    machine.configure()
    machine.until("systemctl is-active orchestray")  # a file may only be late, so the start is repeated
    machine.sh("systemctl stop orchestray && rm -r /var/lib/orchestray")

    members = [f"127.0.0.1:{port}" for port in (10008, 10009, 10010)]
    machine.configure(
        RaftEnabled=True, RaftDataDir="/var/lib/orchestray/raft", RaftBind=members[0], RaftNodes=members
    )
    drop_ins = "/etc/systemd/system/orchestray.service.d"
    machine.sh(f"mkdir -p {drop_ins} && {_TEMPLATE} systemd-hardening >{drop_ins}/hardening.conf")
    machine.sh(f"systemctl daemon-reload && systemctl start orchestray && {get('health/live')}")
    assert not machine.succeeds(get("health/leader"))
    assert machine.property("NoNewPrivileges") == "yes"


def test_the_head_and_worker_units_report_failures_and_survive_a_killed_head():
    head, worker = Machine(), Machine()
    at_head, at_worker = address_of(head.name), address_of(worker.name)
    prepare, certify, on_head, on_worker = documented_blocks("deploy/ray.md", "With systemd")[:4]
    head.configure(InstancePollSeconds="5s")
    for machine, address in ((head, at_head), (worker, at_worker)):
        script = (
            prepare.replace("TOKEN", "f" * 64).replace("THIS_HOST", address).replace("HEAD_HOST", at_head)
        )
        machine.sh(script)
    head.sh(certify.replace("HEAD_HOST", at_head).replace("WORKER_HOSTS", at_worker))
    packed = head.sh("tar -C /etc/orchestray -cz ca.pem node.pem node.key | base64 -w0").stdout
    worker.sh(f"echo {packed} | base64 -d | tar -C /etc/orchestray -xz")
    assert not head.succeeds(on_head)
    head.sh("systemctl stop orchestray-head")
    head.configure(ListenAddress=":3000")
    head.sh(on_head)
    assert head.succeeds(get("health/live"))
    worker.sh(on_worker)
    worker.until(get("health/leader", at_worker), 60)

    head.sh("systemctl reload orchestray-head")
    head.configure(InstancePollSeconds="5s")
    assert not head.succeeds("systemctl reload orchestray-head")
    head.configure(ListenAddress=":3000")

    main = head.property("MainPID", "orchestray-head")
    head.sh("pkill -KILL gcs_server")
    wait_until(lambda: head.property("MainPID", "orchestray-head") not in (main, "0"), 60, head.journal)
    head.until(f"systemctl is-active orchestray-head && {get('health/leader')}", 60)
    worker.until(get("health/leader", at_worker), 60)
    for machine, unit in ((worker, "orchestray-worker"), (head, "orchestray-head")):
        machine.sh(f"systemctl stop {unit}")
        assert machine.property("Result", unit) == "success"


def test_a_folder_of_wheels_installs_the_tested_versions_without_an_index():
    collect, install = documented_blocks(_PAGE, "Without a network")
    script = f"""
        export PATH=/opt/orchestray/bin:$PATH
        {collect}
        rm -r /opt/orchestray /wheels /etc/pip.conf
        {install}
        cd / && orchestray --version >&2 && pip check >&2 && pip list --format=freeze
    """
    output = docker("run", "--network=none", "installed", "sh", "-ec", script, seconds=150).stdout
    installed = set(re.findall(r"(?m)^[\w.-]+==\S+$", output.lower().replace("_", "-")))
    pinned = {line.split()[0] for line in (ROOT / "constraints.txt").read_text().splitlines()}
    assert len(installed) > 20
    assert {name.partition("==")[0] for name in installed - pinned} <= {"orchestray", "pip", "setuptools"}
