"""The lower bound of a failover: a script that has its connections ready and checks nothing."""

from __future__ import annotations

import contextlib
import os
import select
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from scripts.benchmarks.harness import Writer, all_receive, connect, wait_for
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology
from tests.support.hosts.namespaces import Namespace


def bare_failover(topology: MySQLTopology, far: Namespace | None) -> Iterator[float]:
    """Fail over twice, and yield the seconds from each kill until another server acknowledges a write."""
    master, *others = topology.servers
    account = topology.accounts.application
    writer = Writer(list(topology.servers), account.user, account.password)
    writer.start()
    try:
        for _ in range(2):
            yield _replace(topology, master, others, writer, far)
            master, *others = others
    finally:
        writer.stop()


def _replace(
    topology: MySQLTopology,
    master: MySQLServer,
    others: list[MySQLServer],
    writer: Writer,
    far: Namespace | None,
) -> float:
    successor, *rest = others
    source = "master" if topology.flavour.name == "mariadb" else "source"
    with far.inside() if far else contextlib.nullcontext():
        watched, *connections = (
            connect(server, topology.accounts.orchestray) for server in (master, *others)
        )
    change = (
        f"CHANGE {'MASTER' if source == 'master' else 'REPLICATION SOURCE'} TO "
        f"{source}_host = '{successor.host}', {source}_port = {successor.port}"
    )
    stop = "STOP REPLICA" if source == "master" else "STOP REPLICA IO_THREAD"
    timeout = master.variable(f"rpl_semi_sync_{source}_timeout")
    successor.execute(f"SET GLOBAL rpl_semi_sync_{source}_timeout = {timeout}")
    time.sleep(1.0)
    with ThreadPoolExecutor(len(others)) as threads:
        killed_at = time.perf_counter()
        os.kill(master.pid, signal.SIGKILL)
        select.select([watched._sock], [], [], 10)
        list(threads.map(lambda link: link.query(stop), connections))
        connections[0].query(f"SET GLOBAL rpl_semi_sync_{source}_enabled = 1, GLOBAL read_only = 0")
        list(threads.map(lambda link: (link.query(change), link.query("START REPLICA")), connections[1:]))
    wait_for("a write elsewhere", lambda: successor.port in writer.first_at, 0.01)
    wait_for("the replicas", lambda: all_receive(rest, successor))
    return writer.first_at[successor.port] - killed_at
