"""A leader in its own process, on a real store, that kills or stops itself at a chosen point.

Run ``python -m tests.support.changes.leader_process FILE``, where the file holds pickled `LeaderOptions`. The
process takes the lease, completes or voids the recoveries of an earlier term, recovers the failed master
unless it has been replaced, and prints a `Report` as JSON. With ``rejoins``, the failed master has been
replaced and is up again, and the process makes it a replica.

``ends_at`` names the point: ``write:3`` is the recovery's third write to the store, not counting its
registration; ``statement:START REPLICA`` is the first statement that contains this text; ``resolve`` is the
end of the recovery. ``when`` is ``before`` or ``after`` that point.
"""

from __future__ import annotations

import asyncio
import json
import os
import pickle
import signal
import sys
import time
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import asdict, dataclass, field, replace
from itertools import count
from pathlib import Path
from typing import Any

import structlog

from services.analysis import AnalysisPolicy, analyze
from services.changes.cluster_view import ClusterView
from services.changes.errors import ChangeRefusedError
from services.changes.journal.store_journal import FACTS_KIND
from services.changes.steps.fencing import is_fenced
from services.config import Settings, settings_for_demo
from services.healing.returning_servers import ReturningServers
from services.healing.self_healing import SelfHealing
from services.host.clock import boottime
from services.host.times import utc_now
from services.leadership.election.lease_election import LeaseElection
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.keys import InstanceKey
from services.model.topology.merging import merge
from services.model.topology.tree import ClusterIdentity, TreePolicy, derive
from services.mysql.connection import Login
from services.mysql.errors import MySQLError
from services.mysql.polling.poll import PolledServer
from services.mysql.session import FencedSession, LeaderLease
from services.operations.service import OperationService
from services.planning.operations.request import OperationRequest
from services.planning.rejoin.rejoin import REJOIN
from services.recovery.coordinator import Coordinator
from services.store.store import Store
from tests.support.changes.coordinators import RecordingObserver, build_coordinator
from tests.support.waiting import MARGIN, wait_until_async

