"""Installs, upgrades and removes the deb and the rpm under real systemd."""

from __future__ import annotations

import os
import shutil
import sys
import textwrap
from dataclasses import dataclass

import pytest

from services.version import RELEASE
from tests.integration.deployment.containers import (
    BASE_IMAGE,
    docker_host,
    documented_blocks,
    remove_containers,
    run,
    servers_on,
    writable_replicas,
)
from tests.integration.deployment.machines import FILE, INSTALL, SOURCES, START, Machine, get
from tests.integration.deployment.packages import bare_machine, build_package
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]

EARLIER = "0.0.1"
PYTHON = "/opt/orchestray/python/bin/python3"
STORE = "/var/lib/orchestray/orchestray.db"
_PAGE = "deploy/install.md"
_APT_INSTALL = documented_blocks(_PAGE, "Install the package")[1].strip()


@dataclass(frozen=True)
class Manager:
    """The commands of one package manager."""

    install_here: str
    remove: str
    verify: str

    def install(self, version=RELEASE):
        return f"cd /packages/{version} && {self.install_here}"


DEB = Manager(f"{_APT_INSTALL} --yes", "apt-get remove --yes orchestray", "dpkg --verify orchestray")
# On Debian, rpm's database does not list the C library and the other requirements.
RPM = Manager(
    "rpm --upgrade --nodeps orchestray-*.x86_64.rpm", "rpm -e orchestray", "rpm -V --nodeps orchestray"
)
both_formats = pytest.mark.parametrize("manager", [DEB, RPM], ids=["deb", "rpm"])


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    """Yield the option that mounts this release and an earlier one, which has one more module."""
    folder, earlier = tmp_path_factory.mktemp("packages"), tmp_path_factory.mktemp("earlier")
    folder.chmod(0o755)
    for name in (*SOURCES, "scripts", ".gitignore"):
        (shutil.copytree if (ROOT / name).is_dir() else shutil.copy)(ROOT / name, earlier / name)
    for file in (earlier / "pyproject.toml", earlier / "services/version.py"):
        file.write_text(file.read_text().replace(f' = "{RELEASE}"', f' = "{EARLIER}"'))
    (earlier / "services/obsolete.py").touch()
    for kind in ("deb", "rpm"):
        build_package(kind, folder / RELEASE)
        build_package(kind, folder / EARLIER, earlier)
    run(sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder / "wheel", cwd=ROOT)
    yield f"--volume={folder}:/packages:ro"
    shutil.rmtree(folder)


@pytest.fixture(scope="module")
def host(packages):
    with docker_host() as namespace:
        yield namespace


@pytest.fixture
def machine(host, packages):
    yield bare_machine(packages)
    remove_containers()


def output(machine, script):
    done = machine.sh(script, seconds=180)
    return (done.stdout + done.stderr).strip()


def failure(machine, script):
    done = machine.sh(script, seconds=180, check=False)
    assert done.returncode != 0, done.stdout
    return done.stdout + done.stderr


def start_node(machine, manager, version=RELEASE):
    output(machine, manager.install(version))
    machine.configure()
    machine.sh(START)


@both_formats
def test_a_new_installation_is_complete_starts_nothing_and_leaves_no_program_behind(machine, manager):
    assert not machine.succeeds("command -v python3")
    assert "orchestray setup HOST" in output(machine, manager.install())
    assert (machine.property("ActiveState"), machine.property("UnitFileState")) == ("inactive", "disabled")
    assert output(machine, "stat -c '%U:%G %a' /etc/orchestray /var/lib/orchestray").splitlines() == [
        "root:orchestray 750",
        "orchestray:orchestray 700",
    ]
    assert output(machine, "ls -A /etc/orchestray") == ""
    assert output(machine, "find /opt/orchestray ! -type l '(' ! -user root -o -perm /022 ')'") == ""
    machine.sh("orchestray template systemd | diff - /usr/lib/systemd/system/orchestray.service")
    machine.sh("/opt/orchestray/bin/ray --version && /opt/orchestray/bin/orchestrator --version")
    machine.sh("cd /opt/orchestray/python && ls licenses/python licenses/openssl lib/*/*/ray-*-info/licenses")

    # A user's own packages must not replace the tested ones, in the command or in its child processes.
    machine.sh("""
        folder=~/.local/lib/$(basename /opt/orchestray/python/lib/python3.*)/site-packages
        mkdir -p $folder && echo 'raise SystemExit(9)' >$folder/pymysql.py
    """)
    assert RELEASE in output(machine, "PYTHONHOME=/missing orchestray --version")
    imports = output(machine, f"{PYTHON} -v -c 'import pymysql, kazoo, ray, sqlite3, orchestray.api'")
    assert "code object from '/opt/orchestray" in imports
    assert "# created " not in imports  # root could write a missing or stale compiled file
    assert output(machine, manager.verify) == ""

    output(machine, manager.remove)
    assert not machine.succeeds("test -e /opt/orchestray || test -L /usr/bin/orchestray")
    assert machine.property("LoadState") == "not-found"


