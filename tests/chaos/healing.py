"""Waits until the setup is healthy after the faults, and makes the repairs that are an administrator's task.

orchestray promotes and fences; it does not bring lost servers back into the topology. So this module
re-points a read-only server that does not replicate from the master, or rebuilds it if it has transactions
that the master does not have. A promoted server that was restarted before its loss was detected starts
read-only, as it is configured, and is made writable here. There are no other manual repairs, and the report
lists all of them.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import pymysql

from services.sandbox.errors import SandboxError
from services.sandbox.server import MySQLServer
from tests.chaos.environment import ChaosEnvironment
from tests.chaos.history import Healing, RegistrationSnapshot
from tests.chaos.node import ChaosNode
from tests.chaos.registrar import Registrar, read_registrations
from tests.support.nodes.node import key_of

HEAL_SECONDS = 240.0
_CHECK_SECONDS = 0.5
_REJOIN_MANUALLY_AFTER_SECONDS = 12.0
_MAKE_WRITABLE_MANUALLY_AFTER_SECONDS = 25.0


def heal(env: ChaosEnvironment, registrar: Registrar) -> Healing:
    """Wait until the setup is healthy. Call it when the faults have ended."""
    return _Healing(env, registrar).run()


class _Healing:
    def __init__(self, env: ChaosEnvironment, registrar: Registrar) -> None:
        self._env, self._registrar = env, registrar
        self._since: dict[str, float] = {}  # for each problem, when it was first seen

    def run(self) -> Healing:
        began = time.monotonic()
        self._registrar.pause()
        try:
            while (complaint := self._first_problem()) and time.monotonic() < began + HEAL_SECONDS:
                time.sleep(_CHECK_SECONDS)
        finally:
            self._registrar.resume()
        return Healing(time.time(), time.monotonic() - began, complaint)

    def _first_problem(self) -> str:
        """Return the first problem, or an empty string if there is none."""
        return next(self._problems(), "")

    def _problems(self) -> Iterator[str]:
        env = self._env
        for node in env.nodes:
            if not node.is_running:  # restart it, as a supervisor would
                env.record_manual_repair(f"{node.name}, which had ended by itself, was started again")
                node.start_again()
        if env.backend is not None and (problem := env.backend.problem()):
            yield problem
        leading = [node.name for node in env.nodes if node.leads_within(1)]
        if len(leading) != 1:
            yield f"{leading or 'no node'} leads"
        yield from (f"{node.name} is not healthy" for node in env.nodes if not node.try_api("health", 5))
        writable = env.writable()
        if len(writable) != 1:
            if not writable:
                self._make_writable_manually()
            yield f"writable: {[str(server.key) for server in writable]}"
        self._since.pop("closed", None)
        master = writable[0]
        yield from [
            lost
            for server in env.servers
            if server is not master and (lost := self._replication_problem(server, master))
        ]
        yield from self._view_differences(master)
        before = sum(map(len, list(env.client.acknowledged.values())))
        time.sleep(0.5)
        if sum(map(len, list(env.client.acknowledged.values()))) == before:
            yield "no write is acknowledged"
        yield from self._registration_differences()

    # servers

    def _replication_problem(self, server: MySQLServer, master: MySQLServer) -> str:
        """Return why the server is not a working replica of the master, and repair it if the problem
        persists.
        """
        name = str(server.key)
        try:
            channel = _channel(server)
        except (pymysql.Error, OSError) as error:
            return f"{name}: {error}"
        found = _source(channel)
        is_running = channel and channel["Replica_IO_Running"] == channel["Replica_SQL_Running"] == "Yes"
        if found == str(master.key) and is_running:
            self._since.pop(name, None)
            return ""
        problem = f"{name} replicates from {found} ({_threads(channel)})"
        if self._has_lasted(name, _REJOIN_MANUALLY_AFTER_SECONDS):
            self._rejoin(server, master)
        return problem

    def _has_lasted(self, problem: str, seconds: float) -> bool:
        return time.monotonic() - self._since.setdefault(problem, time.monotonic()) > seconds

    def _rejoin(self, server: MySQLServer, master: MySQLServer) -> None:
        env, topology = self._env, self._env.topology
        try:
            ours, theirs = server.variable("gtid_executed"), master.variable("gtid_executed")
            query = "SELECT GTID_SUBTRACT(%s, %s) AS errant"
            errant = str(master.query(query, (ours, theirs))[0]["errant"])
            if errant:
                env.record_manual_repair(f"{server.key} was rebuilt: it alone had {errant}")
                env.record_process_event(server, begins=False)
                topology.rebuild(server, master)
                env.record_process_event(server, begins=True)
            else:
                env.record_manual_repair(f"{server.key} was re-pointed to {master.key}")
                self._repoint(server, master)
        except (pymysql.Error, OSError, SandboxError) as error:
            env.record_manual_repair(f"{server.key} could not be put back: {error}")
        self._since[str(server.key)] = time.monotonic()

    def _repoint(self, server: MySQLServer, master: MySQLServer) -> None:
        topology, account = self._env.topology, self._env.topology.accounts.replication
        statements = [
            "STOP REPLICA",
            topology.flavour.change_source.format(
                host=master.host, port=master.port, user=account.user, password=account.password
            ),
            "START REPLICA",
        ]
        if self._env.history.lossless:
            statements.insert(
                1, "SET GLOBAL rpl_semi_sync_source_enabled = OFF, GLOBAL rpl_semi_sync_replica_enabled = ON"
            )
        server.execute(*statements)
        topology.configure(server, is_master=False)

    def _make_writable_manually(self) -> None:
        """Make the master writable if it is read-only because it was restarted."""
        if not self._has_lasted("closed", _MAKE_WRITABLE_MANUALLY_AFTER_SECONDS):
            return
        env = self._env
        with suppress(pymysql.Error, OSError):
            channels = {server: _channel(server) for server in env.servers}
            sources = [_source(channel) for channel in channels.values()]
            masters = [
                server for server, channel in channels.items() if not channel and str(server.key) in sources
            ]
            if len(masters) != 1 or not _was_restarted(env, masters[0]):
                return
            (master,) = masters
            if env.history.lossless:
                master.execute("SET GLOBAL rpl_semi_sync_source_enabled = ON")
            master.execute("SET GLOBAL super_read_only = OFF", "SET GLOBAL read_only = OFF")
            env.record_process_event(master, begins=True, writable=True)
            env.record_manual_repair(f"{master.key}, read-only after a restart, was made writable")

    # nodes

    def _view_differences(self, master: MySQLServer) -> list[str]:
        with ThreadPoolExecutor(len(self._env.nodes)) as pool:
            differences = pool.map(lambda node: self._view_difference(node, master), self._env.nodes)
            return [difference for difference in differences if difference]

    def _view_difference(self, node: ChaosNode, master: MySQLServer) -> str:
        """Return the first difference between this node's view and the real topology."""
        known, name = node.instances(), str(master.key)
        if unknown := known.keys() - {str(server.key) for server in self._env.servers}:
            return f"{node.name} lists {sorted(unknown)}, which do not exist"
        for server in self._env.servers:
            instance = known.get(str(server.key))
            if instance is None or not instance["IsLastCheckValid"]:
                return f"{node.name} does not see {server.key}"
            if instance["ClusterName"] != name:
                return f"{node.name} sees {server.key} in the cluster {instance['ClusterName']}"
            if server is master and instance["ReadOnly"]:
                return f"{node.name} sees {name} read-only"
            if server is not master and not _replicates(instance, name):
                return f"{node.name} sees {server.key} under {key_of(instance['MasterKey'])}"
        return ""

    def _registration_differences(self) -> list[str]:
        """Check that all nodes have the same registrations, and record them for the checker."""
        with ThreadPoolExecutor(len(self._env.nodes)) as pool:
            found = list(pool.map(read_registrations, self._env.nodes))
        readings = [snapshot for snapshot in found if snapshot is not None]
        if len(readings) < len(found):
            return ["a node does not return its registrations"]
        if any(snapshot.values != readings[0].values for snapshot in readings):
            return [f"nodes have different registrations: {_difference(readings)}"]
        self._env.history.readings += readings
        return []


