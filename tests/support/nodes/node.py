"""A whole node for tests: ``orchestray serve`` as a subprocess, with access to its API and processes.

All processes of a node inherit a mark in their environment, which identifies them even after their parent has
died. A node dies with the test process (``PR_SET_PDEATHSIG``).
"""

from __future__ import annotations

import base64
import json
import os
import re
import secrets
import shutil
import signal
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from services.host.ports import free_port
from services.host.processes import Process
from services.model.keys import InstanceKey
from services.sandbox.accounts import Account
from services.sandbox.binaries import Mysqld
from services.sandbox.processes import spawn
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.folders import short_directory
from tests.support.mysql.servers import Stage
from tests.support.nodes.forked_node import ForkedNode
from tests.support.waiting import MARGIN, wait_until

ORCHESTRAY = str(Path(sys.executable).with_name("orchestray"))
_PROGRAM = (sys.executable, ORCHESTRAY)
START_SECONDS = 90
STOP_SECONDS = 10
REPLY_SECONDS = 20 * MARGIN
"""The default timeout of a request. One that the caller passes is exact, as it may be meant to expire."""
_MARK = "ORCHESTRAY_TEST_MARK"
_ACTORS = {"leader": "LeaderActor", "topology": "TopologyActor", "gateway": "Gateway", "probe": "Probe"}
"""The class of each kind of actor, which appears in the title of its process."""


