"""A replication group or Galera cluster with an asynchronous replica."""

import shutil
import time
from contextlib import contextmanager
from types import SimpleNamespace

from services.mysql.dialect import modern_columns
from services.sandbox.flavours import MARIADB, MYSQL
from tests.support.backends.galera import Galera
from tests.support.backends.group_replication import GroupReplication
from tests.support.folders import short_directory
from tests.support.mysql.servers import StandaloneServer
from tests.support.nodes.node import Node, settings_of
from tests.support.waiting import wait_until


class LoggingGalera(Galera):
    def start(self):
        for server in self.servers:
            server.options["wsrep-node-incoming-address"] = str(server.key)
        super().start()

    def _options(self, number):
        logged = {"log-bin": "binlog", "log-slave-updates": "ON", "wsrep-gtid-mode": "ON"}
        return {**super()._options(number), **logged, "server-id": "7", "wsrep-gtid-domain-id": "9"}


def with_replica(group, server_binary, flavour, cleanups):
    cleanups.callback(group.destroy)
    replica = StandaloneServer(
        server_binary, group.folder / "replica", {"log-bin": "binlog", "log-slave-updates": "ON"}
    )
    cleanups.callback(replica.destroy)
    group.start()
    source = group.servers[0]
    replica.password = source.password
    replica.set_up()
    change = flavour.change_source.format(
        host=source.key.hostname, port=source.port, user=replica.user, password=replica.password
    )
    replica.execute(change, flavour.start_replica, "SET GLOBAL read_only = 1")
    source.execute("CREATE DATABASE arrives")
    wait_until(lambda: replica.query("SHOW DATABASES LIKE 'arrives'"), 20)
    accounts = SimpleNamespace(orchestray=source.account)
    return SimpleNamespace(servers=(*group.servers, replica), master=source, accounts=accounts), replica


class WatchedGroup:
    """A group with a replica, monitored by a real node under the cluster alias "shop"."""

    def __init__(self, kind, server_binary, cleanups, **settings):
        self.kind = kind
        if kind == "galera":
            self.group, flavour = LoggingGalera(server_binary), MARIADB
        else:
            self.group, flavour = (
                GroupReplication(server_binary, multi_primary=kind == "multi-primary"),
                MYSQL,
            )
        topology, self.replica = with_replica(self.group, server_binary, flavour, cleanups)
        folder = short_directory()
        cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
        settings = settings_of(
            topology.accounts.orchestray,
            self.replica,
            ProbeActorsMax=1,
            RecoverIntermediateMasterClusterFilters=["*"],
            RecoverNonWriteableMaster=True,
            RecoveryPeriodBlockSeconds=0,
            RecoveryPeriodBlockMinutes=0,
            **settings,
        )
        node = self.node = Node(folder, settings)
        cleanups.callback(node.destroy)
        node.start()
        node.wait_instances(topology.servers)
        self.until(lambda: len(node.api("clusters")) == 1)
        node.name_cluster(node.api("clusters")[0], "shop")
        self.until(self.master_port)

    def until(self, condition):
        return wait_until(lambda: condition() or time.sleep(0.2), 60, lambda: self.node.log_text)

    def source(self):
        (row,) = map(modern_columns, self.replica.query("SHOW REPLICA STATUS"))
        return next(server for server in self.group.servers if server.port == row["Source_Port"])

    def master_port(self):
        return (self.node.try_api("master/shop", 5) or {}).get("Key", {}).get("Port")

    def master(self):
        """Wait until the node reports a writable member as the master, and return that member."""
        takes_writes = self.group.is_member if self.kind == "galera" else self.group.is_primary

        def reported_masters():
            port = self.master_port()
            return [
                server
                for server in self.group.servers
                if server.port == port and server.is_running and takes_writes(server)
            ]

        return self.until(reported_masters)[0]

    def write_and_await(self, name):
        self.master().execute(f"CREATE DATABASE {name}", timeout_seconds=30)
        self.until(lambda: self.replica.query(f"SHOW DATABASES LIKE '{name}'"))

    @contextmanager
    def watching_only_the_replica(self):
        """Replace the node by one that treats the group as the external source of a standby."""
        self.node.stop()
        folder, patterns = short_directory(), [f":{server.port}$" for server in self.group.servers]
        account = self.group.servers[0].account
        node = Node(folder, settings_of(account, self.replica, ExternalSourceFilters=patterns))
        try:
            node.start()
            node.wait_instances([self.replica])
            yield node
        finally:
            node.destroy()
            shutil.rmtree(folder, ignore_errors=True)

    def lag_of(self, server):
        return self.node.instances()[str(server.key)]["ReplicationLagSeconds"]["Int64"]

    @contextmanager
    def falling_behind(self, server):
        """Hold the lock of a backup on a member, while another one commits."""
        name = f"locked_{time.time_ns()}"
        master = self.master()
        master.execute(f"CREATE DATABASE {name}", f"CREATE TABLE {name}.t (id INT PRIMARY KEY)")
        self.until(
            lambda: server.query(f"SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = '{name}'")
        )
        writer = next(other for other in (master, *self.group.servers) if other is not server)
        with server.root(60) as locking:
            locking.query(
                "FLUSH TABLES WITH READ LOCK" if self.kind == "galera" else f"LOCK TABLES {name}.t READ"
            )
            # Galera's applier takes the first one from the queue before it waits for the lock.
            writer.execute(*(f"INSERT INTO {name}.t VALUES ({number})" for number in range(3)))
            yield

    @contextmanager
    def outside_group(self, server):
        if self.kind == "galera":
            self.group.isolate(self.group.servers.index(server), True)
            yield
            self.group.isolate(self.group.servers.index(server), False)
        else:
            server.execute("STOP GROUP_REPLICATION", timeout_seconds=60)
            yield
            self.group.rejoin(server)
