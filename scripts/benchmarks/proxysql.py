"""Measure pauses and errors of clients behind the ProxySQL stand-in, during takeovers and failovers.

Takeovers are measured with and without holding the clients' traffic.
"""

from __future__ import annotations

import argparse
import statistics
from collections import defaultdict
from collections.abc import Callable, Iterator

from scripts.benchmarks.comparison import Figures
from services.sandbox.binaries import Mysqld, find_mariadbd, find_mysqld
from services.sandbox.topology import TopologySpec
from tests.support.mysql.writing_client import TABLE
from tests.support.nodes.node import run_watched_cluster
from tests.support.outside.proxysql import ADMIN, WRITERS, Clients, ProxySQLStandIn, writing_through
from tests.support.waiting import wait_until

_CLIENTS = 4


def run(arguments: argparse.Namespace) -> Figures:
    mysqld = find_mysqld() if arguments.flavour == "mysql" else find_mariadbd()
    seen = defaultdict(list)
    for _ in range(arguments.rounds):
        for what, clients in _round(mysqld):
            seen[what].append(clients)
    for what, rounds in seen.items():
        pauses, errors = (
            [result.longest_pause for result in rounds],
            sum(len(result.errors) for result in rounds),
        )
        print(
            f"{what:20} pause: median {statistics.median(pauses):.3f} s, max {max(pauses):.3f} s;",
            errors,
            "errors",
        )
    return {f"{what}: pause, s": [result.longest_pause for result in rounds] for what, rounds in seen.items()}


def _round(mysqld: Mysqld) -> Iterator[tuple[str, Clients]]:
    with run_watched_cluster(mysqld, TopologySpec(replicas=2, semi_sync="lossless")) as watched:
        node, topology = watched.node, watched.topology
        first, second, third = topology.servers
        first.execute(TABLE)
        with ProxySQLStandIn(topology.accounts.application) as proxy:
            proxy.fill(first.key)
            node.configure(
                ProxySQLAdminAddress=proxy.address,
                ProxySQLAdminUser=ADMIN.user,
                ProxySQLAdminPassword=ADMIN.password,
                ProxySQLWriterHostgroup=WRITERS,
                ReplicationCredentialsQuery=topology.flavour.account_query,
            )
            for what, drain, old, new in (
                ("takeover", 1000, first, second),
                ("takeover, not held", 0, second, first),
            ):
                node.configure(ProxySQLDrainMilliseconds=drain)
                node.api("reload-configuration")
                wait_until(lambda: proxy.statements, 30)
                path = f"graceful-master-takeover/{old.host}/{old.port}/{new.host}/{new.port}"
                yield what, _during(proxy, lambda path=path: node.api(path))
                node.wait_settled(new, [old, third])
            wait_until(lambda: node.instances()[str(first.key)]["SemiSyncMasterClients"] == 2, 30)
            yield "failover", _during(proxy, first.kill)


def _during(proxy: ProxySQLStandIn, change: Callable[[], object]) -> Clients:
    with writing_through(*[proxy] * _CLIENTS) as clients:
        clients.wait_for_writes()
        clients.longest_pause = 0.0  # ignore the time that the logins took
        change()
        clients.wait_for_writes()
    return clients
