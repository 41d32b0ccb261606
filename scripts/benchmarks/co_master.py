"""Measure the failover from a dead co-master to its partner: scripts/bench failover --kind co-master.

Two servers replicate from each other with lossless semi-sync, and the master has one more replica. A client
writes to the master, which is killed. The figures are the same as for any dead master.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from scripts.benchmarks.comparison import Figures
from scripts.benchmarks.failover import Failover, one_failover, report, require_no_loss
from scripts.benchmarks.harness import TABLE, Service, Writer, receives, wait_at_rest, wait_for, wait_settled
from services.sandbox.binaries import find_mariadbd, find_mysqld
from services.sandbox.topology import MySQLTopology, TopologySpec


def run(arguments: argparse.Namespace) -> Figures:
    found = [result for number in range(1, arguments.rounds + 1) for result in _round(number, arguments)]
    figures = report(found)
    require_no_loss(found)
    return figures


def _round(number: int, arguments: argparse.Namespace) -> Iterator[Failover]:
    program = find_mysqld() if arguments.flavour == "mysql" else find_mariadbd()
    with tempfile.TemporaryDirectory(prefix="oc-", dir="/tmp") as name:
        spec = TopologySpec(
            replicas=2, semi_sync="lossless", replica_net_timeout=arguments.replica_net_timeout
        )
        topology = MySQLTopology(program, Path(name) / "t", spec, die_with_parent=True)
        try:
            topology.start().master.execute(TABLE)
            result = _measure(topology, Path(name), arguments)
            print(
                f"round {number}: write after {result.write:.3f} s, replicas after {result.replicas:.3f} s, "
                f"{result.missing} of {result.acknowledged} acknowledged writes missing",
                flush=True,
            )
            yield result
        finally:
            topology.stop()


def _measure(topology: MySQLTopology, folder: Path, arguments: argparse.Namespace) -> Failover:
    account, application = topology.accounts.orchestray, topology.accounts.application
    master, (other, _), servers = topology.master, topology.replicas, list(topology.servers)
    settings: dict[str, object] = {
        "InstancePollSeconds": arguments.poll_seconds,
        "MySQLTopologyUser": account.user,
        "MySQLTopologyPassword": account.password,
        "DiscoverySeeds": [str(master.key)],
        "ReplicationCredentialsQuery": topology.flavour.account_query,
    }
    service = Service(folder, settings)
    writer = Writer(servers, application.user, application.password)
    try:
        wait_settled(service, master, servers)
        reply = service.get(f"make-co-master/{other.host}/{other.port}")
        if not receives(master, other):
            sys.exit(f"bench: {other.key} did not become a co-master: {reply}")
        wait_at_rest(service)
        writer.start()
        wait_for("the first write", lambda: master.port in writer.first_at)
        time.sleep(1.0)
        others = [server for server in servers if server is not master]
        result, successor = one_failover(master, others, service, writer, arguments.how)
        if successor is not other:
            sys.exit(f"bench: {successor.key} was promoted, not the co-master {other.key}")
    except SystemExit:
        print(service.output(), file=sys.stderr)
        raise
    else:
        return result
    finally:
        writer.stop()
        service.stop()
