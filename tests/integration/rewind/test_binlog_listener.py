"""A real change data reader behind HAProxy's binary log listener gets every row, and no other.

ORCHESTRAY_TEST_READER_ROUNDS sets the number of failovers.
"""

import os
import re
import socket
from contextlib import ExitStack, contextmanager
from functools import partial

import pymysql
import pytest

from services.host.ports import free_port
from tests.integration.rewind.crashes import (
    REWINDING,
    await_rejoin,
    await_successor,
    frozen,
    rewindable_cluster,
)
from tests.integration.routine.routine_jobs import restart_all
from tests.support.changes.dba_actions import commit, rows_of, run_command, take_over
from tests.support.outside.change_reader import CREATE_ACCOUNT, change_reader, position_of
from tests.support.outside.documented_haproxy import HAProxy
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

ROUNDS = int(os.environ.get("ORCHESTRAY_TEST_READER_ROUNDS", "4"))


class Listener:
    def __init__(self, cluster, folder, cleanup):
        self.cluster, agent, master = cluster, free_port(), cluster.servers[0]
        master.execute(*CREATE_ACCOUNT)
        names = [*(str(server.key) for server in cluster.servers), f"127.0.0.1:{free_port()}"]
        replaced = {"port 3308": f"port {agent}", " orders\\n": " shop\\n"}
        replaced |= {f"db{number}:3306": name for number, name in enumerate(names[:3], 1)}
        self._new_proxy, self._agent = (
            partial(HAProxy, folder, "orders-binlog", "bind :3310", replaced),
            agent,
        )
        self.proxy = self._new_proxy()
        cleanup.callback(self.proxy.stop)
        assert self.target() is None  # before the agent's first reply
        cluster.start_node(
            **REWINDING,
            ClusterNameToAlias={".": "shop"},
            HAProxyAgentAddress=f"127.0.0.1:{agent}",
            ReasonableReplicationLagSeconds=2,
        ).wait_settled()
        self.start = position_of(master)
        self.reader = cleanup.enter_context(change_reader(folder, self.proxy.port, self.start))
        self.assert_exact()

    @contextmanager
    def another_proxy(self):
        first, self.proxy = self.proxy, self._new_proxy()
        try:
            yield
        finally:
            self.proxy.stop()
            self.proxy = first

    def ask_agent(self, server):
        with socket.create_connection(("127.0.0.1", self._agent), 5) as link:
            link.sendall(f"binlog {server.key} shop\n".encode())
            return link.recv(200).decode().strip()

    def connect(self):
        login = {"user": "cdc", "password": "cdc", "ssl_disabled": True, "read_timeout": 5}
        return pymysql.connect(host="127.0.0.1", port=self.proxy.port, **login)

    def target(self):
        try:
            with self.connect() as link, link.cursor() as cursor:
                cursor.execute("SELECT @@port")
                (port,) = cursor.fetchone()
        except pymysql.OperationalError:
            return None
        return next(server for server in self.cluster.servers if server.port == port)

    def replicas(self):
        """Return the replica that is being read, and the other one."""
        current = self.cluster.until(self.target)
        (other,) = set(self.cluster.servers) - {current, self.cluster.master()}
        return current, other

    def assert_exact(self):
        master = self.cluster.master()
        earlier, last = rows_of(master), commit(master, 1)
        wait_until(
            lambda: last <= self.reader.rows, 40, lambda: f"{self.reader.errors[-3:]} {self.proxy.log_text}"
        )
        assert earlier <= self.reader.rows <= rows_of(master)


@contextmanager
def listening(mysqld, folder, replicas=2):
    with rewindable_cluster(mysqld, replicas) as cluster, ExitStack() as cleanup:
        yield cluster, Listener(cluster, folder, cleanup)


@pytest.mark.timeout(2400)
def test_it_is_exact_through_failovers_rewinds_rebuilds_and_switches_back(server_binary, tmp_path):
    with listening(server_binary, tmp_path) as (cluster, listener):
        first = cluster.servers[0]
        cluster.supervise()
        cluster.write()
        for number in range(ROUNDS):
            cluster.reload(RejoinByRewind=number % 4 < 2)
            cluster.wait_for_write()
            with frozen(first) if number % 2 else cluster.kept_down(first):
                if not number % 2:
                    cluster.crash_with_unreplicated_commit(first)
                successor = await_successor(cluster, first)
            await_rejoin(cluster, first, successor)
            take_over(cluster, successor, first)
            cluster.wait_settled()
            if number == ROUNDS // 2:
                restart_all(cluster, "--switch-back")
                cluster.wait_settled()
            listener.assert_exact()
        cluster.assert_no_data_loss()
        log = cluster.node.log_text
        counts = [len(re.findall(rf"{name} of \S+ done in", log)) for name in ("rewind", "rebuild")]
        print(f"rewinds and rebuilds: {counts}; rows: {len(listener.reader.rows)}")
        assert all(counts) and "ExposedReaders" not in log


