"""An external source of a `SelfHealingCluster`'s master. orchestray has no account on it."""

import contextlib
import itertools
import threading

from services.mysql.dialect import modern_columns
from services.sandbox.server import MySQLServer
from tests.support.changes.dba_actions import execute
from tests.support.changes.healing import self_healing_cluster

PASSWORD = "external-secret"


class ExternalSource:
    def __init__(self, cluster, server, channel):
        self.cluster, self.server, self.channel = cluster, server, channel
        self._rows = itertools.count()
        pattern = f":{server.port}$"
        self.settings = {
            "ExternalSourceFilters": [pattern],
            "MySQLTopologyCredentialsByHost": {pattern: {"User": "feed", "Password": PASSWORD}},
            "InstancePollSeconds": 1,
        }

    def attach(self, master):
        options = (
            f"SOURCE_HOST = '{self.server.host}', SOURCE_PORT = {self.server.port}, SOURCE_USER = 'feed', "
            f"SOURCE_PASSWORD = '{PASSWORD}', SOURCE_CONNECT_RETRY = 7, SOURCE_HEARTBEAT_PERIOD = 3"
        )
        name = f"'{self.channel}'"
        if self.cluster.is_mariadb:
            master.execute(
                f"CHANGE MASTER {name} TO {options.replace('SOURCE', 'MASTER')}, MASTER_USE_GTID = slave_pos",
                f"SET default_master_connection = {name}",
                "SET GLOBAL replicate_wild_ignore_table = 'outside.skipped%'",
                f"START SLAVE {name}",
            )
            return
        execute(
            master,
            f"CHANGE REPLICATION SOURCE TO {options}, SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1 "
            f"FOR CHANNEL {name}",
            "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ('outside.skipped%') "
            f"FOR CHANNEL {name}",
            f"START REPLICA FOR CHANNEL {name}",
        )

    def status_on(self, server):
        rows = server.query("SHOW ALL SLAVES STATUS" if self.cluster.is_mariadb else "SHOW REPLICA STATUS")
        return next(
            (row for row in map(modern_columns, rows) if row["Source_Port"] == self.server.port), None
        )

    def write(self):
        """Insert a row. The table has no key, so applying it twice would change the checksum."""
        self.server.execute(f"INSERT INTO outside.fed VALUES ({next(self._rows)})")

    @contextlib.contextmanager
    def busy(self, pause=0.01):
        stop = threading.Event()

        def write():
            while not stop.wait(pause):
                self.write()

        thread = threading.Thread(target=write, daemon=True)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join(30)

    def await_equal_checksums(self):
        servers = (self.server, *self.cluster.running)
        self.cluster.until(
            lambda: (
                len({server.query("CHECKSUM TABLE outside.fed")[0]["Checksum"] for server in servers}) == 1
            )
        )


@contextlib.contextmanager
def with_external_source(server_binary, replicas=2, channel=""):
    with self_healing_cluster(server_binary, replicas) as cluster:
        server = MySQLServer(server_binary, cluster.topology.folder / "outside", die_with_parent=True)
        try:
            server.options |= {"gtid-domain-id": "5"} if cluster.is_mariadb else {}
            server.start()
            server.execute(
                "CREATE DATABASE outside",
                "CREATE TABLE outside.fed (id INT)",
                "CREATE TABLE outside.skipped (id INT)",
                "SET sql_log_bin = 0",
                f"CREATE USER feed IDENTIFIED BY '{PASSWORD}'",
                "GRANT REPLICATION SLAVE ON *.* TO feed",
            )
            source = ExternalSource(cluster, server, channel)
            source.attach(cluster.servers[0])
            source.write()
            source.await_equal_checksums()
            yield cluster, source
        finally:
            server.kill()