@both_formats
def test_tls_trusts_the_cas_of_the_host(machine, manager):
    output(machine, manager.install())
    machine.sh("""
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=company-ca -keyout key -out company.crt
        mkdir -p /etc/pki/ca-trust/extracted/pem
    """)
    listing = f"{PYTHON} -c 'import ssl; print(ssl.create_default_context().get_ca_certs())'"
    assert "company-ca" not in output(machine, listing)
    if manager is DEB:
        machine.sh("cp company.crt /usr/local/share/ca-certificates && update-ca-certificates")
    else:
        machine.sh("cp company.crt /etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem")
    assert "company-ca" in output(machine, listing)


@both_formats
def test_a_running_node_is_upgraded_fails_over_and_keeps_its_data_after_removal(
    host, machine, mysqld, manager
):
    with servers_on(host, mysqld) as servers:
        account, master = servers.accounts.orchestray, servers.master.key
        output(machine, manager.install(EARLIER))
        machine.configure(account.password, DiscoverySeeds=[str(master)], MySQLTopologyUser=account.user)
        machine.sh(START)
        machine.until("orchestray -c outlook | grep 'lost: no acknowledged'", 60)
        machine.sh(f"orchestray -c tag -i {master} --tag before=upgrade")
        configuration = output(machine, "cat /etc/orchestray/*")

        # The node must stop while the earlier files are in place, and start after the last one is gone.
        record = "/bin/sh -c 'find /opt/orchestray -name \"obsolete.*\" | wc -l >>/tmp/obsolete'"
        machine.sh("mkdir /etc/systemd/system/orchestray.service.d")
        drop_in = f"[Service]\nExecStopPost={record}\nExecStartPre={record}\n"
        machine.sh("cat >/etc/systemd/system/orchestray.service.d/record.conf", input=drop_in)
        machine.sh("systemctl daemon-reload")
        output(machine, manager.install())
        assert output(machine, "cat /tmp/obsolete").split() == ["2", "0"]
        assert (machine.property("ActiveState"), machine.property("UnitFileState")) == ("active", "enabled")
        machine.until(f"{get('api/health')} | grep -F '{RELEASE}+'")
        machine.until(f"orchestray -c tags -i {master} | grep before=upgrade")

        machine.until("orchestray -c outlook | grep 'lost: no acknowledged'", 60)
        servers.master.kill()
        wait_until(lambda: writable_replicas(servers), 30, machine.journal)

        machine.sh("orchestray template apply-missing-binlogs >/opt/orchestray/apply-missing-binlogs")
        output(machine, manager.remove)
        assert not machine.succeeds("pgrep -u orchestray")
        assert output(machine, "find /etc/systemd -name orchestray.service") == ""
        assert output(machine, "ls /opt/orchestray") == "apply-missing-binlogs"
        assert output(machine, "cat /etc/orchestray/*") == configuration

        output(machine, manager.install())
        assert machine.property("ActiveState") == "inactive"
        machine.sh(START)
        machine.until(f"orchestray -c tags -i {master} | grep before=upgrade")


