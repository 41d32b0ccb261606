"""Plays a scenario's history and gives the replicas their conditions."""

from __future__ import annotations

import os
import time
from contextlib import ExitStack

from tests.support.waiting import wait_until
from tests.trials.clients import Clients
from tests.trials.cluster import SETUP_SECONDS, TABLES, Cluster
from tests.trials.console import Console
from tests.trials.oracle import master_fails
from tests.trials.scenario import ABSENT, MASTER, NODE, Change, Condition, Event

_ABSENT_SECONDS = 10  # AbsentReplicaSeconds, and time for the node to notice
_DELAY_SECONDS = 3600


class Preparation:
    def __init__(self, cluster: Cluster, clients: Clients, console: Console, cleanup: ExitStack) -> None:
        self._cluster, self._clients, self._console = cluster, clients, console
        self._scenario = cluster.scenario
        self.lag = cleanup.enter_context(ExitStack())
        """Closing it lets the lagging replicas catch up."""
        self._backups = cleanup.enter_context(ExitStack())

    def run(self) -> None:
        scenario, cluster = self._scenario, self._cluster
        self._await_writes()
        for event in scenario.history:
            if not event.late:
                self._play(event)
                self._await_writes()
        self._apply_conditions()
        if scenario.idle:
            self._clients.pause()
        self._console.refresh(cluster.servers)
        for event in scenario.history:
            if event.late:
                self._play(event)
        self._take_locks()
        if (odd := scenario.surroundings.odd) and odd.late:
            cluster.set_global(odd.name, odd.variable, odd.value)

    def _with_condition(self, *conditions: Condition) -> list[str]:
        return [replica.name for replica in self._scenario.replicas if replica.condition in conditions]

    def _await_writes(self) -> None:
        for _ in range(3):
            now = time.monotonic()
            wait_until(lambda now=now: self._clients.committing(now), SETUP_SECONDS, "no client commits")

    # History

    def _play(self, event: Event) -> None:
        cluster, console, name = self._cluster, self._console, event.server
        replica = next((replica for replica in self._scenario.replicas if replica.name == name), None)
        match event.change:
            case Change.RELOCATE:
                console.call("relocate", name, replica.source)
            case Change.TAKEOVER:
                console.call("graceful-master-takeover-auto", name, MASTER)
                cluster.set_master(MASTER)
            case Change.FAILOVER:
                self._fail_over(name)
            case Change.RESTART:
                name = MASTER if name == cluster.master else name  # before these two swap their roles
                cluster[name].restart()
            case Change.DURABILITY:
                cluster.set_durability(self._scenario.durability)
            case Change.ACKNOWLEDGING:
                cluster.persist(name, "rpl-semi-sync-replica-enabled", int(replica.acknowledges))
                if name != cluster.master:
                    cluster.execute(name, "STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD")
        if name != cluster.master:
            cluster.wait_connected(name)
        if event.change not in (Change.RELOCATE, Change.TAKEOVER):
            # The node cannot know of an external change before its next poll.
            console.refresh([cluster.master if event.change is Change.DURABILITY else name])
        if event.change is Change.RESTART:  # after a slow restart, the node may kill its new dump thread once
            cluster.wait_connected(name)

    def _fail_over(self, old: str) -> None:
        cluster, console = self._cluster, self._console
        console.call("register-candidate", MASTER, then="prefer")
        with self._clients.quiet():  # so that the old master has no errant transactions
            cluster.catch_up(cluster.running())
            console.refresh(cluster.servers)
            cluster[old].kill()
            wait_until(lambda: cluster.state(MASTER).writable, SETUP_SECONDS, "the earlier failover")
            cluster.set_master(MASTER)
            cluster[old].start()
            wait_until(lambda: all(recovery.ended for recovery in console.recoveries()), SETUP_SECONDS)
            console.refresh([old])
            output = console.run(f"orchestray -c rejoin -i {cluster[old].key}")
            assert cluster.state(old).source == MASTER, output
        console.run(f"orchestray -c end-downtime -i {cluster[old].key}")

    # Conditions

    def _apply_conditions(self) -> None:
        cluster = self._cluster
        if self._scenario.in_flight == "DDL":
            cluster[cluster.master].execute(bulk_insert(payload_bytes=10))
        with self._clients.quiet():
            cluster.catch_up(cluster.servers)
            self._break_sql_threads(self._with_condition(Condition.SQL_BROKEN))
            if not self._scenario.policy:
                self.tear_relay_logs()
            for replica in self._scenario.replicas:
                self._apply_condition(replica.name, replica.condition)
        self._await_writes()
        for name in self._with_condition(Condition.PURGED):
            self._purge(name)
        if self._with_condition(*ABSENT) and self._scenario.durability != "async":
            time.sleep(_ABSENT_SECONDS)

    def _apply_condition(self, name: str, condition: Condition) -> None:
        cluster = self._cluster
        if condition in (Condition.DOWNTIMED, Condition.MAINTENANCE):
            self._console.call("begin-downtime", name, then="dba/trial/1h")
        match condition:
            case Condition.DOWN | Condition.MAINTENANCE:
                cluster[name].stop()
            case Condition.MUST_NOT:
                self._console.call("register-candidate", name, then="must_not")
            case Condition.DELAYED:
                self._reconfigure(name, f"CHANGE REPLICATION SOURCE TO SOURCE_DELAY = {_DELAY_SECONDS}")
                cluster.wait_connected(name)
            case Condition.FILTERED:
                cluster[name].options["replicate-ignore-table"] = TABLES[1]
                mysql = f"CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = ({TABLES[1]})"
                mariadb = f"SET GLOBAL replicate_ignore_table = '{TABLES[1]}'"
                self._reconfigure(name, mariadb if cluster.is_mariadb else mysql)
                cluster.wait_connected(name)
            case Condition.ERRANT:
                # In the master's domain, gtid_strict_mode would stop the SQL thread.
                domain = ["SET SESSION gtid_domain_id = @@server_id"] if cluster.is_mariadb else []
                self._write_on_replica(name, *domain, "INSERT INTO app.errant VALUES (@@server_id)")
            case Condition.SQL_STOPPED:
                cluster.execute(name, "STOP REPLICA SQL_THREAD")
            case Condition.WRITABLE:
                cluster[name].execute("SET GLOBAL read_only = 0")

    def _reconfigure(self, name: str, statement: str) -> None:
        threads = "REPLICA" if self._cluster.is_mariadb else "REPLICA SQL_THREAD"
        self._cluster.execute(name, f"STOP {threads}", statement, f"START {threads}")

    def _remove_delay(self, name: str) -> None:
        """Remove the delay but keep the relay log, whose events the source may have purged."""
        change = "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 0"
        if self._cluster.is_mariadb:  # with GTID, any change discards the relay log
            self._cluster.execute(name, "STOP REPLICA")
            with self._cluster[name].root() as connection, connection.cursor() as cursor:
                cursor.execute("SHOW SLAVE STATUS")
                status = cursor.fetchone()
            if status["Relay_Master_Log_File"] and status["Read_Master_Log_Pos"] > 4:
                change += (
                    ", MASTER_USE_GTID = no, MASTER_LOG_FILE = '{Master_Log_File}'"
                    ", MASTER_LOG_POS = {Read_Master_Log_Pos}, RELAY_LOG_FILE = '{Relay_Log_File}'"
                    ", RELAY_LOG_POS = {Relay_Log_Pos}"
                ).format(**status)
        self._reconfigure(name, change)

    def _write_on_replica(self, name: str, *statements: str) -> None:
        if not self._cluster.is_mariadb:  # read_only stays on, which keeps the clients out
            statements = ("SET GLOBAL super_read_only = 0", *statements, "SET GLOBAL super_read_only = 1")
        self._cluster[name].execute(*statements)

    def _break_sql_threads(self, names: list[str]) -> None:
        cluster = self._cluster
        direct = {replica.name for replica in self._scenario.replicas_of(MASTER)}
        for row, name in enumerate(sorted(names, key=direct.__contains__)):  # leaves first
            insert = f"INSERT INTO app.conflict VALUES ({row})"
            self._write_on_replica(name, "SET sql_log_bin = 0", insert)
            cluster[cluster.master].execute(insert)
            wait_until(lambda name=name: not cluster.state(name).sql_running, SETUP_SECONDS)

    def tear_relay_logs(self) -> None:
        for name in self._with_condition(Condition.RELAY_LOG_TORN):
            with self._clients.quiet():
                self._tear_relay_log(name)

    def _tear_relay_log(self, name: str) -> None:
        """Make the SQL thread fail at a damaged transaction. The IO thread keeps running."""
        cluster = self._cluster
        cluster.catch_up([name])
        cluster.execute(name, "STOP REPLICA SQL_THREAD")
        cluster[MASTER].execute("INSERT INTO app.errant VALUES (0)")
        last = cluster.state(MASTER).received
        wait_until(lambda: cluster.state(name).received >= last, SETUP_SECONDS, f"{name} does not receive")
        file = max(cluster[name].data_directory.glob("relay.0*"))
        cluster[name].execute("FLUSH LOCAL RELAY LOGS")
        with file.open("r+b") as log:  # before the event that names the next file
            log.seek(-120, os.SEEK_END)
            log.write(bytes(60))
        cluster.execute(name, "START REPLICA SQL_THREAD")
        wait_until(lambda: not cluster.state(name).sql_running, SETUP_SECONDS, "the relay log is not torn")

    def _purge(self, name: str) -> None:
        server = self._cluster[name]
        server.execute("FLUSH LOCAL BINARY LOGS")

        def purged() -> bool:  # a log is kept while it is read, on MariaDB also until its checkpoint
            logs = server.query("SHOW BINARY LOGS")
            server.execute("FLUSH LOCAL ENGINE LOGS", f"PURGE BINARY LOGS TO '{logs[-1]['Log_name']}'")
            return len(logs) == 1

        wait_until(purged, SETUP_SECONDS)

    def _take_locks(self) -> None:
        locks = {
            Condition.LAGGING: (self.lag, f"LOCK TABLES {TABLES[0]} READ, {TABLES[1]} READ"),
            Condition.BACKUP_LOCK: (self._backups, "FLUSH TABLES WITH READ LOCK"),
        }
        names = self._with_condition(*locks)
        for name in names:
            holder, statement = locks[self._scenario.condition_of(name)]
            holder.enter_context(self._cluster[name].root()).query(statement)
        if names:
            self._clients.paused = False
            self._await_writes()
            if self._scenario.idle:
                self._clients.pause()
                self._console.refresh(self._cluster.servers)

    def lift_conditions(self, names: list[str]) -> None:
        """Let these replicas apply again, so that their data can be compared."""
        cluster = self._cluster
        self._backups.close()
        for name in names:
            condition = self._scenario.condition_of(name)
            if condition is Condition.DELAYED:
                self._remove_delay(name)
            if condition is Condition.SQL_BROKEN:
                self._write_on_replica(name, "SET sql_log_bin = 0", "DELETE FROM app.conflict")
            if condition is Condition.RELAY_LOG_TORN and not cluster.state(name).sql_running:
                self._refetch_relay_log(name)
            if condition in (Condition.SQL_BROKEN, Condition.SQL_STOPPED):
                cluster.execute(name, "START REPLICA SQL_THREAD")

    def _refetch_relay_log(self, name: str) -> None:
        if not master_fails(self._scenario):  # the node has to verify that the master has all of it
            self._cluster.heal(pair for pair in self._scenario.cuts() if NODE in pair)
            self._console.refresh([MASTER])
        self._console.run(f"orchestray -c rejoin -i {self._cluster[name].key}")


def bulk_insert(*, payload_bytes: int) -> str:
    """Return a statement that inserts 2,500 rows. Their ids are negative, unlike those of the clients."""
    numbers = " UNION ALL ".join(f"SELECT {number} AS i" for number in range(1, 51))  # 5.7 has no WITH
    digests = ", ".join(["SHA2(RAND(), 512)"] * (1 + payload_bytes // 128))  # stays large when compressed
    return (
        "INSERT INTO app.bulk (id, payload) "
        f"SELECT -(a.i * 50 + b.i), LEFT(CONCAT({digests}), {payload_bytes}) "
        f"FROM ({numbers}) a, ({numbers}) b"
    )
