"""Runs the recipe in deploy/keepalived, with each server and each node in a network namespace of its own."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from services.sandbox.processes import spawn
from services.sandbox.topology import TopologySpec
from tests.integration.deployment.containers import run, status_of, writable_replicas
from tests.support.folders import short_directory
from tests.support.hosts.namespaces import set_connected, switched_namespaces, why_no_namespaces
from tests.support.mysql.hosted_servers import HostedTopology
from tests.support.nodes.node import Node, settings_of
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]

ADDRESS = "10.213.77.100"
_RECIPE = ROOT / "deploy" / "keepalived"
_SEVERAL_CHECKS_SECONDS = 6


class Site:
    """Three servers with keepalived, and two nodes on one store. All nodes run on the fourth host."""

    def __init__(self, binary, cleanups):
        self.program = shutil.which("keepalived", path=f"{os.environ['PATH']}:/usr/sbin")
        if why := why_no_namespaces() or (self.program is None and "keepalived is missing"):
            pytest.skip(why)
        self._cleanups = cleanups
        self.hosts = cleanups.enter_context(switched_namespaces(4))
        cleanups.enter_context(self.hosts[3].inside())
        spec = TopologySpec(replicas=2, semi_sync="lossless")
        self.topology = HostedTopology(
            binary, spec, cleanups, master=self.hosts[0], replicas=self.hosts[1:3]
        ).start()
        self.host_of = dict(zip(self.topology.servers, self.hosts, strict=False))
        folder = short_directory()
        cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
        self.agents = [f"{self.hosts[3].address}:{port}" for port in (3307, 3308)]
        settings = settings_of(
            self.topology.accounts.orchestray, self.topology.master, DetectClusterAliasQuery="SELECT 'orders'"
        )
        self.nodes = [Node(folder, settings | {"HAProxyAgentAddress": agent}) for agent in self.agents]
        for node in self.nodes:
            cleanups.callback(node.destroy)
        self.logs = []

    def install_check(self, server):
        folder = Path(tempfile.mkdtemp(dir="/run"))  # keepalived refuses a script below a public folder
        self._cleanups.callback(shutil.rmtree, folder)
        shutil.copy(_RECIPE / "may-hold-address", folder)
        account = self.topology.accounts.orchestray
        login = f"host={server.host}\nport={server.port}\nuser={account.user}\npassword={account.password}"
        (folder / "client.cnf").write_text(f"[client]\n{login}\n")
        return folder

    def start_keepalived(self, server):
        folder = self.install_check(server)
        text = (_RECIPE / "keepalived.conf").read_text()
        for shown, real in {
            "orc-1:3307 orc-2:3307 orc-3:3307": " ".join(self.agents),
            "db1:3306": str(server.key),
            "/usr/libexec/keepalived": str(folder),
            "10.0.0.100": ADDRESS,
            "eth0": "wire",
        }.items():
            assert shown in text
            text = text.replace(shown, real)
        (folder / "conf").write_text(text)
        options = ("--dont-fork", "--log-console", "--no-syslog", "--vrrp", f"--use-file={folder}/conf")
        words = [
            *self.host_of[server].command_prefix,
            self.program,
            *options,
            f"--pid={folder}/p",
            f"--vrrp_pid={folder}/v",
        ]
        process = spawn(words, log=folder / "log", directory=folder, die_with_parent=True)
        self.logs.append(folder / "log")
        self._cleanups.callback(process.wait, 30)
        self._cleanups.callback(process.terminate)

    def holders(self):
        hosts = self.host_of.items()
        return {
            server
            for server, host in hosts
            if run("ip", "-n", host.name, "address", "show", "to", ADDRESS).stdout
        }

    def wait_holders(self, *servers):
        def describe():
            return "\n".join(
                [*(log.read_text() for log in self.logs), *(node.log_text for node in self.nodes)]
            )

        wait_until(lambda: self.holders() == set(servers), 30, describe)

    def assert_holders_stay(self, *servers):
        until = time.monotonic() + _SEVERAL_CHECKS_SECONDS
        while time.monotonic() < until:
            assert self.holders() == set(servers)
            time.sleep(0.05)


def test_the_address_follows_the_master_and_stays_while_no_leader_answers(server_binary):
    with ExitStack() as cleanups:
        site = Site(server_binary, cleanups)
        master, (first, second) = site.topology.master, site.nodes
        for server in site.topology.servers:
            site.start_keepalived(server)
        site.assert_holders_stay()  # the master is writable, but no leader has confirmed it
        first.start()
        site.wait_holders(master)

        second.start()
        first.stop()
        site.assert_holders_stay(master)
        wait_until(lambda: status_of(f"{second.url}/health/leader") == 200, 30)
        second.stop()
        site.assert_holders_stay(master)
        master.pause()  # for longer than the check's timeout
        site.assert_holders_stay(master)
        master.resume()
        site.assert_holders_stay(master)
        master.execute("SET GLOBAL read_only = ON")
        site.wait_holders()
        master.execute("SET GLOBAL read_only = OFF")
        site.assert_holders_stay()
        second.start().wait_settled(master, site.topology.replicas)
        site.wait_holders(master)

        set_connected(master.host, site.hosts, is_connected=False)
        (successor,) = wait_until(lambda: writable_replicas(site.topology), 60, lambda: second.log_text)
        site.wait_holders(master, successor)  # one on each side of the partition
        set_connected(master.host, site.hosts, is_connected=True)
        site.wait_holders(successor)
        site.assert_holders_stay(successor)
        second.stop()
        successor.kill()
        site.wait_holders()


def test_a_slow_check_does_not_reclaim_an_address_that_was_released_meanwhile(mariadbd):
    with ExitStack() as cleanups:
        site = Site(mariadbd, cleanups)
        master, host = site.topology.master, site.hosts[0]
        script = site.install_check(master) / "may-hold-address"
        words = [*host.command_prefix, "bash", "-x", script, str(master.key), "orders", ADDRESS, *site.agents]
        run("ip", "-n", host.name, "address", "add", f"{ADDRESS}/24", "dev", "wire")
        run(*words)
        master.pause()
        with subprocess.Popen(words, stderr=subprocess.PIPE, text=True) as check:
            assert any("SELECT" in line for line in check.stderr)
            run("ip", "-n", host.name, "address", "delete", f"{ADDRESS}/24", "dev", "wire")
            master.resume()
            assert check.wait(30) == 1
