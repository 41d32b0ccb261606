"""Measure what applications see of a switch: ``scripts/bench clients``. It needs root, for its host name.

The clients run the snippets of docs/deploy/applications.md, without TLS, and one runtime at a time.
"""

from __future__ import annotations

import argparse
import itertools
import statistics
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

from scripts.benchmarks.applications.runtimes import DIRECT, RUNTIMES, Client, build
from services.host.ports import free_port
from services.sandbox import topology
from services.sandbox.binaries import find_mariadbd, find_mysqld
from services.sandbox.server import MySQLServer
from tests.integration.rewind.crashes import await_rejoin, frozen, rewindable_cluster
from tests.integration.routine.routine_jobs import rolling_restart
from tests.support.outside.filled_haproxy import agent_settings, create_check_account, filled_haproxy
from tests.support.waiting import wait_until
from tests.trials.topologies.names import HostNames

_ROUTES = ("haproxy", "name", "list")
_EVENTS = ("takeover", "crash", "hang", "rolling-restart")
_HAVE_LISTS = ("java", "node")
_NAME = "primary"
_WATCH_SECONDS = 6
_JAVA_CACHE_SECONDS = 31


class Seen(NamedTuple):
    pause: float
    """Infinite if the client did not write again while it was watched."""
    errors: Counter[str]
    lost: int


class Site:
    """Three servers with one port on different addresses, a node, HAProxy, and a name that a hook moves."""

    def __init__(self, arguments: argparse.Namespace, folder: Path, cleanup: ExitStack) -> None:
        HostNames(folder).add(_NAME)
        self.folder, self._port, numbers = folder, free_port(), itertools.count(2)

        def addressed_server(*values: Any, **named: Any) -> MySQLServer:
            server = MySQLServer(*values, **named)
            server.host, server.port = f"127.0.0.{next(numbers)}", self._port
            server.options["server-id"] = server.host[-1]
            (folder / server.host).symlink_to(server.folder)
            return server

        with patch.object(topology, "MySQLServer", addressed_server):
            mysqld = find_mysqld() if arguments.flavour == "mysql" else find_mariadbd()
            self.cluster = cluster = cleanup.enter_context(rewindable_cluster(mysqld))
        # One byte is overwritten, so that lookups never see half a file.
        offset = (folder / "hosts").read_bytes().index(f" {_NAME}\n".encode()) - 1
        with (folder / "hosts").open("r+b") as hosts:
            hosts.seek(offset)
            hosts.write(cluster.servers[0].host[-1].encode())
        hook = f"printf %s $ORC_SUCCESSOR_HOST | dd of={folder}/hosts bs=1 skip=8 seek={offset} conv=notrunc"
        create_check_account(cluster)
        cluster.start_node(
            **agent_settings(),
            RejoinByRewind=True,
            CloseConnectionsAfterTakeover=True,
            PostMasterFailoverProcesses=[hook],
        ).wait_settled()
        cluster.supervise(delay=0.1)
        self._proxy = cleanup.enter_context(filled_haproxy(cluster.node.url, folder))

    def start_client(self, command: Sequence[str], route: str, *, has_defaults: bool) -> Client:
        master, account = self.cluster.master(), self.cluster.topology.accounts.application
        servers = sorted(self.cluster.servers, key=lambda server: (server is not master, server.host))
        listed = ",".join(server.host for server in servers)
        environment = {
            "DB_HOSTS": {"haproxy": "127.0.0.1", "name": _NAME}.get(route, listed),
            "DB_PORT": str(self._proxy.port if route == "haproxy" else self._port),
            "DB_USER": account.user,
            "DB_PASSWORD": account.password,
            "DEFAULTS": "1" if has_defaults else "",
        }
        return Client(DIRECT if route == "direct" else command, self.folder, environment)

    @contextmanager
    def after(self, event: str) -> Iterator[MySQLServer]:
        """Cause the event, and yield the new master. Afterwards wait until the cluster is whole again."""
        cluster, old = self.cluster, self.cluster.master()
        with ExitStack() as fault:
            if event == "takeover":
                cluster.node.api(f"graceful-master-takeover-auto/{old.host}/{old.port}")
            elif event == "rolling-restart":
                done = rolling_restart(cluster, command=f"kill $(cat {self.folder}/{{host}}/mysqld.pid)")
                assert done.returncode == 0, done.stderr
            elif event == "crash":
                fault.enter_context(cluster.kept_down(old))
                old.signal_kill()
            else:
                fault.enter_context(frozen(old))
            time.sleep(4 if event == "hang" else 0.6)  # looking earlier would compete with the failover
            new = cluster.master([server for server in cluster.servers if server is not old])
            yield new
        await_rejoin(cluster, old, new)


