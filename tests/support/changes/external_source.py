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

    def delay(self, master, seconds):
        name = f"'{self.channel}'"
        if self.cluster.is_mariadb:
            master.execute(
                f"STOP SLAVE {name}",
                f"CHANGE MASTER {name} TO MASTER_DELAY = {seconds}",
                f"START SLAVE {name}",
            )
        else:
            change = f"CHANGE REPLICATION SOURCE TO SOURCE_DELAY = {seconds} FOR CHANNEL {name}"
            execute(master, "STOP REPLICA SQL_THREAD", change, "START REPLICA SQL_THREAD")

    def filter_server_wide(self, master):
        """Take only the source's schema, by a filter that would also apply to a channel to the cluster."""
        if not self.cluster.is_mariadb:
            change = "CHANGE REPLICATION FILTER REPLICATE_WILD_DO_TABLE = ('outside.%')"
            execute(master, "STOP REPLICA", change, "START REPLICA")
            return
        name = f"'{self.channel}'"
        select, change = (
            f"SET default_master_connection = {name}",
            "SET GLOBAL replicate_wild_do_table = 'outside.%'",
        )
        master.execute(select, "STOP SLAVE", change, "START SLAVE")

    def await_received(self, master):
        log = self.server.query("SHOW BINARY LOGS")[-1]
        end = log["Log_name"], log["File_size"]
        self.cluster.until(
            lambda: (
                ((status := self.status_on(master))["Source_Log_File"], status["Read_Source_Log_Pos"]) >= end
            )
        )

    def enable_semi_sync(self):
        """Let the source accept acknowledgements, with a timeout so short that it needs none."""
        if not self.server.query("SHOW GLOBAL VARIABLES LIKE 'rpl_semi_sync_%_timeout'"):
            library = self.cluster.topology.flavour.to_dialect("semisync_source.so")
            name = self.cluster.topology.flavour.to_dialect("rpl_semi_sync_source")
            self.server.execute("SET sql_log_bin = 0", f"INSTALL PLUGIN {name} SONAME '{library}'")
        settings = "SET GLOBAL rpl_semi_sync_source_timeout = 1, GLOBAL rpl_semi_sync_source_enabled = 1"
        self.server.execute(self.cluster.topology.flavour.to_dialect(settings))

    @property
    def acknowledging_replicas(self):
        return int(
            self.server.status(self.cluster.topology.flavour.to_dialect("Rpl_semi_sync_source_clients"))
        )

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
