"""Kills the dump thread that an unreachable semi-sync replica has left on a master with lossless semi-sync.

The thread can outlive its replica by minutes, and a failover is refused while the master counts it as a
client. It is killed once per outage: a replica that is actually up reconnects immediately and still counts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence

from services.changes.cluster_locks import ClusterLocks
from services.changes.cluster_view import ClusterView
from services.changes.errors import ClusterLockedError
from services.config import Settings
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.records.recoveries import ReportEvent
from services.mysql.clients.processes import (
    Process,
)
from services.mysql.connection import Connection
from services.mysql.errors import MySQLError
from services.mysql.protocol.server_identity import resolved_name
from services.mysql.session import FencedSession, LeaderLease, LeaseEndedError
from services.planning.semi_sync.commit_holders import absent_but_connected_replicas
from services.policies.logins import polling_login

_LOOKUP_SECONDS = 1.0


class StaleDumpThreads:
    """Finds and kills stale dump threads. Runs on the leader's event loop."""

    def __init__(self, settings: Callable[[], Settings], locks: ClusterLocks, event: ReportEvent) -> None:
        self._settings = settings
        self._locks = locks
        self._event = event
        self._handled: dict[InstanceKey, float] = {}  # by replica: when it was last seen before the kill
        self._tasks: dict[str, asyncio.Task[None]] = {}

    def start_killing(self, view: ClusterView, lease: LeaderLease) -> None:
        """Start killing the stale dump threads on the cluster's master in the background."""
        master, cluster_id = view.instance(view.cluster.master_key), view.cluster.id
        if master is None or cluster_id in self._tasks:
            return
        absent = absent_but_connected_replicas(master, view.replicas_of(master.key))
        if any(self._handled.get(replica.key) != replica.seen_at for replica in absent):
            task = self._tasks[cluster_id] = asyncio.ensure_future(self._kill(view, absent, lease))
            task.add_done_callback(lambda _: self._tasks.pop(cluster_id))

    async def _kill(self, view: ClusterView, absent: Sequence[Instance], lease: LeaderLease) -> None:
        if any(await asyncio.gather(*map(self._has_returned, absent))):
            return  # its thread is a new one, and its next poll ends its absence
        master, names = view.cluster.master_key, ", ".join(str(replica.key) for replica in absent)
        others = [replica for replica in view.replicas_of(master) if replica not in absent]
        hosts, other_hosts = await asyncio.gather(_names_and_addresses(absent), _names_and_addresses(others))
        try:
            with self._locks.hold(view.cluster.id, f"the dump thread check for {names}"):
                self._handled |= {replica.key: replica.seen_at for replica in absent}
                session = await FencedSession.open(master, polling_login(self._settings()), lease)
                try:
                    threads = find_dump_threads(await session.processes(), absent, hosts, other_hosts)
                    for thread in threads:
                        await session.act(f"KILL {thread}", step="absent-replica")
                finally:
                    await session.close()
        except ClusterLockedError:
            return  # the next view of the cluster arrives in a second
        except (MySQLError, LeaseEndedError) as error:
            outcome = f"its dump thread could not be killed: {error}"
        else:
            outcome = (
                "killed its dump thread"
                if threads
                else f"find its Binlog Dump thread in SHOW PROCESSLIST on {master}, and KILL it"
            )
        message = (
            f"{names} is unreachable but still connected to {master}, which blocks a failover: {outcome}"
        )
        self._event("analysis", message, master, view.cluster.name)

    async def _has_returned(self, replica: Instance) -> bool:
        if replica.last_check_outcome in (CheckOutcome.STALLED, CheckOutcome.FAILED):
            return False  # a server whose polls hang may well accept a login
        try:
            connection = await Connection.open(
                replica.key, polling_login(self._settings()), timeout=_LOOKUP_SECONDS
            )
        except MySQLError:
            return False
        connection.abort()
        return True

    async def stop(self) -> None:
        tasks = list(self._tasks.values())
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks, timeout=2.0)


def find_dump_threads(
    processes: Sequence[Process],
    absent: Sequence[Instance],
    hosts: Collection[str],
    other_hosts: Collection[str],
) -> list[int]:
    """Return the absent replicas' dump thread ids, matched by account and address, or else by elimination.

    Replicas that share an address cannot be distinguished; those that are up reconnect.
    """
    users = {replica.replication_user for replica in absent}
    origins = {
        one.id: one.origin.strip("[]") for one in processes if one.is_dump_thread and one.user in users
    }
    unexplained = [thread for thread, host in origins.items() if host not in other_hosts]
    by_address = [thread for thread, host in origins.items() if host in hosts]
    is_behind_nat = len({origins[thread] for thread in unexplained}) == 1
    return by_address or (unexplained if is_behind_nat or len(unexplained) <= len(absent) else [])


async def _names_and_addresses(replicas: Sequence[Instance]) -> set[str]:
    names = {key.hostname for replica in replicas for key in (replica.key, *replica.also_known_as)}
    addresses = await asyncio.gather(*(resolved_name(name, "ip", timeout=_LOOKUP_SECONDS) for name in names))
    return names | set(filter(None, addresses))
