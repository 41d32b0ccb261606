"""The Leader actor, which takes part in leader election, runs recoveries and supervises Topology.

It owns the lease or the raft member (see ``elections``) and all running recoveries. Each node has one Leader,
on the Ray head, enforced by a file lock that it holds until it exits. Decisions about a cluster are strictly
serialized, and nothing is changed without an unexpired term. If the Leader dies during a change, the next
term completes or voids that change from the journal.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Mapping
from dataclasses import replace
from typing import Any

from actors.actor_names import LEADER_LOCK
from actors.handles import best_effort
from actors.leader.links import LeaderLinks
from actors.leader.running_leader import RunningLeader
from actors.leadership import Clock
from actors.logs import configure_logging
from actors.spec import Configuration, NodeSpec
from actors.supervision import ORPHAN_SECONDS
from actors.tasks import Periodic, retry_until_started
from services.analysis.no_recovery_reasons import OBSERVING
from services.changes.cluster_view import ClusterView, patient_view
from services.changes.errors import ChangeInterruptedError, ChangeRefusedError, TryAgainError
from services.host.process_lock import ProcessLock
from services.host.tasks import TaskSet
from services.host.times import utc_now
from services.integrations.publish.key_values import KeyValueError
from services.integrations.publish.masters import PublishedMaster
from services.leadership.election.raft_election import RaftElection
from services.leadership.raft.errors import RaftError
from services.leadership.raft.from_settings import member_id
from services.model.advice_kinds import AdviceKind
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey, InvalidInstanceKeyError
from services.model.records.recoveries import AuditEntry
from services.model.request_errors import (
    LossNotAcceptedError,
    NotLeaderError,
    PlanChangedError,
    RefusedError,
    RequestUnconfirmedError,
    UnavailableError,
)
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.recovery.reason_events import NotRecovered
from services.registrations.request import Request, RequestContext
from services.store.errors import StoreError, StoreTimeoutError
from services.store.recoveries import RecoveryFilter

_ATTEMPTS = 3
"""The attempts for a manual recovery, because a concurrent recovery may finish without a promotion."""


class LeaderActor:
    """The Leader actor. Calls made before it has started raise UnavailableError."""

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
        self._main_task = asyncio.ensure_future(retry_until_started(self._start, self._failed_to_start))

    def __repr__(self) -> str:
        return "Leader"

    # lifecycle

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
        """Stop the actor and release the lease, so that another node can take over immediately."""
        self._main_task.cancel()
        self._periodic.stop()
        if self._started is not None:
            await self._started.stop()
        else:
            await asyncio.wait({self._main_task})

    async def adopt_configuration(self) -> None:
        """Load the configuration that Topology installed. This applies during startup too."""
        if self._configuration is not None:
            self._configuration.adopt()
        if self._started is not None:
            self._started.reloaded()

    def _require_started(self) -> RunningLeader:
        if self._started is None:
            raise UnavailableError(f"the Leader {self._state}")
        return self._started

    def _require_leader(self) -> RunningLeader:
        """Return the running Leader if this node leads. Raises UnavailableError or NotLeaderError."""
        running = self._require_started()
        if running.election_loop.lease() is None:
            holder = running.election.current_holder()
            raise NotLeaderError(
                f"this node is not the leader (leader: {holder.node_id if holder else 'none'})"
            )
        return running

    # for Topology

    async def receive_findings(self, view: ClusterView) -> NotRecovered:
        """Start any recoveries that the cluster needs, and return why its other problems are not recovered.

        This call is idempotent: a recovery that is running or was refused is not started again.
        """
        return self._started.start_recoveries_and_healing(view) if self._started is not None else ()

    async def fence_deposed(self, instance: Instance) -> None:
        """Set a reachable deposed master read-only. See `RunningLeader.fence_deposed`."""
        if self._started is not None:
            await self._started.fence_deposed(instance)

    async def agree(self, command: bytes) -> Any:
        """Commit a store change through raft. The result and errors are those of the store method."""
        return await self._raft_election().propose(command)

    # recoveries

    async def recover(self, key: InstanceKey, candidate: InstanceKey | None, skip_hooks: bool) -> InstanceKey:
        """Recover a failed server on request. Raises RefusedError."""
        running = self._require_leader()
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
        """Run a requested operation, or only plan it if ``dry_run`` is set. Raises RefusedError."""
        running = self._require_leader()
        lease = running.election_loop.lease()
        if lease is None:
            raise NotLeaderError("this node is no longer the leader")
        operation = running.operations.operate(request, lease, dry_run=dry_run)
        # The operation continues even if the caller disconnects.
        work = self._operations.start(translate_store_errors(operation))
        try:
            result = await asyncio.shield(work)
        except ChangeInterruptedError as error:
            raise RequestUnconfirmedError(str(error)) from None
        except ChangeRefusedError as error:
            if error.kind is AdviceKind.LOSS_NOT_ACCEPTED:
                raise LossNotAcceptedError(str(error)) from None
            refusal = PlanChangedError if error.kind is AdviceKind.PLAN_CHANGED else RefusedError
            raise refusal(str(error)) from None
        if dry_run or result.instances:
            return result
        view = await patient_view(running.observer, request.key, result.plan.servers)
        keys = {request.key, *result.plan.servers}
        return replace(result, instances=tuple(server for server in view.instances if server.key in keys))

    async def cancel_operation(self, uid: str, by: str) -> None:
        """Cancel a running operation (see ``Coordinator.cancel``). Raises RefusedError."""
        running = self._require_leader()
        if not await translate_store_errors(running.coordinator.cancel(uid, by)):
            raise RefusedError(f"no running operation has the uid {uid}")

    async def acknowledge(self, which: RecoveryFilter, comment: str, owner: str) -> int:
        running = self._require_leader()
        number = await translate_store_errors(
            running.store.recoveries.acknowledge(which, owner=owner, comment=comment, at=utc_now())
        )
        running.coordinator.acknowledged()
        return number

    async def stand_by(self, keys: tuple[InstanceKey, ...], failing: tuple[InstanceKey, ...]) -> None:
        """Keep idle connections open to the given servers, and any that are open to the failing ones."""
        self._periodic.spawn(self._require_started().coordinator.stand_by(keys, failing))

    # key-value stores and proxies

    async def masters(
        self, version: str, masters: tuple[PublishedMaster, ...] | None
    ) -> tuple[str, ...] | None:
        """Record the current masters, and return any publishing problems. See `Publishing.reported`."""
        return self._require_started().publishing.reported(version, masters)

    async def submit_masters(self, masters: tuple[PublishedMaster, ...]) -> Mapping[str, str]:
        """Write the given masters to the key-value stores. Raises RefusedError."""
        if self._require_leader().settings.ObserveOnly:
            raise RefusedError(f"nothing was done: {OBSERVING}")
        try:
            return await self._require_leader().publishing.key_values.submit(masters)
        except KeyValueError as error:
            raise RefusedError(str(error)) from None

    # registrations

    async def register[T](self, request: Request[T]) -> T:
        """Apply a registration request, such as a downtime, to the store. Raises RefusedError."""
        running = self._require_leader()
        context = RequestContext(running.store, running.settings)
        result = await translate_store_errors(request.carry_out(context))
        if request.affects_recoveries:
            await translate_store_errors(running.coordinator.synchronise())
        for entry in context.events:
            about = f"{entry.instance}: " if entry.instance.is_server_address else ""
            self._links.events.report(entry.type, f"{about}{entry.message}", entry.instance, "")
        if request.affects_topology:
            await best_effort(self._links.topology.synchronise())
        return result

    async def end_deposal(self, key: InstanceKey, owner: str) -> None:
        """Stop fencing a deposed master. Raises RefusedError."""
        store = self._require_leader().store
        deposed = await translate_store_errors(store.clusters.deposed_masters())
        clusters = [master.cluster_id for master in deposed if master.key == key]
        if not clusters:
            raise RefusedError(f"{key} is not deposed", key)
        for cluster_id in clusters:
            await translate_store_errors(store.clusters.rejoined(cluster_id, key))
        message = f"{key} is no longer deposed, requested by {owner or 'an operator'}"
        await translate_store_errors(
            store.audit.add(AuditEntry(at=utc_now(), type="deposed", instance=key, message=message))
        )
        self._links.events.report("deposed", message, key, "")
        await best_effort(self._links.topology.changed([key]))

    # the election

    async def follow(self, gateway: str) -> Clock:
        """Subscribe a worker node's gateway to election updates, and return this host's clock."""
        return self._links.follow(gateway)

    async def reelect(self) -> None:
        """Step down and trigger a new election, which this node may win again."""
        await self._require_leader().election.stand_down()

    async def stand(self) -> bool:
        """Try to acquire the lease now, and return whether this node holds it."""
        return await self._require_started().election_loop.stand()

    def _raft_election(self) -> RaftElection:
        election = self._require_started().election
        if not isinstance(election, RaftElection):
            raise UnavailableError("raft is not enabled on this node")
        return election

    async def raft_yield(self, member: str) -> None:
        """Transfer leadership to another raft member. Raises RefusedError or NotLeaderError."""
        election = self._raft_election()
        self._require_leader()
        try:
            await election.node.yield_to(member)
        except RaftError as error:
            raise RefusedError(str(error)) from None

    async def raft_change_member(self, address: str, is_member: bool) -> str:
        """Add or remove a raft member, and return its host:port. Raises RefusedError or NotLeaderError."""
        election, settings = self._raft_election(), self._require_leader().settings
        try:
            member = member_id(settings, address)
            await election.node.change_member(member, is_member=is_member)
        except (RaftError, InvalidInstanceKeyError) as error:
            raise RefusedError(str(error)) from None
        return member

    async def raft_snapshot(self) -> None:
        await self._raft_election().node.snapshot()


async def translate_store_errors[T](work: Awaitable[T]) -> T:
    """Await a store call. Raises UnavailableError if it failed, or RequestUnconfirmedError on a timeout."""
    try:
        return await work
    except StoreTimeoutError as error:
        raise RequestUnconfirmedError(f"{error}: the change may or may not have been applied") from None
    except StoreError as error:
        raise UnavailableError(str(error)) from None