class ProcessTracker:
    """Finds all descendants of a process, even orphans, by a mark in their environment.

    A process that overwrites its environment with its title, as Ray's agents do, is found by ``session``.
    """

    def __init__(self) -> None:
        self.mark = secrets.token_hex(8)
        self.session = 0

    @property
    def environment(self) -> dict[str, str]:
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("RAY_")}
        return {**inherited, _MARK: self.mark}

    def processes(self) -> dict[int, str]:
        """Return the command line of each running process, by pid."""
        wanted = f"{_MARK}={self.mark}".encode()
        found: dict[int, str] = {}
        for entry in Path("/proc").iterdir():
            if not entry.name.isdigit():
                continue
            try:
                if wanted in (entry / "environ").read_bytes().split(b"\0") or self._is_in_session(entry):
                    title = (entry / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
                    found[int(entry.name)] = title.strip()
            except OSError:  # the process has exited
                continue
        return found

    def _is_in_session(self, entry: Path) -> bool:
        if self.session == 0:  # kernel threads and the first processes also have session 0
            return False
        state, *fields = (entry / "stat").read_text().rpartition(")")[2].split()
        return int(fields[2]) == self.session and state not in "ZX"

    def kill_all(self) -> None:
        """Send SIGKILL to all tracked processes."""
        for pid in self.processes():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


def http_get(
    url: str,
    timeout_seconds: float = REPLY_SECONDS,
    headers: Mapping[str, str] | None = None,
    tls: ssl.SSLContext | None = None,
) -> tuple[int, Any]:
    """Send a GET. Return the status and the body, as JSON or else as text. Raise OSError without a reply."""
    request = urllib.request.Request(url, headers=dict(headers or {}))
    try:
        with urllib.request.urlopen(request, timeout=timeout_seconds, context=tls) as reply:
            return reply.status, _parsed(reply.read())
    except urllib.error.HTTPError as error:
        with error:
            return error.code, _parsed(error.read())


def _parsed(body: bytes) -> Any:
    try:
        return json.loads(body)
    except ValueError:
        return body.decode(errors="replace")


def orchestray(
    *words: str,
    environment: Mapping[str, str] | None = None,
    timeout_seconds: float = 60 * MARGIN,
    command_prefix: Sequence[str] = (),
) -> subprocess.CompletedProcess[str]:
    """Run the ``orchestray`` command, and wait for it to exit."""
    return subprocess.run(
        [*command_prefix, ORCHESTRAY, *words],
        env=dict(environment or os.environ),
        capture_output=True,
        text=True,
        timeout=timeout_seconds,
        check=False,
    )


def settings_of(account: Account, *seeds: MySQLServer | InstanceKey, **more: object) -> dict[str, object]:
    """Return node settings that discover these servers, poll every second and recover every master."""
    return {
        "MySQLTopologyUser": account.user,
        "MySQLTopologyPassword": account.password,
        "DiscoverySeeds": [str(seed.key if isinstance(seed, MySQLServer) else seed) for seed in seeds],
        "RecoverMasterClusterFilters": ["*"],
        "RecoveryPeriodBlockSeconds": 1,
        "InstancePollSeconds": 1,
        **more,
    }


def key_of(value: Mapping[str, Any]) -> str:
    """Return ``host:port`` for a JSON Key object."""
    return f"{value['Hostname']}:{value['Port']}"


def keys_of(instances: Sequence[Mapping[str, Any]]) -> list[str]:
    return [key_of(instance["Key"]) for instance in instances]


class Node:
    """An ``orchestray serve`` process. Its files are in ``folder``, whose path must be short."""

    needs_ray = True
    """Whether the current test needs Ray's processes. ``conftest.py`` sets this for each test."""

    def __init__(
        self,
        folder: Path,
        settings: Mapping[str, object] | None = None,
        *options: str,
        environment: Mapping[str, str] | None = None,
        command_prefix: Sequence[str] = (),
        program: Sequence[str] = _PROGRAM,
    ) -> None:
        """Configure the node without starting it.

        ``program`` is the ``orchestray`` command, and ``command_prefix`` runs it on another host.
        Without these, options, an environment or ``needs_ray``, all actors share one process.
        """
        self.folder = folder
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.config = folder / f"orchestray-{self.port}.json"
        self.database = folder / "orchestray.db"
        self.output = folder / f"serve-{self.port}.log"
        self.http_password = str((settings or {}).get("HTTPAuthPassword", ""))
        self.tls: ssl.SSLContext | None = None
        self.tracker = ProcessTracker()
        self._options = options
        self.command_prefix, self._command = command_prefix, (*command_prefix, *program)
        self._environment = {**self.tracker.environment, **(environment or {})}
        self._uses_ray = bool(
            self.needs_ray or options or environment or command_prefix or program != _PROGRAM
        )
        self._process: subprocess.Popen[bytes] | ForkedNode | None = None
        self.release: Path | None = None
        """The folder of an earlier release, whose code the next start runs."""
        self.settings: dict[str, object] = {
            "BackendDB": "sqlite",
            "SQLite3DataFile": str(self.database),
            "ListenAddress": f"127.0.0.1:{self.port}",
            **(settings or {}),
        }
        self.configure()
        for name in ("actors", "api", "services"):  # names that other projects have too
            (folder / name).mkdir(exist_ok=True)
            (folder / name / "__init__.py").write_text("raise ImportError('imported from the wrong folder')")

    def configure(self, **changes: object) -> None:
        """Update the settings and write the configuration file. A value of None removes its key."""
        self.settings.update(changes)
        self.settings = {name: value for name, value in self.settings.items() if value is not None}
        self.config.write_text(json.dumps(self.settings, indent=1))
        self.config.chmod(0o600)

    def node_file(self, name: str) -> Path:
        """Return the path of a file in the node's directory, or of the directory itself for ``.``."""
        return Path(f"{self.database}.node-{self.port}") / name

    # Starting and stopping

    def launch(self) -> Node:
        """Start the node without waiting, and discard the output of an earlier run."""
        self.output.unlink(missing_ok=True)
        if not (self._uses_ray or self.release):
            words = ["serve", "--config", str(self.config), *self._options]
            self._process = ForkedNode(words, self.output, self._environment)
            self.tracker.session = self._process.pid
            return self
        self.tracker.session = 0
        self._process = spawn(
            [
                *self._command,
                "serve",
                "--config",
                str(self.config),
                *self._options,
            ],
            log=self.output,
            directory=self.folder,
            die_with_parent=True,
            environment=self._environment | ({"PYTHONPATH": str(self.release)} if self.release else {}),
        )
        return self

    def start(self) -> Node:
        """Start the node, and wait until it serves HTTP."""
        self.launch()
        wait_until(
            lambda: self.exited or "serving http" in self.log_text, START_SECONDS, lambda: self.log_text
        )
        assert not self.exited, f"serve ended with {self.exit_code}:\n{self.log_text}"
        return self

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    @property
    def exit_code(self) -> int | None:
        assert self._process is not None
        return self._process.poll()

    @property
    def exited(self) -> bool:
        return self.exit_code is not None

    def wait_exit(self, timeout_seconds: float, *, margin: float = MARGIN) -> int:
        """Wait for the node to exit, and return its exit status."""
        assert self._process is not None
        timeout_seconds *= margin
        try:
            return self._process.wait(timeout_seconds)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"serve lives after {timeout_seconds} s:\n{self.log_text}") from None

    def signal(self, number: signal.Signals) -> None:
        os.kill(self.pid, number)

    def stop(self) -> int:
        """Send SIGTERM, wait for the node to exit, and return its exit status."""
        self.signal(signal.SIGTERM)
        return self.wait_exit(STOP_SECONDS)

    def destroy(self) -> None:
        """Stop the node if it is running, and kill any processes that remain."""
        if self._process is not None:
            with suppress(ProcessLookupError, AssertionError):
                if not self.exited:
                    self.signal(signal.SIGTERM)
                    self.wait_exit(STOP_SECONDS, margin=1)  # a paused node never exits
            self.tracker.kill_all()
            self._process.wait(10 * MARGIN)
            wait_until(self._kill_remains, 10, self.tracker.processes)

    def _kill_remains(self) -> bool:
        """Kill processes that a dying raylet may still have started. Return whether none is left."""
        self.tracker.kill_all()
        return not self.tracker.processes()

    # Output and API

    @property
    def log_text(self) -> str:
        """Return everything that the node has printed."""
        return self.output.read_text(errors="replace") if self.output.exists() else ""

    def wait_for_log(self, pattern: str, timeout_seconds: float = 15) -> re.Match[str]:
        return wait_until(
            lambda: re.search(pattern, self.log_text),
            timeout_seconds,
            lambda: f"{pattern} in:\n{self.log_text}",
        )

    def get(self, path: str, timeout_seconds: float = REPLY_SECONDS) -> tuple[int, Any]:
        """Return the status and parsed body of ``/api/<path>``. Raise OSError without a reply."""
        headers = {}
        if self.settings.get("AuthenticationMethod") == "basic":
            pair = f"{self.settings['HTTPAuthUser']}:{self.http_password}"
            headers["Authorization"] = f"Basic {base64.b64encode(pair.encode()).decode()}"
        return http_get(f"{self.url}/api/{path}", timeout_seconds, headers, self.tls)

    def name_cluster(self, cluster: object, alias: str) -> None:
        """Set a cluster's alias. That is refused until a newly discovered cluster has its ID."""
        path = f"set-cluster-alias/{cluster}?alias={alias}"
        wait_until(lambda: self.get(path)[0] == 200, 20, lambda: self.log_text)

    def api(self, path: str, timeout_seconds: float = REPLY_SECONDS) -> Any:
        """Return the parsed body of ``/api/<path>``, or an envelope's ``Details``. Fail on an ERROR."""
        status, reply = self.get(path, timeout_seconds)
        assert status == 200, f"{path}: {status} {reply}"
        if isinstance(reply, dict) and set(reply) == {"Code", "Message", "Details"}:
            assert reply["Code"] == "OK", f"{path}: {reply}"
            return reply["Details"]
        return reply

    def try_api(self, path: str, timeout_seconds: float = 1 * MARGIN) -> Any:
        """Like ``api``, but return None if the request fails, for use in wait conditions."""
        with suppress(OSError, AssertionError):
            return self.api(path, timeout_seconds)
        return None

    def instances(self) -> dict[str, dict[str, Any]]:
        """Return the known instances by ``host:port``, or none while the node is unreachable."""
        return {
            key_of(instance["Key"]): instance for instance in self.try_api("all-instances", 5 * MARGIN) or []
        }

    @property
    def leads(self) -> bool:
        return self.leads_within(1 * MARGIN)

    def leads_within(self, timeout_seconds: float) -> bool:
        """Like ``leads``, but with an exact timeout, for measurements and for nodes that may be paused."""
        return self.try_api("leader-check", timeout_seconds) == "OK"

    def wait_instances(
        self,
        servers: Sequence[MySQLServer],
        timeout_seconds: float = 40,
        known_as: Callable[[InstanceKey], str] = str,
    ) -> dict[str, dict[str, Any]]:
        """Wait until the node lists exactly these servers, and the last poll of each has succeeded."""
        wanted = {known_as(server.key) for server in servers}

        def seen() -> dict[str, dict[str, Any]] | None:
            known = self.instances()
            is_complete = set(known) == wanted and all(
                instance["IsLastCheckValid"] for instance in known.values()
            )
            return known if is_complete else None

        return wait_until(seen, timeout_seconds, lambda: self._describe_instances(wanted))

    def wait_settled(
        self, master: MySQLServer, replicas: Sequence[MySQLServer], timeout_seconds: float = 40
    ) -> None:
        """Wait until the node sees this master writable, and both threads running on these replicas."""

        def settled() -> bool:
            known = self.instances()
            top = known.get(str(master.key))
            return (
                top is not None
                and top["IsLastCheckValid"]
                and not top["ReadOnly"]
                and all(
                    (instance := known.get(str(replica.key))) is not None
                    and instance["IsLastCheckValid"]
                    and key_of(instance["MasterKey"]) == str(master.key)
                    and instance["ReplicationIOThreadRuning"]
                    and instance["ReplicationSQLThreadRuning"]
                    and instance["ClusterName"] == str(master.key)
                    for replica in replicas
                )
            )

        wanted = f"{[str(replica.key) for replica in replicas]} under {master.key}"
        wait_until(settled, timeout_seconds, lambda: self._describe_instances(wanted))

    def _describe_instances(self, wanted: object) -> str:
        known = {
            name: (key_of(instance["MasterKey"]), instance["LastCheckOutcome"], instance["Problems"])
            for name, instance in self.instances().items()
        }
        return f"wanted {wanted}, known {known}; it said:\n{self.log_text}"

    # Processes

    def actors(self, kind: str) -> list[Process]:
        """Return the running processes of one kind of actor."""
        assert self._uses_ray, "mark this test with_ray"
        actor_class = _ACTORS[kind]
        found = []
        for pid, title in self.tracker.processes().items():
            words = re.split(r"[:.\s(]", title.removeprefix("ray::"))
            if re.match(r"ray::\d+:\d+\)", title):  # during a call Ray cuts the name at its last dots
                words.append("Probe")
            if title.startswith("ray::") and actor_class in words:
                with suppress(ProcessLookupError):
                    found.append(Process.of(pid))
        return [process for process in found if process.is_alive]

    def actor(self, kind: str) -> Process:
        """Wait until exactly one process of this kind of actor runs, and return it."""
        return wait_until(
            lambda: found[0] if len(found := self.actors(kind)) == 1 else None,
            20,
            lambda: f"one {kind}: {self.tracker.processes()}",
        )

    def probe_of(self, server: MySQLServer) -> Process:
        """Wait for a probe that is connected to this server, and return its process."""
        return wait_until(
            lambda: next(
                (probe for probe in self.actors("probe") if _is_connected(probe.pid, server.port)), None
            ),
            20,
            f"a probe connected to {server.key}",
        )

    def ray_process(self, part: str) -> Process:
        """Return the Ray process whose program name contains ``part``, such as gcs_server or raylet."""
        pids = [pid for pid, title in self.tracker.processes().items() if part in title.split(" ")[0]]
        assert len(pids) == 1, (part, self.tracker.processes())
        return Process.of(pids[0])

    def head_process(self) -> Process:
        """Return the parent of Ray's processes, which waits for them to exit."""
        pids = [pid for pid, title in self.tracker.processes().items() if "/processes/wait.py " in title]
        assert len(pids) == 1, self.tracker.processes()
        return Process.of(pids[0])


