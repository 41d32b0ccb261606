"""HAProxy takes its writer down when it reaches neither a leader nor another server."""

import contextlib
import shutil
import signal
import socket
import subprocess
import time

import pymysql
import pytest

from tests.support.changes.healing import self_healing_cluster
from tests.support.folders import short_directory
from tests.support.nodes.node import orchestray
from tests.support.outside.filled_haproxy import LocalHAProxy, agent_settings
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

_RULE_SECONDS = 6
"""The time within which the rule takes a writer down."""


class Site:
    def __init__(self, cluster, cleanup):
        self.cluster, self._cleanup = cluster, cleanup
        self.folder = short_directory()
        cleanup.callback(shutil.rmtree, self.folder)
        cluster.start_node(OnLastReplicaLost="continue", **agent_settings())
        (self.replica,) = cluster.topology.replicas

    def proxy(self, *flags, first="", options=()):
        printed = orchestray("template", "haproxy", "--cluster", "shop", "-U", self.cluster.node.url, *flags)
        assert printed.returncode == 0, printed.stderr
        proxy = LocalHAProxy(self.folder, first + printed.stdout, options)
        self._cleanup.callback(proxy.stop)
        wait_until(lambda: self.reads(proxy), 10, lambda: proxy.log_text)
        return proxy

    def connect(self, proxy):
        account = self.cluster.topology.accounts.application
        link = pymysql.connect(
            user=account.user,
            password=account.password,
            ssl_disabled=True,
            read_timeout=3,
            defer_connect=True,
        )
        link.connect(socket.create_connection(("127.0.0.1", proxy.port), 3))
        return link

    def reads(self, proxy):
        with contextlib.suppress(pymysql.Error, OSError), self.connect(proxy) as link:
            return is_open(link)
        return False


def is_open(link):
    with contextlib.suppress(pymysql.Error, OSError):
        return bool(link.query("SELECT 1"))
    return False


def weight_of_successor(stats):
    with socket.socket(socket.AF_UNIX) as link:
        link.settimeout(5)
        link.connect(str(stats))
        link.sendall(b"get weight shop-successor/any\n")
        return int(link.recv(100).split()[0])


@pytest.fixture
def site(mariadbd):
    with self_healing_cluster(mariadbd, 1) as cluster, contextlib.ExitStack() as cleanup:
        yield Site(cluster, cleanup)


def test_the_writer_is_down_while_neither_a_leader_nor_the_replica_is_reachable(site):
    proxy, without_rule = site.proxy(), site.proxy("--no-cut-off-rule")
    with site.connect(proxy) as link, site.connect(without_rule) as kept:
        site.cluster.node.stop()
        time.sleep(_RULE_SECONDS)
        assert is_open(link), proxy.log_text
        site.replica.kill()
        wait_until(lambda: not is_open(link), _RULE_SECONDS, lambda: proxy.log_text)
        assert not site.reads(proxy) and is_open(kept)
    site.replica.start()
    wait_until(lambda: site.reads(proxy), 10, lambda: proxy.log_text)


@pytest.mark.long
@pytest.mark.skipif(shutil.which("socat") is None, reason="there is no socat")
def test_a_pair_without_its_replica_keeps_the_writer_through_a_restart_and_a_reload(site, monkeypatch):
    (state := site.folder / "state").mkdir()
    monkeypatch.setenv("HAPROXY_STATE_DIR", str(state))
    proxy = site.proxy(options=("-W",))
    site.replica.kill()
    wait_until(lambda: weight_of_successor(state / "socket") == 0, 10)
    with site.cluster.node_down():
        with site.connect(proxy) as link:
            time.sleep(_RULE_SECONDS)
            assert is_open(link), proxy.log_text
        reload = [ROOT / "deploy/haproxy/reload", "sh", "-c", f"kill -{signal.SIGUSR2.value} {proxy.pid}"]
        subprocess.run(reload, timeout=60, check=True)
        link = site.connect(proxy)
        time.sleep(_RULE_SECONDS)
    with link:
        assert is_open(link), proxy.log_text
    site.replica.start()
    wait_until(lambda: weight_of_successor(state / "socket") == 1, 20)


@pytest.mark.long
def test_a_proxy_at_its_connection_limit_keeps_the_writer(site):
    proxy = site.proxy(first="global\n    maxconn 30\n")
    with site.connect(proxy) as link, contextlib.ExitStack() as crowd:
        for _ in range(29):
            crowd.enter_context(socket.create_connection(("127.0.0.1", proxy.port), 3))
        time.sleep(_RULE_SECONDS)
        assert is_open(link), proxy.log_text
