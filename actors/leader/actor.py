"""The Leader: takes part in the election, and runs the recoveries.

Holds the lease in the store or the raft member (see ``elections``), and the running recoveries; one per node,
on the head, exclusive by a file lock that it holds for life. It promises: decisions about one cluster
are strictly serial; nothing is done without a term whose deadline lies ahead; what it had begun when it died
is completed or voided by the next term, from the journal. It supervises Topology.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Mapping
from dataclasses import replace
from typing import Any, TypeVar

from actors.actor_names import LEADER_LOCK
from actors.handles import best_effort
from actors.leader.links import LeaderLinks
from actors.leader.running import RunningLeader
from actors.leadership import Clock
from actors.logs import configure_logging
from actors.spec import Configuration, NodeSpec
from actors.supervision import ORPHAN_SECONDS
from actors.tasks import Periodic, until_started
from services.changes.cluster_view import ClusterView
from services.changes.errors import ChangeRefusedError, TryAgainError
from services.changes.reasons import OBSERVING
from services.host.process_lock import ProcessLock
from services.host.tasks import TaskSet
from services.host.times import utc_now
from services.integrations.publish.key_values import KeyValueError
from services.integrations.publish.masters import PublishedMaster
from services.leadership.election.raft_election import RaftElection
from services.leadership.raft.errors import RaftError
from services.leadership.raft.from_settings import member_id
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey, InvalidInstanceKeyError
from services.model.records.recoveries import AuditEntry
from services.model.request_errors import (
    NotLeaderError,
    RefusedError,
    RequestUnconfirmedError,
    UnavailableError,
)
from services.planning.operations.kinds import Driver, kind_of
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.recovery.reason_events import NotRecovered
from services.registrations import Request, RequestContext
from services.store.errors import StoreError, StoreTimeoutError
from services.store.recoveries import RecoveryFilter

__all__ = ["LeaderActor", "stored"]

T = TypeVar("T")

_ATTEMPTS = 3
"""For a requested recovery: another one may be running, and end without a promotion."""


class LeaderActor:
    """See the module. Calls made before it has started raise UnavailableError."""

    def __init__(self, spec: NodeSpec) -> None:
        configure_logging()
        self._spec = spec
        self._state = "is starting"
        self._lock = ProcessLock(spec.folder / LEADER_LOCK)
        self._periodic = Periodic()
        self._links = LeaderLinks(self._periodic)
        self._configuration: Configuration | None = None
        self._started: RunningLeader | None = None
        self._operations = TaskSet()
        self._main_task = asyncio.ensure_future(until_started(self._start, self._failed_to_start))

    def __repr__(self) -> str:
        return "Leader"

    # life

    def _failed_to_start(self, why: str) -> None:
        self._state = why

    async def _start(self) -> None:
        await self._lock.acquire(patience=ORPHAN_SECONDS)
        self._configuration = Configuration(self._spec)
        running = await RunningLeader.open(self._spec, self._configuration, self._links, self._periodic)
        try:
            await running.start()
        except BaseException:
            await running.stop()
            raise
        self._started, self._state = running, ""

    async def ping(self) -> str:
        return self._state

    async def stop(self) -> None:
        """Give the lease back, so that another node may act at once."""
        self._main_task.cancel()
        self._periodic.stop()
        if self._started is not None:
            await self._started.stop()
        else:
            await asyncio.wait({self._main_task})

    async def adopt_configuration(self) -> None:
        """Take over what Topology has put in force. While this is starting it may have been read already."""
        if self._configuration is not None:
            self._configuration.adopt()
        if self._started is not None:
            self._started.reloaded()

    def _running(self) -> RunningLeader:
        if self._started is None:
            raise UnavailableError(f"the Leader {self._state}")
        return self._started

    def _acting(self) -> RunningLeader:
        """For changes. Raises UnavailableError or NotLeaderError."""
        running = self._running()
        if running.election_loop.mandate() is None:
            holder = running.election.current_holder()
            raise NotLeaderError(f"this node does not lead; {holder.node_id if holder else 'nobody'} does")
        return running

    # for Topology

    async def consider(self, view: ClusterView) -> NotRecovered:
        """Recover what is to be recovered in this cluster. Idempotent: what is under way or refused is not
        begun again.

        Returns why nothing is done about the other problems there.
        """
        return self._started.consider(view) if self._started is not None else ()

    async def fence_deposed(self, instance: Instance) -> None:
        """As `RunningLeader.fence_deposed`."""
        if self._started is not None:
            await self._started.fence_deposed(instance)

    async def agree(self, command: bytes) -> Any:
        """Have a change of the store agreed on in raft. Returns and raises as the store does."""
        return await self._raft_election().propose(command)

    # recoveries

    async def recover(self, key: InstanceKey, candidate: InstanceKey | None, skip_hooks: bool) -> InstanceKey:
        """Recover a failed server on request. Raises RefusedError."""
        running = self._acting()
        for attempt in range(_ATTEMPTS):
            fresh = attempt > 0
            view = await (running.observer.fresh_view_of(key) if fresh else self._links.topology.view_of(key))
            finding = next((f for f in view.findings if f.analyzed_instance_key == key), None)
            if finding is None:
                raise RefusedError(f"Recovery not attempted: nothing is wrong with {key}", key)
            try:
                return await running.coordinator.recover_now(
                    view, finding, candidate or NO_KEY, skip_hooks=skip_hooks
                )
            except ChangeRefusedError as error:
                refused = RefusedError(
                    f"Recovery not attempted, or attempted but no instance promoted: {error}", key
                )
                if not isinstance(error, TryAgainError):
                    break
        raise refused

    async def operate(self, request: OperationRequest, dry_run: bool) -> OperationResult:
        """Carry out a requested operation, or only plan it. Raises RefusedError."""
        running = self._acting()
        mandate = running.election_loop.mandate()
        if mandate is None:
            raise NotLeaderError("this node is no longer the leader")
        named = {request.other} - {NO_KEY}

        def view_of(others: tuple[InstanceKey, ...]) -> Awaitable[ClusterView]:
            return running.observer.fresh_view_of(request.key, (*named, *others))

        if kind_of(request.name).driver is Driver.REBUILD:
            operation = running.healing.rebuilds.request(request, mandate, dry_run=dry_run)
        elif await stored(running.healing.returning.is_about_one(request)):
            operation = running.healing.returning.rejoin(request, mandate, dry_run=dry_run)
        else:
            operation = running.operations.run(request, mandate, view_of, dry_run=dry_run)
        work = self._operations.start(stored(operation))  # it goes on when the caller has gone
        try:
            result = await asyncio.shield(work)
        except ChangeRefusedError as error:
            raise RefusedError(str(error)) from None
        if dry_run or result.instances:
            return result
        view = await running.observer.fresh_view_of(request.key, result.plan.servers)
        shown = {request.key, *result.plan.servers}
        return replace(result, instances=tuple(one for one in view.instances if one.key in shown))

    async def cancel_operation(self, uid: str, by: str) -> None:
        """As ``Coordinator.cancel``. Raises RefusedError."""
        running = self._acting()
        if not await stored(running.coordinator.cancel(uid, by)):
            raise RefusedError(f"no operation with the uid {uid} runs")

    async def acknowledge(self, which: RecoveryFilter, comment: str, owner: str) -> int:
        running = self._acting()
        number = await stored(
            running.store.recoveries.acknowledge(which, owner=owner, comment=comment, at=utc_now())
        )
        running.coordinator.acknowledged()
        return number

    async def stand_by(self, keys: tuple[InstanceKey, ...]) -> None:
        """Keep idle connections to these replicas."""
        self._periodic.spawn(self._running().coordinator.stand_by(keys))

    # key-value stores and proxies

    async def masters(
        self, version: str, masters: tuple[PublishedMaster, ...] | None
    ) -> tuple[str, ...] | None:
        """As `Publishing.reported`."""
        return self._running().publishing.reported(version, masters)

    async def submit_masters(self, masters: tuple[PublishedMaster, ...]) -> Mapping[str, str]:
        """Write these to the key-value stores. Raises RefusedError."""
        if self._acting().settings.ObserveOnly:
            raise RefusedError(f"nothing was done: {OBSERVING}")
        try:
            return await self._acting().publishing.key_values.submit(masters)
        except KeyValueError as error:
            raise RefusedError(str(error)) from None

    # registrations

    async def register(self, request: Request[T]) -> T:
        """Carry out a request to register something. Raises RefusedError."""
        running = self._acting()
        context = RequestContext(running.store, running.settings)
        result = await stored(request.carry_out(context))
        if request.affects_recoveries:
            await stored(running.coordinator.synchronise())
        for entry in context.events:
            about = f"{entry.instance}: " if entry.instance.names_a_server else ""
            self._links.events.report(entry.type, f"{about}{entry.message}", entry.instance, "")
        if request.affects_topology:
            await best_effort(self._links.topology.synchronise())
        return result

    async def end_deposal(self, key: InstanceKey, owner: str) -> None:
        """Leave this former master alone from now on. Raises RefusedError."""
        store = self._acting().store
        deposed = await stored(store.clusters.deposed_masters())
        clusters = [one.cluster_id for one in deposed if one.key == key]
        if not clusters:
            raise RefusedError(f"{key} is not deposed", key)
        for cluster_id in clusters:
            await stored(store.clusters.rejoined(cluster_id, key))
        message = f"{key} is no longer deposed, requested by {owner or 'an operator'}"
        await stored(store.audit.add(AuditEntry(at=utc_now(), type="deposed", instance=key, message=message)))
        self._links.events.report("deposed", message, key, "")
        await best_effort(self._links.topology.changed([key]))

    # the election

    async def follow(self, gateway: str) -> Clock:
        """For gateways of workers: as `LeaderLinks.follow`."""
        return self._links.follow(gateway)

    async def reelect(self) -> None:
        """Stop leading; the node that is elected next leads, perhaps this one again."""
        await self._acting().election.stand_down()

    async def stand(self) -> bool:
        """As `ElectionLoop.stand`."""
        return await self._running().election_loop.stand()

    def _raft_election(self) -> RaftElection:
        election = self._running().election
        if not isinstance(election, RaftElection):
            raise UnavailableError("the Leader is not in a raft setup")
        return election

    async def raft_yield(self, member: str) -> None:
        """Hand the leadership over. Raises RefusedError, NotLeaderError."""
        election = self._raft_election()
        self._acting()
        try:
            await election.node.yield_to(member)
        except RaftError as error:
            raise RefusedError(str(error)) from None

    async def raft_change_member(self, address: str, is_member: bool) -> str:
        """Add or remove a raft member. Returns its address with a port.

        Raises RefusedError, NotLeaderError.
        """
        election, settings = self._raft_election(), self._acting().settings
        try:
            member = member_id(settings, address)
            await election.node.change_member(member, is_member=is_member)
        except (RaftError, InvalidInstanceKeyError) as error:
            raise RefusedError(str(error)) from None
        return member

    async def raft_snapshot(self) -> None:
        await self._raft_election().node.snapshot()


async def stored(work: Awaitable[T]) -> T:
    """What a change of the store returns. Raises UnavailableError (not made) or RequestUnconfirmedError."""
    try:
        return await work
    except StoreTimeoutError as error:
        raise RequestUnconfirmedError(f"{error}: it may have been done, or not") from None
    except StoreError as error:
        raise UnavailableError(str(error)) from None
