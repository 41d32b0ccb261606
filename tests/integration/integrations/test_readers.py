"""Readers behind real HAProxy, Consul and etcd and the ProxySQL stand-in, in a self-healing cluster."""

import asyncio
import json
import threading
import time
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pymysql
import pytest

from services.host.ports import free_port
from services.integrations.publish.consul import Consul
from services.integrations.publish.etcd import Etcd
from tests.support.changes.dba_actions import run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.outside.documented_haproxy import HAProxy
from tests.support.outside.key_value_servers import consul, etcd
from tests.support.outside.proxysql import ADMIN, READERS, WRITERS, ProxySQLStandIn

pytestmark = pytest.mark.long


class ReaderRouting:
    def __init__(self, cluster, folder, cleanup):
        self.cluster, self.messages, agent = cluster, [], free_port()
        self._consul, self._etcd = (
            f"http://{cleanup.enter_context(store(folder))}" for store in (consul, etcd)
        )
        self.proxysql = cleanup.enter_context(ProxySQLStandIn(cluster.topology.accounts.application))
        self.proxysql.fill(*(server.key for server in cluster.servers))
        cluster.start_node(
            InstancePollSeconds=1,
            DetectClusterAliasQuery="SELECT 'orders'",
            HAProxyAgentAddress=f"127.0.0.1:{agent}",
            PublishReaders=True,
            ConsulAddress=self._consul.removeprefix("http://"),
            EtcdAddress=self._etcd,
            WebhookURL=self._receive_webhooks(cleanup),
            ProxySQLAdminAddress=self.proxysql.address,
            ProxySQLAdminUser=ADMIN.user,
            ProxySQLAdminPassword=ADMIN.password,
            ProxySQLHostgroups=[f"{WRITERS}/{READERS}"],
        )
        servers = {f"db{number}:3306": str(server.key) for number, server in enumerate(cluster.servers, 1)}
        self.haproxy = HAProxy(
            folder, "orders-readers", "bind :3309", {"port 3308": f"port {agent}", **servers}
        )
        cleanup.callback(self.haproxy.stop)

    def _receive_webhooks(self, cleanup):
        messages = self.messages

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self):
                message = json.loads(self.rfile.read(int(self.headers["content-length"])))
                if message["type"] == "readers.changed":
                    messages.append(message["data"]["readers"])
                self.send_response_only(204)
                self.end_headers()

        server = cleanup.enter_context(HTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cleanup.callback(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}/"

    def read(self, port=None):
        """Read through HAProxy or another port, and return the port of the server that replied."""
        account = self.cluster.topology.accounts.application
        login = {"user": account.user, "password": account.password, "ssl_disabled": True, "read_timeout": 20}
        with pymysql.connect(
            host="127.0.0.1", port=port or self.haproxy.port, autocommit=True, **login
        ) as link:
            cursor = link.cursor()
            cursor.execute("SELECT @@port, MAX(id) FROM app.written")
            return int(cursor.fetchone()[0])

    def await_readers(self, servers):
        async def published(store):
            try:
                return (await store.read("mysql/master/")).get("mysql/master/orders/readers")
            finally:
                await store.close()

        until, keys = self.cluster.until, sorted(server.key for server in servers)
        names = list(map(str, keys))
        until(lambda: self.messages[-1:] == [names])
        until(lambda: asyncio.run(published(Consul(self._consul, ""))) == ",".join(names))
        until(lambda: asyncio.run(published(Etcd([self._etcd]))) == ",".join(names))
        until(
            lambda: (
                sorted(key for key, status in self.proxysql.servers(READERS).items() if status == "ONLINE")
                == keys
            )
        )
        until(lambda: {self.read() for _ in range(6)} == {key.port for key in keys})

    def settled(self):
        master = self.cluster.wait_settled()
        replicas = [server for server in self.cluster.servers if server is not master]
        self.await_readers(replicas)
        return master, replicas

    @contextmanager
    def reading_without_errors(self):
        stop, errors = threading.Event(), []

        def read():
            while not stop.wait(0.05):
                try:
                    self.read()
                    self.read(self.proxysql.port)
                except pymysql.Error as error:
                    errors.append((time.strftime("%T"), error))

        thread = threading.Thread(target=read, daemon=True)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join(60)
        assert not errors, self.haproxy.log_text + self.cluster.diagnostics()


@pytest.fixture
def routing(server_binary, tmp_path):
    with self_healing_cluster(server_binary) as cluster, ExitStack() as cleanup:
        yield ReaderRouting(cluster, tmp_path, cleanup)


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("rounds", [2, 20])
def test_readers_get_no_error_in_takeovers_and_failovers(routing, rounds):
    cluster = routing.cluster
    cluster.supervise()
    old, (new, _) = routing.settled()
    with routing.reading_without_errors():
        for _ in range(rounds):
            run_command(cluster, "graceful-master-takeover-auto", "-i", old.key, "-d", new.key)
            routing.settled()[0].kill()
            old, (new, _) = routing.settled()
    assert [] not in routing.messages


def test_a_reader_is_drained_before_its_data_is_deleted(routing):
    cluster = routing.cluster
    cluster.supervise()
    _, (target, other) = routing.settled()
    cluster.write()
    with routing.reading_without_errors():
        run_command(cluster, "rebuild", "-i", target.key, "--confirm")
        cluster.until(lambda: [str(other.key)] in routing.messages)
        routing.settled()


def test_writers_wait_while_the_master_restarts_read_only(routing):
    cluster, (master, _) = routing.cluster, routing.settled()
    run_command(cluster, "disable-global-recoveries")
    master.kill()
    cluster.until(lambda: routing.proxysql.servers() == {master.key: "OFFLINE_SOFT"})
    master.start()
    cluster.node.wait_instances(cluster.servers)
    time.sleep(2)  # two reports to the Leader
    assert routing.proxysql.servers() == {master.key: "OFFLINE_SOFT"}
    run_command(cluster, "enable-global-recoveries")
    cluster.until(lambda: routing.proxysql.servers() == {master.key: "ONLINE"})
