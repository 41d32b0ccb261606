"""The parts of a run (nodes, servers, a backend and a writing client) and the record of what happened."""

from __future__ import annotations

import itertools
import re
import secrets
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

from services.host.ports import free_port
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.chaos.backends import ON_LOOPBACK, start_backend
from tests.chaos.history import Election, FaultPeriod, History, ProcessEvent, read_general_log
from tests.chaos.hosted import HostedTopology
from tests.chaos.network import Network
from tests.chaos.node import ChaosNode
from tests.support.folders import server_directory
from tests.support.mysql.writing_client import TABLE, WritingClient
from tests.support.nodes.node import settings_of
from tests.support.nodes.routine import Routine, member_of

SETUPS = ("raft", "shared", *ON_LOOPBACK)
REPLICAS = 3
_RAFT_PORT = 10008
_WRITE_PAUSE_SECONDS = 0.03
_HTTP_PASSWORD = secrets.token_hex(12)
_ELECTED = re.compile(r"^(\d\d):(\d\d):(\d\d) leader +leads with term (\d+)$", re.MULTILINE)


class ChaosEnvironment:
    """Everything that a run consists of. ``start`` starts it, and closing ``cleanup`` stops it.

    Times in the history are on this host's clock.
    """

    def __init__(
        self, mysqld: Mysqld, folder: Path, network: Network, cleanup: ExitStack, *, setup: str,
        lossless: bool, net_timeout: int | None, nodes: int = 3,
    ) -> None:  # fmt: skip
        self.folder, self.network, self.setup = folder, network, setup
        self.history = History(lossless=lossless)
        self.began = time.time()
        self.manual_repairs: list[str] = []
        self._recording = threading.Lock()
        self._cleanup = cleanup
        spec = TopologySpec(
            replicas=REPLICAS, semi_sync="lossless" if lossless else None, replica_net_timeout=net_timeout
        )
        # Keep the servers in memory: on a shared disk, their relay log syncs would delay the nodes' syncs.
        servers = server_directory()
        cleanup.callback(shutil.rmtree, servers, ignore_errors=True)
        self.topology = HostedTopology(mysqld, servers / "servers", spec, network)
        self.backend = None
        self.earlier_release: Path | None = None
        """If this is set, the nodes start with the code in this folder."""
        self._mysqld, self._numbers = mysqld, itertools.count(1)
        self.nodes = [self._node() for _ in range(nodes)]
        self.routine = Routine(self.nodes, folder, self._new_member, start=ChaosNode.start_again)
        self.client: WritingClient

    def start(self) -> None:
        """Start servers, backend, nodes and the writing client."""
        self._cleanup.callback(self.topology.stop)
        self.topology.start()
        self._record_initial_starts()
        if self.setup == "raft":
            self.routine.use_tls()
        else:
            place = self.folder / "backend"
            self.backend = start_backend(self.setup, self._mysqld, place, self.network, self._cleanup)
        self._cleanup.callback(self._kill_nodes)
        for node in self.nodes:
            node.configure(**self._settings(node))
            node.release = self.earlier_release
            node.start_again()
        self._cleanup.callback(self._stop_writing)
        self.topology.master.execute(TABLE)
        account = self.topology.accounts.application
        self.client = WritingClient(self.servers, account, pause_seconds=_WRITE_PAUSE_SECONDS)
        self.client.start()

    def _stop_writing(self) -> None:
        if hasattr(self, "client"):
            with suppress(AssertionError):
                self.client.stop()

    def _kill_nodes(self) -> None:
        for node in self.all_nodes:
            node.tracker.kill_all()
        for node in self.all_nodes:
            node.destroy()

    def _record_initial_starts(self) -> None:
        for server in self.servers:
            self.record_process_event(server, begins=True, writable=server is self.topology.master)

    # nodes and servers

    @property
    def servers(self) -> tuple[MySQLServer, ...]:
        return self.topology.servers

    @property
    def all_nodes(self) -> list[ChaosNode]:
        """Return all nodes, including former raft members."""
        return list(dict.fromkeys([*self.routine.former, *self.nodes]))

    def server(self, name: str) -> MySQLServer | None:
        """Return the server with this ``host:port``."""
        return next((server for server in self.servers if str(server.key) == name), None)

    def leader(self) -> ChaosNode | None:
        """Return the node that reports that it is the leader, or None unless exactly one does."""
        found = [node for node in self.nodes if node.leads_within(1)]
        return found[0] if len(found) == 1 else None

    def writable(self) -> list[MySQLServer]:
        """Return the writable servers, queried in parallel. Unreachable servers are left out."""

        def is_writable(server: MySQLServer) -> bool:
            try:
                with server.root(2.0) as connection, connection.cursor() as cursor:
                    cursor.execute("SELECT @@global.read_only AS closed")
                    row = cursor.fetchone()
            except Exception:  # it is down, or hangs
                return False
            return row is not None and str(row["closed"]) == "0"

        with ThreadPoolExecutor(len(self.servers)) as pool:
            answers = pool.map(is_writable, self.servers)
        return [server for server, answer in zip(self.servers, answers, strict=True) if answer]

    def host_of(self, part: ChaosNode | MySQLServer) -> str:
        """Return the name of the host on which the node or server runs."""
        return part.host.name if isinstance(part, ChaosNode) else self.topology.hosts[part.name].name

    # stopping and starting servers

    def kill(self, server: MySQLServer) -> None:
        self.record_process_event(server, begins=False)
        server.kill()

    def stop(self, server: MySQLServer) -> None:
        self.record_process_event(server, begins=False)
        server.stop()

    def start_server(self, server: MySQLServer) -> None:
        """Start the server as its supervisor would, and record the start."""
        server.start(timeout_seconds=120)
        self.record_process_event(
            server, begins=True, writable=self.topology.flavour.read_only not in server.options
        )

    def record_process_event(self, server: MySQLServer, *, begins: bool, writable: bool = False) -> None:
        with self._recording:
            self.history.lives.append(ProcessEvent(time.time(), str(server.key), begins, writable))

    def record_fault(self, trouble: FaultPeriod) -> None:
        with self._recording:
            self.history.troubles.append(trouble)

    def record_manual_repair(self, repair: str) -> None:
        with self._recording:
            self.manual_repairs.append(repair)

    # the history

    def collect(self) -> History:
        """Complete the history from the logs and return it. Call this after the client has stopped."""
        history = self.history
        for server in self.servers:
            with server.general_log_file.open(errors="replace") as lines:
                history.add_log(read_general_log(str(server.key), lines))
        for node in self.all_nodes:
            for life, output in enumerate(node.outputs()):
                history.elections += self._elections(node.name, life, output)
        history.writes = sum(len(rows) for rows in self.client.acknowledged.values())
        writable = self.writable()
        if len(writable) == 1:  # otherwise the last healing has failed, which is reported already
            history.missing = sorted(self.client.missing_on(writable[0]))
        return history

    def _elections(self, name: str, life: int, output: str) -> list[Election]:
        found: dict[int, Election] = {}  # a line may be printed again after the loss of a gateway
        for hours, minutes, seconds, term in _ELECTED.findall(output):
            at = self._timestamp_of(int(hours), int(minutes), int(seconds))
            found.setdefault(int(term), Election(at, name, life, int(term)))
        return list(found.values())

    def _timestamp_of(self, hours: int, minutes: int, seconds: int) -> float:
        began = datetime.fromtimestamp(self.began, UTC)
        at = began.replace(hour=hours, minute=minutes, second=seconds, microsecond=0)
        return (at + timedelta(days=1 if at < began - timedelta(minutes=5) else 0)).timestamp()

    # settings

    def _new_member(self) -> ChaosNode:
        node = self._node()
        node.configure(**self._settings(node))
        return node

    def _node(self) -> ChaosNode:
        host = self.network.host(f"n{next(self._numbers)}")
        folder = self.folder / host.name
        folder.mkdir()
        settings: dict[str, object] = {
            "RecoveryPeriodBlockSeconds": 1,
            "AuthenticationMethod": "basic",
            "HTTPAuthUser": "chaos",
            "HTTPAuthPassword": _HTTP_PASSWORD,
            "CandidateInstanceExpireMinutes": 24 * 60,
        }
        node = ChaosNode(host.name, host, folder, settings)
        if self.setup == "raft":
            node.configure(
                RaftEnabled=True,
                RaftDataDir=str(folder / "raft"),
                RaftBind=f"{host.address}:{_RAFT_PORT if host.command_prefix else free_port()}",
                RaftSecret="the secret of raft in a test",
            )
        node.configure(HTTPAdvertise=node.url)
        return node

    def _settings(self, node: ChaosNode) -> dict[str, object]:
        """Return the settings that depend on the running servers."""
        found = settings_of(self.topology.accounts.orchestray, self.topology.master)
        if self.backend is None:
            return found | {"RaftNodes": [member_of(member) for member in self.nodes]}
        shared = self.backend.settings(self.nodes.index(node))
        return {**found, **shared, "NodeDirectory": str(node.folder / "node")}
