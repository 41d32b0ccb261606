"""Measure how long a setup has no leader after its leader is killed.

Most setups start a store (a SQLite file, one server, a pair, or a synchronous cluster of three) and three
nodes on loopback. Each round kills all processes of the leader with SIGKILL, and measures the time until
another node returns 200 for /api/leader-check. On a synchronous store, a second series of rounds also kills
the database server that the leader writes to.

With --seats, each node is replaced by a process that runs only the election, and the time ends when another
process may lead. Use it with a synchronous store on a machine that three whole nodes would overload.

The setups "leader" and "node" use a single node on SQLite. They kill its Leader actor, or kill and restart
the whole node, and measure the time until it leads in the next term.

The setup "raft" kills nothing. It reports the longest time without a leader during each routine operation on
three members: a rolling upgrade from the last release, adding a member, removing and replacing the leader,
and rotating the secret and the certificates.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import signal
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

from scripts.benchmarks.comparison import Figures, parse_arguments, run_or_compare
from services.host.clock import boottime
from services.sandbox.binaries import find_mysqld
from tests.support.backends.clusters import SIZE
from tests.support.backends.election_processes import ElectionProcesses
from tests.support.backends.leader_handover import (
    PATIENCE_SECONDS,
    SHARED,
    SharedStore,
    kill_leader,
    nodes_on,
    running_shared_store,
)
from tests.support.backends.synchronous import SETUPS, SynchronousSetup, running_setup, why_no_setup
from tests.support.folders import server_directory
from tests.support.nodes.node import Node
from tests.support.nodes.raft_nodes import RaftNodes
from tests.support.nodes.releases import check_out_last_release
from tests.support.nodes.routine import Routine, times_without_leader
from tests.support.waiting import wait_until

LENGTH, RENEW = 3.0, 1.0  # the lease times of a real node

_REST_SECONDS = 10
"""The pause before each round, because a node that has just started still uses CPU."""

SINGLE_NODE = ("leader", "node")

Round = Callable[[bool], float]


@contextmanager
def rounds_of_nodes(setup: SynchronousSetup | SharedStore) -> Iterator[Round]:
    """Yield a function that times one handover, then restarts the killed leader and database server."""
    with nodes_on(setup) as nodes:

        def play(with_database: bool) -> float:
            lost, _, seconds = kill_leader(setup, nodes, with_database=with_database)
            setup.restore_servers()
            lost.destroy()
            lost.start()
            return seconds

        yield play


@contextmanager
def rounds_of_single_node(victim: str) -> Iterator[Round]:
    """Yield a function that times a single node's recovery after its Leader actor or the node is killed.

    ``victim`` is one of `SINGLE_NODE`.
    """
    with running_shared_store("sqlite") as shared, ExitStack() as cleanups:
        folder = server_directory()
        cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
        node = Node(folder, shared.settings)
        cleanups.callback(node.destroy)
        node.start()

        def newest_term() -> int:
            return max(map(int, re.findall(r"leads with term (\d+)\n", node.log_text)), default=0)

        def play(_with_database: bool) -> float:
            term = wait_until(newest_term, PATIENCE_SECONDS, lambda: node.log_text)
            time.sleep(_REST_SECONDS)
            began = time.monotonic()
            if victim == "leader":
                node.actor("leader").signal(signal.SIGKILL)
            else:
                node.tracker.kill_all()
                node.launch()
            wait_until(lambda: newest_term() > term, PATIENCE_SECONDS, lambda: node.log_text)
            return time.monotonic() - began

        yield play


@contextmanager
def rounds_of_seats(setup: SynchronousSetup) -> Iterator[Round]:
    folder = server_directory()
    seats = ElectionProcesses(setup.backend(0), folder, length=LENGTH, renew=RENEW)
    with ExitStack() as cleanups:
        cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
        cleanups.callback(seats.kill_all)
        for number in range(SIZE):
            seats.start(str(number), backend=setup.backend(number))

        def play(with_database: bool) -> float:
            asked_at = boottime()
            holder = seats.await_act(lambda act: act.at > asked_at, PATIENCE_SECONDS)
            number = int(holder.node)
            database = setup.cluster.servers[setup.writer_of(number)]
            if with_database:
                database.signal_kill()
            os.kill(holder.pid, signal.SIGKILL)
            began = boottime()
            taken = seats.await_act(lambda act: act.term > holder.term, PATIENCE_SECONDS)
            setup.restore_servers()
            seats.start(holder.node, backend=setup.backend(number))
            return taken.at - began

        yield play


@contextmanager
def _rounds(setup: str) -> Iterator[Round]:
    """Yield the function that times one round, for a setup that is not a synchronous cluster."""
    if setup in SINGLE_NODE:
        with rounds_of_single_node(setup) as play:
            yield play
        return
    with running_shared_store(setup) as shared, rounds_of_nodes(shared) as play:
        yield play


def measure(play: Round, *, with_database: bool, rounds: int) -> dict[str, object]:
    took = []
    for _ in range(rounds):
        took.append(play(with_database))
        print(f"{took[-1]:.2f} s", file=sys.stderr, flush=True)
    return {
        "with_database": with_database,
        "median_seconds": round(statistics.median(took), 1),
        "longest_seconds": round(max(took), 1),
        "rounds": rounds,
    }


def _single_node_figures(victim: str, rounds: int) -> Figures:
    with rounds_of_single_node(victim) as play:
        return {"without a leader, s": [play(False) for _ in range(rounds)]}


def routine_gaps(rounds: int) -> dict[str, object]:
    """Return the median and the maximum of each operation's longest time without a leader."""
    longest: dict[str, list[float]] = {}
    for _ in range(rounds):
        with RaftNodes.configured(find_mysqld()) as raft:
            routine, release = raft.routine, raft.folder / "release"
            release.mkdir()
            for node in raft.nodes:
                node.release = check_out_last_release(release)
            routine.use_tls()
            raft.start()
            for name, operation in _operations(routine).items():
                routine.wait_healthy()
                with times_without_leader(raft.nodes) as gaps:
                    operation()
                    time.sleep(2)  # a late election counts, too
                longest.setdefault(name, []).append(max(gaps))
                print(f"{name}: {max(gaps):.2f} s", file=sys.stderr, flush=True)
    return {
        name: {"median_seconds": round(statistics.median(times), 2), "longest_seconds": round(max(times), 2)}
        for name, times in longest.items()
    }