def await_writes(clients: Sequence[Client], seconds: float) -> None:
    now = time.time()
    wait_until(lambda: all(client.has_written_since(now) for client in clients), seconds, "no writes")


def judge(client: Client, master: MySQLServer, switched_at: float) -> Seen:
    attempts = sorted(client.attempts())
    written = [attempt for attempt in attempts if attempt.outcome == "ok"]
    rows = {attempt.row for attempt in written}
    stored = master.query("SELECT id FROM app.written WHERE id BETWEEN %s AND %s", (min(rows), max(rows)))
    pause = max(later.at - earlier.at for earlier, later in itertools.pairwise(written))
    return Seen(
        pause if written[-1].at > switched_at else float("inf"),
        Counter(attempt.outcome for attempt in attempts if attempt.outcome != "ok"),
        len(rows - {row["id"] for row in stored}),
    )


def one_round(site: Site, clients: dict[str, Client], event: str, watch_seconds: float) -> dict[str, Seen]:
    await_writes([*clients.values()], 60)
    time.sleep(0.5)
    for client in clients.values():
        client.forget()
    time.sleep(0.3)
    with site.after(event) as master:
        switched_at = time.time()
        with suppress(AssertionError):
            await_writes([*clients.values()], watch_seconds)
        return {route: judge(client, master, switched_at) for route, client in clients.items()}


def measure(site: Site, runtime: str, arguments: argparse.Namespace) -> None:
    command = build(runtime, site.folder, arguments.driver_jar)
    routes = ["direct", *(route for route in arguments.routes if route != "list" or runtime in _HAVE_LISTS)]
    again = _JAVA_CACHE_SECONDS if arguments.defaults and runtime == "java" else 0
    site.cluster.reload(CloseConnectionsAgainAfterSeconds=again)
    clients: dict[str, Client] = {}
    with ExitStack() as cleanup:
        for event in arguments.events:
            results = defaultdict(list)
            for _ in range(arguments.rounds):
                for route in set(routes) - clients.keys():
                    clients[route] = site.start_client(command, route, has_defaults=arguments.defaults)
                    cleanup.callback(clients[route].stop)
                for route, seen in one_round(site, clients, event, _WATCH_SECONDS + again).items():
                    results[route].append(seen)
                    if route == "list" or seen.pause == float("inf"):  # a list must begin with the master
                        clients.pop(route).stop()
            for route in routes:
                print_row(f"{runtime:8}{event:17}{route:9}", results[route])


def print_row(label: str, rounds: Sequence[Seen]) -> None:
    pauses, codes = [seen.pause for seen in rounds], sum((seen.errors for seen in rounds), Counter[str]())
    errors, lost = (
        statistics.median(seen.errors.total() for seen in rounds),
        sum(seen.lost for seen in rounds),
    )
    figures = f"{statistics.median(pauses):9.3f}{max(pauses):9.3f}{errors:8g}{lost:6}".replace(
        "  inf", "never"
    )
    print(f"{label}{figures}  {' '.join(sorted(codes))}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench clients", description=__doc__)
    parser.add_argument("--flavour", choices=("mysql", "mariadb"), default="mysql")
    for name, choices in (("runtimes", RUNTIMES), ("routes", _ROUTES), ("events", _EVENTS)):
        parser.add_argument(f"--{name}", nargs="+", choices=choices, default=choices, help="(all)")
    parser.add_argument("--rounds", type=int, default=10, metavar="N", help="of each event (10)")
    parser.add_argument("--defaults", action="store_true", help="use the pools' default settings")
    parser.add_argument("--driver-jar", default="", metavar="FILE", help="another JDBC driver than Debian's")
    arguments = parser.parse_args()
    with ExitStack() as cleanup:
        site = Site(arguments, Path(cleanup.enter_context(tempfile.TemporaryDirectory())), cleanup)
        print(
            f"{'medians of the rounds':34}{'pause, s':>9}{'longest':>9}{'errors':>8}{'lost':>6}  error codes"
        )
        for runtime in arguments.runtimes:
            measure(site, runtime, arguments)


if __name__ == "__main__":
    main()
