"""Runs the routine jobs as a DBA would, and keeps a writer and a reader busy behind HAProxy."""

import itertools
import shlex
import subprocess
import threading
import time
from contextlib import contextmanager

import pymysql

from services.host.ports import free_port
from services.sandbox.server import MySQLServer
from tests.support.nodes.node import ORCHESTRAY, orchestray
from tests.support.outside.documented_haproxy import HAProxy

SETTINGS = {"InstancePollSeconds": 1, "ClusterNameToAlias": {".": "shop"}}
UNMANAGED = {"DurabilityPolicy": "unmanaged", "RejoinPolicy": "none"}


def restart_command(cluster):
    """Return a command that shuts one server down cleanly. A supervisor restarts it later."""
    (folder := cluster.topology.folder / "ports").mkdir(exist_ok=True)
    for server in cluster.servers:
        if not (link := folder / str(server.port)).exists():
            link.symlink_to(server.folder)
    return f"kill $(cat {folder}/{{port}}/mysqld.pid) # {{host}}"


def _confirm_read_only_start(cluster):
    """The first master got its option after it had started, so it looks as if it would start writable."""
    first = cluster.servers[0]
    if first.flavour.read_only in first.options and first.is_running and first.variable("read_only") == "0":
        first.execute("SET GLOBAL read_only = OFF")


def rolling_restart(cluster, *options, command=None):
    _confirm_read_only_start(cluster)
    words = "--command", command or restart_command(cluster), "--timeout", "90", "-U", cluster.node.url
    return orchestray("rolling-restart", "shop", *words, *options, timeout_seconds=800)


def restart_all(cluster, *options):
    """Run a rolling restart that must succeed, and return its output."""
    done = rolling_restart(cluster, *options)
    assert done.returncode == 0, (done.stdout, done.stderr, cluster.diagnostics())
    return done.stdout


def starts_of(servers):
    return [server.pid for server in servers]


class RunningJob:
    """A rolling restart whose command waits at a gate, so that a test can act in the middle of the job."""

    def __init__(self, cluster, folder, *options, closes_gate=False):
        _confirm_read_only_start(cluster)
        self._cluster, self._folder = cluster, folder
        gate = f"touch {folder}/reached-{{port}}; until [ -e {folder}/open ]; do sleep 0.05; done"
        gate += f"; rm {folder}/open" if closes_gate else ""
        words = "--command", f"{gate}; {restart_command(cluster)}", "--timeout", "90", "-U", cluster.node.url
        self._log = folder / "job.log"
        with self._log.open("w") as log:
            self.process = subprocess.Popen(
                [ORCHESTRAY, "rolling-restart", "shop", *words, *options],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.open_gate()
        self.process.kill()
        self.process.wait()

    @property
    def output(self):
        return self._log.read_text()

    def server_at_gate(self):
        def reached():
            assert self.process.poll() is None, self.output
            return [one for one in self._cluster.servers if (self._folder / f"reached-{one.port}").exists()]

        (server,) = self._cluster.until(reached, 60)
        return server

    def open_gate(self):
        (self._folder / "open").touch()

    def resume(self):
        """Run the command that the stopped job has printed."""
        words = shlex.split(self.output.splitlines()[-1])
        return orchestray(*words[1:], timeout_seconds=800)


@contextmanager
def empty_server(cluster, mysqld, name="new"):
    """Start a new server with the recommended option file, and no account."""
    options = dict(cluster.servers[1].options)
    server = MySQLServer(mysqld, cluster.topology.folder / name, options, die_with_parent=True)
    try:
        server.start()
        yield server
    finally:
        server.abandon() if not server.is_running else server.kill()


class Application:
    """A writer and a reader that connect through HAProxy. The reader connects for each query."""

    def __init__(self, cluster, folder, cleanup):
        self.agent_port, self._cluster, self._folder, self._cleanup = free_port(), cluster, folder, cleanup
        self.written, self.read_from, self.read_errors = [], [], []
        self._stop, self._threads = threading.Event(), []

    @property
    def settings(self):
        return {"InstancePollSeconds": 1, "HAProxyAgentAddress": f"127.0.0.1:{self.agent_port}"}

    def proxy(self, listener, bind, servers):
        """Start the documented listener for three or four servers."""
        *first, last = servers
        replaced = {"port 3308": f"port {self.agent_port}", " orders\\n": " shop\\n"}
        if len(servers) == 4:
            role = "writer" if "writer" in listener else "reader"
            line = f'server db4 {last.key} agent-send "hold {role} {last.key} shop\\n"'
            replaced["server db3 "] = f"{line}\n    server db3 "
        names = zip(("db1:3306", "db2:3306", "db3:3306"), (*first, last), strict=False)
        proxy = HAProxy(self._folder, listener, bind, replaced | {old: str(new.key) for old, new in names})
        self._cleanup.callback(proxy.stop)
        return proxy

    def start(self, future_server):
        """Start the proxies and the clients. A writer is disabled until it is known, so it may be listed."""
        servers = self._cluster.servers
        self.writer = self.proxy("orders-writer", "bind :3306", [*servers, future_server])
        self.readers = self.proxy("orders-readers", "bind :3309", servers)
        self._await_readers(self.readers)
        self._threads = [threading.Thread(target=work, daemon=True) for work in (self._write, self._read_all)]
        for thread in self._threads:
            thread.start()
        self._cleanup.callback(self.stop)
        self._cluster.until(lambda: self.written)

    def reload_readers(self, servers):
        proxy = self.proxy("orders-readers", "bind :3309", servers)
        self._await_readers(proxy)
        self.readers = proxy

    def _await_readers(self, proxy):
        replicas = {one.port for one in self._cluster.servers} - {self._cluster.master().port}
        self._cluster.until(lambda: {self._read(proxy) for _ in range(8)} == replicas)

    def stop(self):
        self._stop.set()
        for thread in self._threads:
            thread.join(30)

    def longest_write_pauses(self):
        """Return the two longest times between acknowledged writes, the longer one first."""
        gaps = (later - earlier for (_, earlier), (_, later) in itertools.pairwise(self.written))
        return sorted(gaps, reverse=True)[:2]

    def _connect(self, proxy):
        account = self._cluster.topology.accounts.application
        login = {"user": account.user, "password": account.password, "ssl_disabled": True}
        return pymysql.connect(host="127.0.0.1", port=proxy.port, autocommit=True, read_timeout=20, **login)

    def _write(self):
        rows = itertools.count(1)
        while not self._stop.wait(0.02):
            try:
                with self._connect(self.writer) as link:
                    while not self._stop.wait(0.03):
                        row = next(rows)
                        link.cursor().execute("INSERT INTO app.written VALUES (%s, @@port)", (row,))
                        self.written.append((row, time.monotonic()))
            except pymysql.Error, OSError:
                continue

    def _read(self, proxy):
        with self._connect(proxy) as link:
            cursor = link.cursor()
            cursor.execute("SELECT @@port, COUNT(*) FROM app.written")
            return int(cursor.fetchone()[0])

    def _read_all(self):
        while not self._stop.wait(0.1):
            try:
                self.read_from.append(self._read(self.readers))
            except (pymysql.Error, OSError) as error:
                self.read_errors.append((time.strftime("%X"), error))