CLUSTER = "cluster-of-the-test"
_RESUME_SECONDS = 30.0


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderOptions:
    """The input of the process. ``seen`` is the last healthy state of the topology."""

    database: Path
    login: Login
    failed: InstanceKey
    seen: tuple[Instance, ...]
    node_id: str = "node"
    ends_at: str = ""
    when: str = "before"
    ending: signal.Signals = signal.SIGKILL
    settings: tuple[tuple[str, object], ...] = ()
    rejoins: bool = False
    exit_after_file: Path | None = None
    """If set, the process does not exit until this file exists and its hooks have finished."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """The outcome of the process. ``messages`` lists the events."""

    term: int
    master: str
    open_recoveries: int
    error: str = ""
    messages: list[str] = field(default_factory=list)


class PollingObserver(RecordingObserver):
    """An observer that polls the real servers when the coordinator asks for a fresh view."""

    def __init__(self, order: LeaderOptions, store: Store) -> None:
        super().__init__()
        self._order = order
        self._store = store
        self.registered: dict[InstanceKey, str] = {}
        """The promotion rules that the Topology actor would know by now."""

    async def fresh_view_of(self, key: InstanceKey, others: tuple[InstanceKey, ...] = ()) -> ClusterView:
        now = time.monotonic()
        instances = [
            merge(
                replace(instance, seen_at=now),
                await _observed(instance, self._order.login),
                now=now,
                utc=utc_now(),
            )
            for instance in self._order.seen
        ]
        identity = ClusterIdentity(id=CLUSTER, master_key=await _master(self._store))
        topology = derive(instances, [identity], TreePolicy(), now)
        cluster = topology.cluster_of(key)
        assert cluster is not None
        rules = {key: {"promotion_rule": rule} for key, rule in self.registered.items()}
        found = tuple(
            replace(instance, **rules.get(instance.key, {})) for instance in topology.instances.values()
        )
        return ClusterView(cluster=cluster, instances=found, findings=())

    async def poll(self, key: InstanceKey) -> Instance:
        found = (await self.fresh_view_of(key)).instance(key)
        assert found is not None
        return found


class ElectionLease:
    """A lease that is valid while the election holds the given term."""

    setup = "test"

    def __init__(self, election: LeaseElection, term: int) -> None:
        self.term = term
        self._election = election

    holder = "test"

    def rivalled(self, where: InstanceKey) -> None:
        self.superseded(where)

    def superseded(self, where: InstanceKey) -> None:
        return

    def remaining_seconds(self) -> float:
        held = self._election.leadership()
        return held.deadline - boottime() if held is not None and held.term == self.term else 0.0


def settings_of(order: LeaderOptions) -> Settings:
    account = {
        "MySQLTopologyUser": order.login.user,
        "MySQLTopologyPassword": order.login.password,
        "ReasonableReplicationLagSeconds": 1,
        **dict(order.settings),
    }
    return settings_for_demo(order.database, overrides=account).settings


async def view_of(seen: tuple[Instance, ...], failed: InstanceKey, login: Login) -> ClusterView:
    """Build the cluster view as the Topology actor would: replicas freshly polled, the master down."""
    now = time.monotonic()
    instances = []
    for known in seen:
        if known.key == failed:
            observation = Observation(key=known.key, outcome=CheckOutcome.REFUSED, error="connection refused")
        else:
            observation = await _observed(known, login)
        instances.append(merge(replace(known, seen_at=now), observation, now=now, utc="2026-11-23T08:00:00Z"))
    identity = ClusterIdentity(id=CLUSTER, master_key=failed)
    topology = derive(instances, [identity], TreePolicy(), now)
    cluster = topology.cluster_of(failed)
    assert cluster is not None
    return ClusterView(
        cluster=cluster,
        instances=topology.instances_of(cluster),
        findings=analyze(topology, AnalysisPolicy()),
    )


async def _observed(known: Instance, login: Login) -> Observation:
    try:
        polled = await PolledServer.connect(known.key, login, timeout=2)
        instance = await polled.poll(timeout=2)
        await polled.connection.close()
    except MySQLError as error:
        outcome = getattr(error, "outcome", CheckOutcome.FAILED)
        return Observation(key=known.key, outcome=outcome, error=str(error))
    return Observation(key=known.key, outcome=CheckOutcome.OK, instance=instance)


async def actionable_view(order: LeaderOptions) -> ClusterView:
    """Return the cluster view once the replicas have noticed that their master is gone."""
    deadline = time.monotonic() + 10 * MARGIN
    while True:
        view = await view_of(order.seen, order.failed, order.login)
        if any(found.actionable and found.analyzed_instance_key == order.failed for found in view.findings):
            return view
        assert time.monotonic() < deadline, f"nothing is to be done about {order.failed}: {view.findings}"
        await asyncio.sleep(0.02)


def install_stop_point(order: LeaderOptions, store: Store) -> None:
    """Make this process kill or stop itself at the point that ``ends_at`` names."""
    what, _, which = order.ends_at.partition(":")

    def around(
        work: Callable[..., Awaitable[Any]], is_stop_point: Callable[..., bool]
    ) -> Callable[..., Awaitable[Any]]:
        async def wrapped(*arguments: Any, **more: Any) -> Any:
            here = is_stop_point(*arguments, **more)
            if here and order.when == "before":
                os.kill(os.getpid(), order.ending)
            result = await work(*arguments, **more)
            if here and order.when == "after":
                os.kill(os.getpid(), order.ending)
            return result

        return wrapped

    numbers = count(1)
    if what == "write":

        def is_nth(first: Any, *_: Any, **__: Any) -> bool:
            """Count writes, except notes: those are written in the background, in any number of batches."""
            return getattr(first, "kind", "") != FACTS_KIND and next(numbers) == int(which)

        writes = ((store.journal, "write"), (store.clusters, "promote"), (store.recoveries, "resolve"))
        for part, name in writes:
            setattr(part, name, around(getattr(part, name), is_nth))
    elif what == "resolve":
        store.recoveries.resolve = around(  # type: ignore[method-assign]
            store.recoveries.resolve, lambda *_, **__: True
        )
    elif what == "statement":

        def is_first_match(_session: FencedSession, statements: Sequence[str], *_: Any, **__: Any) -> bool:
            return any(which in sql for sql in statements) and next(numbers) == 1

        FencedSession._guarded = around(FencedSession._guarded, is_first_match)  # type: ignore[method-assign]
        FencedSession.act_and_read = around(
            FencedSession.act_and_read, lambda session, sql, *_, **__: is_first_match(session, [sql])
        )


async def lead(order: LeaderOptions) -> Report:
    store = await Store.open(order.database)
    election = LeaseElection(store.database, order.node_id, holds_node_lock=True)
    seat = asyncio.ensure_future(election.run())
    held = await wait_until_async(election.leadership, 20, "the lease is taken")
    settings, events = settings_of(order), PollingObserver(order, store)

    def lease() -> LeaderLease | None:
        now = election.leadership()
        return ElectionLease(election, now.term) if now is not None else None

    coordinator = build_coordinator(
        store, settings=lambda: settings, lease=lease, observer=events, node_id=order.node_id
    )
    coordinator.elected()
    operator = OperationService(coordinator)
    install_stop_point(order, store)
    error = ""
    try:
        await _complete_open_recoveries(store, coordinator)
        if order.rejoins:
            events.messages.append(f"taken up: {_state(await events.poll(order.failed))}")
            await _rejoin(
                order, SelfHealing(coordinator, lambda: settings, operator, _spawn).returning, events, lease
            )
        elif await _master(store) == order.failed:
            view = await actionable_view(order)
            finding = next(
                finding for finding in view.findings if finding.analyzed_instance_key == order.failed
            )
            await coordinator.recover_now(view, finding)
    except (ChangeRefusedError, TimeoutError) as failure:
        error = str(failure)
    if order.exit_after_file is not None:
        await wait_until_async(order.exit_after_file.exists, 20, f"{order.exit_after_file} is there")
        await wait_until_async(lambda: not coordinator.runner.hooks._running, 20, "the hooks have ended")
    report = Report(
        term=held.term,
        master=str(await _master(store)),
        open_recoveries=len(await store.journal.open_recoveries()),
        error=error,
        messages=events.messages,
    )
    await coordinator.stop()
    seat.cancel()
    await asyncio.wait({seat})
    await election.release()
    await store.close()
    return report


async def _complete_open_recoveries(store: Store, coordinator: Coordinator) -> None:
    deadline = time.monotonic() + _RESUME_SECONDS
    await coordinator.resume_open()
    while await store.journal.open_recoveries():
        if time.monotonic() > deadline:
            raise TimeoutError("a recovery stays open")
        await asyncio.sleep(0.02)
        await coordinator.resume_open()


async def _rejoin(
    order: LeaderOptions,
    deposed: ReturningServers,
    events: PollingObserver,
    lease: Callable[[], LeaderLease | None],
) -> None:
    """Fence the deposed master and make it a replica, as the leader does once it is reachable."""
    acting = lease()
    assert acting is not None
    old = await events.poll(order.failed)
    while not is_fenced(old):
        await deposed.answered(old, acting)
        old = await events.poll(order.failed)
    if not old.is_replica:
        await deposed.rejoin(OperationRequest(name=REJOIN, key=order.failed, by="the test"), acting)


def _state(server: Instance) -> str:
    source = f"replicates from {server.master_key}" if server.is_replica else "has no source"
    return f"{source}, {'read-only' if server.read_only else 'writable'}"


def _spawn(work: Coroutine[Any, Any, None]) -> None:
    raise AssertionError("RejoinPolicy is none: nothing begins by itself")


async def _master(store: Store) -> InstanceKey:
    (record,) = await store.clusters.load()
    return record.master_key


if __name__ == "__main__":
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    given = pickle.loads(Path(sys.argv[1]).read_bytes())
    print(json.dumps(asdict(asyncio.run(lead(given)))), flush=True)