def _difference(readings: list[RegistrationSnapshot]) -> str:
    keys = {key for snapshot in readings for key in snapshot.values}
    by_key = {key: [snapshot.values.get(key) for snapshot in readings] for key in keys}
    return str({key: values for key, values in by_key.items() if len(set(values)) > 1})[:500]


def _replicates(instance: dict[str, Any], master: str) -> bool:
    return (
        key_of(instance["MasterKey"]) == master
        and bool(instance["ReplicationIOThreadRuning"])
        and bool(instance["ReplicationSQLThreadRuning"])
    )


def _channel(server: MySQLServer) -> dict[str, Any]:
    """Return the replication status, which is empty if the server is not a replica."""
    with server.root(5.0) as connection, connection.cursor() as cursor:
        cursor.execute("SHOW REPLICA STATUS")
        return cursor.fetchone() or {}


def _source(channel: dict[str, Any]) -> str:
    return f"{channel['Source_Host']}:{channel['Source_Port']}" if channel else "no server"


def _threads(channel: dict[str, Any]) -> str:
    if not channel:
        return "no channel"
    errors = f"{channel['Last_IO_Error']} {channel['Last_SQL_Error']}".strip()
    return f"{channel['Replica_IO_Running']}/{channel['Replica_SQL_Running']} {errors}".strip()


def _was_restarted(env: ChaosEnvironment, server: MySQLServer) -> bool:
    lives = [life for life in env.history.lives if life.server == str(server.key)]
    return len(lives) > 1 and lives[-1].begins