@dataclass(frozen=True)
class WatchedCluster:
    """A node and the topology that it monitors."""

    node: Node
    topology: MySQLTopology


@contextmanager
def run_watched_cluster(
    mysqld: Mysqld,
    spec: TopologySpec,
    *options: str,
    seed: Callable[[MySQLTopology], MySQLServer] = lambda topology: topology.master,
    known_as: Callable[[InstanceKey], str] = str,
    **settings: object,
) -> Iterator[WatchedCluster]:
    """Run a topology, and a node that has discovered all of it from one seed.

    ``known_as`` returns the name under which the node lists a server.
    """
    stage, folder = Stage(mysqld), short_directory()
    with ExitStack() as cleanups:
        cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
        cleanups.callback(stage.clear)
        topology = stage.topology(spec)
        account = topology.accounts.orchestray
        node = Node(folder, settings_of(account, seed(topology), **settings), *options)
        cleanups.callback(node.destroy)
        node.start()
        node.wait_instances(topology.servers, known_as=known_as)
        yield WatchedCluster(node, topology)


def _is_connected(pid: int, port: int) -> bool:
    """Return whether the process has an established TCP connection to this local port."""
    sockets = set()
    with suppress(OSError):
        for fd in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(OSError):
                sockets.add(str(fd.readlink()))
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        fields = line.split()
        remote_port = int(fields[2].rpartition(":")[2], 16)
        if remote_port == port and fields[3] == "01" and f"socket:[{fields[9]}]" in sockets:
            return True
    return False
