"""Runs a lease election in its own process: ``python -m tests.election.seat_process ...``.

While the process is the leader, it keeps appending lines (``Act``) to a log. Each line has the time at which
leadership was checked, on a clock that all processes of the host share, followed by the node, pid, term and
lease deadline. ``SIGTERM`` makes the process release the lease.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from dataclasses import dataclass
from pathlib import Path

from services.host.clock import boottime
from services.leadership.election.lease_election import LeaseElection
from services.store.store import Store
from tests.support.backends.stores import decode_backend


@dataclass(frozen=True)
class Act:
    at: float
    node: str
    pid: int
    term: int
    deadline: float


def read_acts(log: Path) -> list[Act]:
    """Return all complete lines of the log, ordered by time."""
    lines = log.read_text().split("\n")[:-1] if log.exists() else []
    fields = [line.split() for line in lines]
    return sorted(
        (Act(float(at), node, int(pid), int(term), float(until)) for at, node, pid, term, until in fields),
        key=lambda act: act.at,
    )


async def main(backend: str, log: str, node: str, lock: str, length: str, renew: str) -> None:
    store = await Store.open(decode_backend(backend))
    election = LeaseElection(
        store.database, node, length=float(length), renew=float(renew), holds_node_lock=lock == "holds-lock"
    )
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    running = asyncio.create_task(election.run())
    file = os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    print("ready", flush=True)
    while not stop.is_set():
        checked_at = boottime()
        leadership = election.leadership()
        if leadership is not None:
            act = f"{checked_at} {node} {os.getpid()} {leadership.term} {leadership.deadline}\n"
            os.write(file, act.encode())
        await asyncio.sleep(0.005)
    running.cancel()
    await election.release()
    assert election.leadership() is None
    await store.close()
    os.close(file)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
