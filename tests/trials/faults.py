"""Injects a scenario's fault and leaves it in place."""

from __future__ import annotations

import subprocess
import threading
import time
from contextlib import suppress

import pymysql

from tests.support.waiting import wait_until
from tests.trials.clients import Clients
from tests.trials.cluster import SETUP_SECONDS, Cluster
from tests.trials.preparation import bulk_insert
from tests.trials.scenario import MASTER, NODE, RESTARTS, Fault

_STALL_SECONDS = 2.0
_RECOVERY_BEGINS_SECONDS = 8
_SLOW_DDL = "ALTER TABLE app.bulk ADD digest CHAR(128) AS (SHA2(REPEAT(payload, 5000), 512)) STORED"


class Injection:
    def __init__(self, cluster: Cluster, clients: Clients) -> None:
        self._cluster, self._clients, self._scenario = cluster, clients, cluster.scenario
        self._held_back: set[tuple[str, str]] = set()

    def start_last_transaction(self) -> None:
        """Start the last transaction before the fault."""
        if self._scenario.ahead:
            self._put_ahead(self._scenario.ahead)
        elif self._scenario.in_flight == "DDL":
            self._cluster[MASTER].execute(_SLOW_DDL)  # the replicas begin it when the master has finished
        elif self._scenario.in_flight:
            self._send_large_transaction()

    def inject(self) -> None:
        cluster, scenario = self._cluster, self._scenario
        master, fault, second = cluster[MASTER], scenario.fault, scenario.second
        began = time.monotonic()
        if fault in (Fault.HANG, Fault.STALL) or scenario.cuts() or scenario.ahead or second:
            master.pause()  # makes the following steps atomic for the master
        cluster.cut(scenario.cuts())
        cluster.heal(self._held_back - set(scenario.cuts()))
        if fault is Fault.VICTIM_KILLED or (second and second.together):
            self._kill_victim()
        if fault in {Fault.KILL, Fault.HOST_LOST} | RESTARTS:
            master.kill()
        elif fault is not Fault.HANG:
            time.sleep(_STALL_SECONDS if fault is Fault.STALL else 0)
            master.resume()
        if fault is Fault.STALL:
            assert time.monotonic() - began < _STALL_SECONDS + 0.5, (
                "the machine is too busy for a short stall"
            )
        self._clients.paused = False
        if second and not second.together:
            self._await_recovery(scenario.victim)
            self._kill_victim()
        if scenario.restart_in_recovery:
            self._await_recovery(scenario.replicas[0].name)
        if fault in RESTARTS:
            master.options[cluster.flavour.read_only] = str(int(fault is Fault.RESTART_READ_ONLY))
            master.start()
        if second and second.kind == "restarts":
            cluster[scenario.victim].start()

    def _kill_victim(self) -> None:
        victim, second = self._scenario.victim, self._scenario.second
        self._cluster[victim].pause()
        if second and second.kind == "host lost":
            self._cluster.cut((victim, other) for other in (NODE, *self._scenario.names) if other != victim)
        self._cluster[victim].kill()

    def _await_recovery(self, replica: str) -> None:
        """Wait until a recovery stops the replica's IO thread or re-points the replica.

        A timeout is not an error, because a refused failover may leave the replica unchanged.
        """
        cluster = self._cluster
        deadline = time.monotonic() + _RECOVERY_BEGINS_SECONDS
        with cluster[replica].root() as connection, connection.cursor() as cursor:
            while time.monotonic() < deadline:
                cursor.execute(cluster.dialect("SHOW REPLICA STATUS"))
                status = cursor.fetchone() or {}
                io_thread = status.get("Replica_IO_Running") or status.get("Slave_IO_Running")
                if io_thread == "No" or cluster[MASTER].host not in status.values():
                    return
                time.sleep(0.01)

    def _put_ahead(self, ahead: str) -> None:
        """Disconnect the other replicas, keep them from reconnecting until the fault, and write once."""
        cluster, master = self._cluster, self._cluster[MASTER]
        self._clients.pause()
        others = {replica.name for replica in self._scenario.replicas_of(MASTER)} - {ahead}
        self._held_back = {(name, MASTER) for name in others}
        cluster.cut(self._held_back)

        def dump_threads() -> list[int]:
            return [
                row["Id"]
                for row in master.query("SHOW PROCESSLIST")
                if row["User"] == cluster.accounts.replication.user
                and cluster.name_of(row["Host"].partition(":")[0]) in others
            ]

        for thread in dump_threads():
            with suppress(pymysql.OperationalError):  # it has ended
                master.execute(f"KILL {thread}")
        wait_until(lambda: not dump_threads(), SETUP_SECONDS, "dump threads outlive KILL")
        position, logged = cluster.state(MASTER).received, self._log_bytes(MASTER, "binlog")
        sent = time.monotonic()
        self._clients.write_once(MASTER)
        wait_until(lambda: self._log_bytes(MASTER, "binlog") > logged, SETUP_SECONDS, "the last write")
        if ahead != MASTER:
            wait_until(
                lambda: cluster.state(ahead).received > position, SETUP_SECONDS, f"{ahead} is not ahead"
            )
            if cluster.state(ahead).acknowledges and self._scenario.wait_count == 1:
                wait_until(lambda: self._clients.committing(sent), SETUP_SECONDS, "the last commit hangs")

    def _send_large_transaction(self) -> None:
        """Start a large transaction, and wait until a replica has received part of it.

        The master's link is throttled to leave time for that.
        """
        throttle = "tc qdisc add dev eth0 root tbf rate 100mbit burst 128k latency 30ms"
        subprocess.run(
            [*self._cluster.hosts[MASTER].command_prefix, *throttle.split()], check=True, timeout=20
        )

        def relayed() -> int:
            return sum(
                self._log_bytes(replica.name, "relay") for replica in self._scenario.replicas_of(MASTER)
            )

        def write() -> None:
            with suppress(pymysql.Error, OSError), self._clients.connect(MASTER) as connection:
                connection.query(bulk_insert(payload_bytes=3000))

        before = relayed()
        threading.Thread(target=write, daemon=True).start()
        wait_until(lambda: relayed() > before + 500_000, SETUP_SECONDS, "the large transaction is not sent")

    def _log_bytes(self, name: str, log: str) -> int:
        total = 0
        for file in self._cluster[name].data_directory.glob(f"{log}.0*"):
            with suppress(FileNotFoundError):  # purged meanwhile
                total += file.stat().st_size
        return total
