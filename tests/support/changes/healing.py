"""A self-healing cluster with a real node, for tests and for `scripts/bench endurance`."""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
import socket
import sqlite3
import threading
import time
from pathlib import Path

import pymysql

from services.mysql.dialect import modern_columns
from services.sandbox.supervisor import STOPPED_FILE, Supervisor
from services.sandbox.topology import TopologySpec
from tests.support.folders import short_directory
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import Node, key_of, orchestray, settings_of
from tests.support.waiting import MARGIN, wait_until

EXAMPLE = Path(__file__).parents[3] / "deploy" / "mariadb-rebuild"
ZONE_QUERY = "SELECT zone FROM app.zones WHERE port = @@port"
_SITE = """
folder() {{ dirname "$(grep -lx "port = .$2." $(grep -lx "bind-address = .$1." {servers}/my.cnf))"; }}
donor=$(folder $ORC_DONOR_HOST $ORC_DONOR_PORT) target=$(folder $ORC_REBUILD_HOST $ORC_REBUILD_PORT)
datadir=$target/data owner={owner}
backup="mariadb-backup --defaults-file=$donor/my.cnf --user=root --socket=$donor/mysql.sock --protocol=socket"
donor_client="mariadb --no-defaults --user=root --socket=$donor/mysql.sock"
target_client="mariadb --no-defaults --user=root --socket=$target/mysql.sock"
remote() {{ sh -c "$2"; }}
stop_server() {{
    touch $target/{stopped}; $target_client -e SHUTDOWN
    timeout 30 sh -c "while [ -e $target/mysqld.pid ]; do sleep 0.05; done"
}}
start_server() {{
    rm $target/{stopped}
    timeout 30 sh -c "until $target_client -e 'DO 1' 2>/dev/null; do sleep 0.05; done"
}}
"""


def copy_hook(folder, servers="*"):
    """Return RebuildProcesses that run the shipped example, with local commands for ssh and systemd."""
    site = folder / "site.sh"
    site.write_text(_SITE.format(servers=folder / servers, owner=os.getuid(), stopped=STOPPED_FILE))
    return [f"{EXAMPLE} {site}"]


class Writers:
    """``count`` clients that write to any writable server, or without ``count`` one client for each server.

    `acknowledged` lists the row, port and time of each acknowledged write.
    """

    def __init__(self, servers, account, count, *, pause, timeout):
        self.acknowledged = []
        self._rows, self._stop = itertools.count(), threading.Event()
        self._threads = [
            threading.Thread(target=self._run, args=(targets, account, pause, timeout), daemon=True)
            for targets in ([servers] * count if count else [[server] for server in servers])
        ]
        for thread in self._threads:
            thread.start()

    def _run(self, servers, account, pause, timeout):
        for server in itertools.cycle(servers):
            with (
                contextlib.suppress(pymysql.Error, OSError),
                socket.socket(socket.AF_UNIX) as stream,  # PyMySQL leaks its own socket on a refusal
                pymysql.connect(
                    unix_socket=str(server.socket_path),
                    defer_connect=True,
                    user=account.user,
                    password=account.password,
                    autocommit=True,
                    ssl_disabled=True,
                    read_timeout=timeout,
                ) as link,
            ):
                stream.connect(str(server.socket_path))
                link._secure = True  # as PyMySQL does for its own Unix sockets
                link.connect(stream)
                while not self._stop.wait(pause):
                    row = next(self._rows)
                    link.cursor().execute("INSERT INTO app.written VALUES (%s, @@port)", (row,))
                    self.acknowledged.append((row, server.port, time.monotonic()))
            if self._stop.wait(0.04):
                return

    @property
    def is_stopped(self):
        return self._stop.is_set()

    def stop(self):
        self._stop.set()
        for thread in self._threads:
            thread.join(30)

    def wait_for_write(self, seconds=20, describe="", margin=MARGIN):
        """Wait until a write that begins after this call is acknowledged, and return the seconds waited."""
        began, first = time.monotonic(), next(self._rows)
        wait_until(
            lambda: any(row > first for row, _, _ in self.acknowledged[-20:]),
            seconds,
            describe,
            margin=margin,
        )
        return time.monotonic() - began

    def are_blocked_for(self, seconds):
        first = next(self._rows)
        time.sleep(seconds)
        return all(row < first for row, _, _ in self.acknowledged)