@pytest.mark.essential_cases("mariadb")
def test_in_a_pair_it_waits_for_the_old_master(server_binary, tmp_path):
    with listening(server_binary, tmp_path, 1) as (cluster, listener), listener.connect() as link:
        old, new = cluster.servers
        cluster.crash_with_unreplicated_commit(old)
        cluster.until(lambda: listener.target() is None)
        with pytest.raises(pymysql.OperationalError):
            link.query("DO 1")
        old.start()
        await_rejoin(cluster, old, new)
        listener.assert_exact()
        take_over(cluster, new, old)
        cluster.until(lambda: listener.target() is new)
        listener.assert_exact()


def test_neither_lag_nor_an_outage_of_the_node_moves_it(server_binary, tmp_path):
    with listening(server_binary, tmp_path) as (cluster, listener), listener.connect() as link:
        current, other = listener.replicas()
        with current.root(60) as lock:
            lock.query("LOCK TABLES app.written READ")
            commit(cluster.master())
            cluster.until(
                lambda: cluster.node.instances()[str(current.key)]["SecondsBehindMaster"]["Int64"] > 9
            )
        with cluster.node_down():
            listener.assert_exact()
        cluster.wait_settled()
        listener.assert_exact()
        link.query("DO 1")
        assert listener.target() is current
        with cluster.node_down():
            current.kill()  # HAProxy's own check notices that
            cluster.until(lambda: listener.target() is other)
            current.start()
        listener.assert_exact()


def test_it_skips_nothing_on_a_replica_that_is_behind_or_has_lost_its_logs(server_binary, tmp_path):
    with listening(server_binary, tmp_path) as (cluster, listener):
        current, other = listener.replicas()
        with other.root(60) as lock:
            lock.query("LOCK TABLES app.written READ")
            listener.assert_exact()
            run_command(cluster, "begin-downtime", "-i", current.key, "-r", "work")
            cluster.until(lambda: listener.target() is other)
            commit(cluster.master())
        listener.assert_exact()
        cluster.supervise(other)
        run_command(cluster, "rebuild", "-i", other.key, "--confirm", "--wait")
        listener.assert_exact()
        with change_reader(tmp_path, listener.proxy.port, listener.start, 7002) as late:
            cluster.until(lambda: "1236" in str(late.errors))
            assert not late.rows
            run_command(cluster, "end-downtime", "-i", current.key)
            run_command(cluster, "begin-downtime", "-i", other.key, "-r", "it lacks old logs")
            cluster.until(lambda: late.rows == rows_of(cluster.master()))


def test_it_leaves_a_replica_that_may_reorder_or_skip_commits(server_binary, tmp_path):
    with listening(server_binary, tmp_path) as (cluster, listener):
        current, other = listener.replicas()
        setting, why = "replica_preserve_commit_order = OFF", "commit order"
        if cluster.is_mariadb:
            setting, why = "replicate_events_marked_for_skip = FILTER_ON_MASTER", "filtered"
        current.execute("STOP REPLICA", f"SET GLOBAL {setting}", "START REPLICA")
        run_command(cluster, "discover", "-i", current.key)
        cluster.until(lambda: listener.target() is other)
        assert why in listener.proxy.log_text


def test_a_new_proxy_prefers_the_longer_logs_and_no_reader_is_moved(server_binary, tmp_path):
    with listening(server_binary, tmp_path) as (cluster, listener), listener.connect() as link:
        current, other = listener.replicas()
        for server, longer in ((current, other), (other, current)):
            commit(cluster.master())
            cluster.synchronise()
            server.execute("FLUSH LOCAL BINARY LOGS")
            newest = server.query("SHOW BINARY LOGS")[-1]["Log_name"]

            def is_purged(server=server, newest=newest):
                server.execute(f"PURGE BINARY LOGS TO '{newest}'")
                return len(server.query("SHOW BINARY LOGS")) == 1

            cluster.until(is_purged)
            cluster.until(lambda server=server: listener.ask_agent(server) == "drain up", 90)
            with listener.another_proxy():
                assert cluster.until(listener.target) is longer
            link.ping(reconnect=False)
            assert listener.target() is current