def _operations(routine: Routine) -> dict[str, Callable[[], object]]:
    def upgrade() -> None:
        while old := [node for node in routine.nodes if node.release]:
            routine.install(next((node for node in old if node.leads), old[0]), None)

    return {
        "upgrade": upgrade,
        "add": routine.add,
        "remove": lambda: routine.remove(routine.leader()),
        "replace": lambda: routine.replace(routine.leader(), is_dead=False),
        "rotate_secret": routine.rotate_secret,
        "rotate_certificates": routine.rotate_certificates,
    }


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="scripts/bench leader",
        description=(__doc__ or "").strip(),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("setup", choices=sorted((*SETUPS, *SHARED, *SINGLE_NODE, "raft")))
    parser.add_argument("--seats", action="store_true", help="run only the election, not whole nodes")
    options = parse_arguments(parser, rounds=5)
    if options.against:
        if options.setup not in SINGLE_NODE:
            parser.error(f"--against is for the setups {' and '.join(SINGLE_NODE)}")
        run_or_compare(options, lambda: _single_node_figures(options.setup, options.rounds))
        return 0
    if options.setup == "raft":
        print(json.dumps({"setup": "raft", **routine_gaps(options.rounds)}), flush=True)
        return 0
    if options.setup not in SETUPS:
        if options.seats:
            parser.error("--seats is for synchronous stores")
        with _rounds(options.setup) as play:
            figures = measure(play, with_database=False, rounds=options.rounds)
            print(json.dumps({"setup": options.setup, "seats": False, **figures}), flush=True)
        return 0
    why = why_no_setup(options.setup)
    if why:
        print(why, file=sys.stderr)
        return 1
    rounds_of = rounds_of_seats if options.seats else rounds_of_nodes
    with running_setup(options.setup) as setup, rounds_of(setup) as play:
        for with_database in (False, True):
            figures = measure(play, with_database=with_database, rounds=options.rounds)
            print(json.dumps({"setup": options.setup, "seats": options.seats, **figures}), flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