class SelfHealingCluster:
    def __init__(self, topology, cleanups):
        self.topology, self.servers, self._cleanups = topology, list(topology.servers), cleanups
        self.is_mariadb = topology.flavour.name == "mariadb"
        self.source, self.replica = map(topology.flavour.to_dialect, ("source", "replica"))
        self.node = self.writers = None
        topology.master.execute("CREATE TABLE app.written (id BIGINT PRIMARY KEY, port INT)")

    def assign_zones(self, zones):
        """Put each server in the zone given by one letter of ``zones``. Return the matching node settings."""
        rows = ", ".join(
            f"({server.port}, '{zone}')" for server, zone in zip(self.servers, zones, strict=True)
        )
        self.topology.master.execute(
            "CREATE TABLE app.zones (port INT PRIMARY KEY, zone TEXT)",
            f"INSERT INTO app.zones VALUES {rows}",
            "GRANT SELECT ON app.zones TO orchestray",
        )
        self.synchronise()
        return {"DetectDataCenterQuery": ZONE_QUERY}

    def settings(self, **more):
        topology = self.topology
        own = {
            "DurabilityPolicy": "lossless",
            "RejoinPolicy": "rebuild",
            "InstancePollSeconds": 5,
            "RecoveryPeriodBlockSeconds": 0,
            "RecoveryPeriodBlockMinutes": 0,
            "ReplicationCredentialsQuery": topology.account_query,
            "RebuildProcesses": copy_hook(topology.folder) if self.is_mariadb else [],
        }
        return settings_of(topology.accounts.orchestray, topology.master, **(own | more))

    def start_node(self, *, folder=None, environment=None, waits=True, **settings):
        """Start a node. Given the folder of an earlier node, it reuses that node's store."""
        is_new, folder = folder is None, folder or short_directory()
        self._cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
        self.node = Node(folder, self.settings(**settings), environment=environment)
        self._cleanups.callback(self.node.destroy)
        self.node.start()
        if is_new and waits:
            self.node.wait_instances(self.topology.servers)
        return self

    def reload(self, **settings):
        self.node.configure(**settings)
        self.node.api("reload-configuration")

    def await_record(self, *members):
        """Wait until the node has stored a cluster record with these members, which takes a second or two."""

        def is_stored():
            with contextlib.closing(
                sqlite3.connect(f"file:{self.node.database}?mode=ro", uri=True)
            ) as database:
                records = database.execute(
                    """SELECT value FROM settings WHERE value LIKE '%"writes":"writable"%'"""
                ).fetchall()
            return any(all(f'"port":{member.port}}}' in text for member in members) for (text,) in records)

        self.until(is_stored)

    @contextlib.contextmanager
    def journal_fails_at(self, kind, phase):
        """Make the store reject that journal entry, which interrupts a failover."""
        with contextlib.closing(sqlite3.connect(self.node.database, isolation_level=None)) as store:
            store.execute(
                "CREATE TRIGGER failing BEFORE INSERT ON recovery_journal "
                f"WHEN NEW.kind = '{kind}' AND NEW.phase = '{phase}' BEGIN SELECT RAISE(ABORT, 'full'); END"
            )
            yield
            store.execute("DROP TRIGGER failing")

    @contextlib.contextmanager
    def node_down(self):
        self.node.stop()
        yield
        self.node.start()

    def supervise(self, *servers, delay=1.0):
        supervisor = Supervisor(servers or self.servers, delay_seconds=delay)
        self._cleanups.callback(supervisor.stop)
        return supervisor

    @staticmethod
    @contextlib.contextmanager
    def kept_down(server):
        """Keep the supervisor from restarting the server, as it may before a busy node has failed over."""
        marker = server.folder / STOPPED_FILE
        marker.touch()
        try:
            yield
        finally:
            marker.unlink()

    def write(self, count=3, pause=0.03, timeout=8):
        self.writers = Writers(
            self.servers, self.topology.accounts.application, count, pause=pause, timeout=timeout
        )
        self._cleanups.callback(self.writers.stop)
        self.wait_for_write()

    def write_everywhere(self):
        """Try every server all the time, so that a second writer is noticed."""
        self.writers = Writers(self.servers, self.topology.accounts.application, None, pause=0.15, timeout=8)
        self._cleanups.callback(self.writers.stop)

    def wait_for_write(self, seconds=20, margin=MARGIN):
        return self.writers.wait_for_write(seconds, self.diagnostics, margin)

    def diagnostics(self):
        return self.node.log_text[-9000:] if self.node else ""

    def until(self, condition, seconds=30):
        def check():
            with contextlib.suppress(pymysql.Error, OSError):
                if value := condition():
                    return value
            time.sleep(0.15)  # each check costs the servers and the node several requests
            return None

        return wait_until(check, seconds, self.diagnostics)

    def client(self, command, *arguments):
        return orchestray("-c", command, *map(str, arguments), "-U", self.node.url)

    @property
    def running(self):
        return [server for server in self.servers if server.is_running]

    def master(self, among=None):
        (found,) = self.until(
            lambda: [server for server in among or self.running if server.variable("read_only") == "0"]
        )
        return found

    def semi_sync_replicas(self, among=None):
        return {
            replica
            for replica in among or self.running
            if self.source_of(replica) in {server.port for server in self.servers}
            and replica.status(replica.flavour.to_dialect("Rpl_semi_sync_replica_status")) == "ON"
        }

    def is_semi_sync_source(self, server):
        return server.variable(server.flavour.to_dialect("rpl_semi_sync_source_enabled")) == "1"

    @staticmethod
    def source_of(server):
        """Return the port of the server's source if both replication threads run, otherwise None."""
        rows = map(modern_columns, server.query(server.flavour.to_dialect("SHOW REPLICA STATUS")))
        return next(
            (
                row["Source_Port"]
                for row in rows
                if row["Replica_IO_Running"] == row["Replica_SQL_Running"] == "Yes"
            ),
            None,
        )

    def findings(self, server):
        found = self.node.api("replication-analysis") or []
        return str(
            [finding for finding in found if key_of(finding["AnalyzedInstanceKey"]) == str(server.key)]
        )

    def rehearsal(self, master):
        return self.node.try_api(f"v2/clusters/{master.key}/rehearsal", 5) or {}

    def record(self, server):
        return self.node.try_api(f"v2/clusters/{server.key}/record", 5) or {}

    def survival(self, master):
        return {
            scenario["Lost"]: scenario["Outcome"] for scenario in self.rehearsal(master).get("Survival", [])
        }

    def operations(self, name=None):
        return [operation for operation in self.node.api("operations") if name in (None, operation["Name"])]

    def wait_settled(self, semi_sync_replicas=None, seconds=100):
        """Wait until exactly these replicas (default: all) acknowledge and the node has recorded that.

        Return the master. The default timeout leaves time for a rebuild on a busy machine.
        """
        master = self.master()
        wanted = set(self.servers) - {master} if semi_sync_replicas is None else set(semi_sync_replicas)

        def is_settled():
            durability = self.rehearsal(master).get("Durability", {})
            recorded = {server["Port"] for server in durability.get("Replicas", [])} & {
                server.port for server in self.running
            }
            return (
                durability.get("Protection") == "protected"
                and recorded == {replica.port for replica in wanted}
                and self.rehearsal(master)["Loss"]["IsLossless"]
                and self.semi_sync_replicas() == wanted
                and self.is_semi_sync_source(master)  # the API can show a suspension 0.25 s late
                and all(self.source_of(replica) == master.port for replica in wanted)
                and all(operation["State"] != "running" for operation in self.operations())
            )

        self.until(is_settled, seconds)
        return master

    def crash_with_unreplicated_commit(self, master):
        """Kill the master while a commit that no replica has received waits for its acknowledgement."""
        replicas = [replica for replica in self.running if replica is not master]
        logs = Path(master.variable("log_bin_basename")).parent

        def on_replicas(statement):
            return [replica.query(replica.flavour.to_dialect(statement)) for replica in replicas]

        def is_behind(channel):
            written = (logs / channel["Source_Log_File"]).stat().st_size
            return channel["Replica_IO_Running"] == "No" and channel["Read_Source_Log_Pos"] < written

        def pause_with_unreplicated_commit():
            on_replicas("STOP REPLICA IO_THREAD")
            with contextlib.suppress(pymysql.OperationalError):
                master.execute(f"INSERT INTO app.written VALUES (-{time.time_ns()}, 0)", timeout_seconds=0.3)
            master.pause()
            if all(is_behind(modern_columns(rows[0])) for rows in on_replicas("SHOW REPLICA STATUS")):
                return True
            # The timeout does not prove that the commit reached the binary log: it may have been queued.
            master.resume()
            on_replicas("START REPLICA IO_THREAD")
            return False

        self.until(pause_with_unreplicated_commit)
        master.kill()
        on_replicas("START REPLICA IO_THREAD")

    def synchronise(self):
        variable = "gtid_binlog_pos" if self.is_mariadb else "gtid_executed"
        self.until(lambda: len({server.variable(variable) for server in self.running}) == 1)

    def assert_no_data_loss(self):
        """Stop the writers. Assert that no acknowledged write is lost and all running servers are equal."""
        self.writers.stop()
        self.synchronise()
        rows = {row["id"] for row in self.master().query("SELECT id FROM app.written")}
        assert not {row for row, _, _ in self.writers.acknowledged} - rows, self.diagnostics()
        assert (
            len({server.query("CHECKSUM TABLE app.written")[0]["Checksum"] for server in self.running}) == 1
        )


@contextlib.contextmanager
def self_healing_cluster(mysqld, replicas=2, **spec):
    stage = Stage(mysqld)
    with contextlib.ExitStack() as cleanups:
        cleanups.callback(stage.clear)
        yield SelfHealingCluster(
            stage.topology(TopologySpec(replicas=replicas, self_healing=True, **spec)), cleanups
        )