@both_formats
def test_a_node_outside_the_units_blocks_upgrade_and_removal_and_a_stopped_one_stays_stopped(
    machine, manager
):
    output(machine, manager.install(EARLIER))
    machine.configure()
    machine.sh("systemctl enable orchestray")
    machine.sh(f"systemd-run --unit=by-hand --uid=orchestray -p Type=notify orchestray serve --config {FILE}")
    for command in (manager.install(), manager.remove):
        assert "a node runs outside the units" in failure(machine, command)
    assert EARLIER in output(machine, "orchestray --version")
    machine.sh(f"{get('health/live')} && systemctl stop by-hand")
    output(machine, manager.install())
    assert RELEASE in output(machine, "orchestray --version")
    assert (machine.property("ActiveState"), machine.property("UnitFileState")) == ("inactive", "enabled")


def test_a_failed_upgrade_restarts_the_earlier_version_and_a_failed_start_is_reported(machine):
    start_node(machine, DEB, EARLIER)
    machine.sh(f"head -c 50M /packages/{RELEASE}/*.deb >truncated.deb")
    assert "stopping orchestray.service" in failure(machine, "dpkg --install truncated.deb")
    machine.until(f"{get('api/health')} | grep -F '{EARLIER}+'")

    machine.configure(InstancePollSeconds="5s")
    assert "orchestray.service did not start" in output(machine, DEB.install())
    machine.configure()
    machine.until(f"{get('api/health')} | grep -F '{RELEASE}+'", 60)


def test_a_purge_stops_the_node_and_deletes_the_secrets_but_not_the_store(machine):
    start_node(machine, DEB)
    assert "the store in /var/lib/orchestray is kept" in output(machine, "apt-get purge --yes orchestray")
    assert not machine.succeeds("pgrep -u orchestray || test -e /etc/orchestray || test -e /opt/orchestray")
    assert output(machine, f"stat -c %U {STORE}") == "orchestray"


def test_an_upgrade_restarts_the_head_of_a_ray_cluster(machine):
    output(machine, DEB.install(EARLIER))
    machine.configure()
    prepare, certify, on_head = documented_blocks("deploy/ray.md", "With systemd")[:3]
    address = output(machine, "hostname -i").split()[0]
    machine.sh(prepare.replace("TOKEN", "f" * 64).replace("THIS_HOST", address).replace("HEAD_HOST", address))
    output(machine, certify.replace("HEAD_HOST WORKER_HOSTS", address))
    output(machine, on_head)
    output(machine, DEB.install())
    machine.until(f"{get('api/health')} | grep -F '{RELEASE}+'", 60)
    assert machine.property("ActiveState") == "inactive"
    output(machine, DEB.remove)
    assert not machine.succeeds("pgrep -u orchestray || systemctl is-enabled orchestray-head")


def test_an_installation_from_the_wheel_is_replaced_only_after_the_documented_steps(host, packages):
    try:
        machine = Machine(BASE_IMAGE, packages)
        output(machine, f"{DEB.install()} && {DEB.remove} && userdel orchestray && rmdir /var/lib/orchestray")
        output(machine, f"cd /packages/wheel\n{INSTALL}")
        machine.configure()
        machine.sh(START)
        main, store = machine.property("MainPID"), output(machine, f"stat -c %i {STORE}")

        output(machine, "apt-get purge --yes orchestray")
        machine.sh(f"test -e {FILE}")
        (steps,) = documented_blocks(_PAGE, "Replace an installation from the wheel")
        assert textwrap.indent(steps, "    ") in failure(machine, DEB.install())
        assert machine.property("MainPID") == main

        machine.sh(steps)
        output(machine, DEB.install())
        machine.sh(START)
        assert output(machine, "ls /opt/orchestray").split() == ["bin", "python"]
        assert output(machine, f"stat -c %i {STORE}") == store
    finally:
        remove_containers()


def test_the_build_names_a_missing_tool_and_an_unusable_output_folder(tmp_path):
    build = (sys.executable, ROOT / "scripts/package.py", "--format=deb")
    done = run(*build, check=False, env=os.environ | {"PATH": str(tmp_path)})
    assert (done.returncode, "dpkg-deb is missing: install" in done.stderr) == (1, True)
    (tmp_path / "file").touch()
    done = run(*build, "--output", tmp_path / "file", check=False)
    assert (done.returncode, "check the path" in done.stderr) == (1, True)
