"""The node behind the HTTP API. Reads use the latest push; changes go to Topology or the Leader."""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping

import structlog

from actors.clients import LeaderClient, TopologyClient
from actors.events import EVENTS_KEPT, EventRecord
from actors.gateway.node_status import STALE_SECONDS, StatusTracker
from actors.gateway.push import Push, apply_push
from actors.handles import ActorTimeoutError
from actors.leadership import Lead, LeaderClock
from actors.spec import NodeSpec
from services.analysis import ReplicationAnalysis
from services.analysis.changelog import AnalysisChangelog
from services.analysis.readers import ReadVerdicts
from services.config import Secret, Settings
from services.host.clock import boottime
from services.host.times import utc_now
from services.integrations.publish.masters import masters_to_publish
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.replication_logins import LoginTest
from services.model.request_errors import NodeError, NotLeaderError, OperationRunningError, UnavailableError
from services.model.topology.tree import Cluster, Topology
from services.monitoring.measuring.past import ReplicationHistory
from services.monitoring.measuring.samples import Samples
from services.monitoring.transport.topology_difference import TopologyDifference
from services.node.events import EventLog
from services.node.status import LeaderInfo, NodeStatus
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.planning.setup.model import ServerSetup
from services.registrations.request import Request
from services.store.errors import StoreError
from services.store.recoveries import RecoveryFilter
from services.store.store import Store

_SECRET_SECONDS = 5.0  # how long the forwarding secret is cached
_APPLIED_SECONDS = 0.15  # a raft leader announces its commits to followers ten times a second
_CATCH_UP_ATTEMPTS = 3  # a concurrent push can invalidate the base of the requested one
_log = structlog.get_logger(__name__)


class ApiNode:
    """Implements `services.node.interface.Node` for the application in this process."""

    def __init__(self, spec: NodeSpec, name: str, snapshot: Push, store: Store, clock: LeaderClock) -> None:
        """``name`` is the gateway's Ray actor name. ``snapshot`` must be a full push."""
        shown = apply_push(snapshot, None)
        assert shown is not None, "the first push has no base"
        self._shown, self._pushed_at = shown, boottime()
        self._name = name
        self.store = store
        self.on_change: Callable[[], object] = lambda: None
        """Called after a push or a change of leadership, the latter from another thread."""
        self._topology = TopologyClient()
        self._leader = LeaderClient()
        # Starting at the Unix time in milliseconds keeps event numbers above those of an earlier gateway.
        self.events = EventLog(start=int(time.time() * 1000))
        self._received: deque[EventRecord] = deque(maxlen=EVENTS_KEPT)
        self.changelog = AnalysisChangelog()
        self.measured = Samples()
        self.past = ReplicationHistory()
        self.past.note(shown.topology.instances.values(), time.time(), utc_now())
        if isinstance(store, Store):  # on a worker node, the store is a proxy for the head's
            store.database.on_transaction = self.measured.query
        self._status = StatusTracker(spec, lambda: self._shown.configuration, clock)
        self.agent_warnings: Callable[[], Iterable[str]] = tuple
        self._secret: tuple[float, Secret] = (-math.inf, Secret())
        self.changelog.note(shown.analysis, utc_now())

    # updates from Topology and the Leader

    def accept(self, push: Push) -> int:
        """Apply a push. Return the current push number, or 0 if the state is from another Topology run."""
        before = self._shown
        if before.run != push.run or before.number < push.number:
            shown = apply_push(push, before)
            if shown is not None:
                self._shown, self._pushed_at = shown, boottime()
                self._record_history(push.topology)
                self.on_change()
                if shown.analysis is not before.analysis:
                    self.changelog.note(shown.analysis, utc_now())
        if push.measured is not None:
            self.past.polls.add(push.measured.checks)
            self.measured.extend(push.measured)
            self.measured.forget_before(time.time() - self.settings.DiscoveryCollectionRetentionSeconds)
        for event in push.events:
            if event in self._received:  # resent because a reply was lost
                continue
            self._received.append(event)
            at, kind, message, instance, cluster, recovery = event
            self.events.append(kind, message, at=at, instance=instance, cluster=cluster, recovery=recovery)
        return self._shown.number if self._shown.run == push.run else 0

    def _record_history(self, update: Topology | TopologyDifference) -> None:
        instances = self.topology.instances
        if isinstance(update, Topology):
            changed = tuple(instances.values())
        else:
            self.past.forget(update.gone)
            changed = tuple(map(instances.__getitem__, update.keys))
        self.past.note(changed, time.time(), utc_now())

    def lead(self, lead: Lead) -> None:
        was_leader = self._status.is_leader
        self._status.update(lead)
        if self._status.is_leader != was_leader:
            self.on_change()

    # reads

    @property
    def settings(self) -> Settings:
        return self._shown.configuration.settings

    @property
    def configuration_warnings(self) -> tuple[str, ...]:
        return self._shown.configuration.warnings

    @property
    def topology(self) -> Topology:
        return self._shown.topology

    @property
    def analysis(self) -> tuple[ReplicationAnalysis, ...]:
        return self._shown.analysis

    @property
    def global_recoveries_enabled(self) -> bool:
        return self._shown.recoveries_enabled

    @property
    def readers(self) -> ReadVerdicts:
        return self._shown.readers

    async def close(self) -> None:
        if isinstance(self.store, Store):
            await self.store.close()

    @property
    def state_age_seconds(self) -> float:
        return boottime() - self._pushed_at

    def status(self) -> NodeStatus:
        problems = []
        silent = self.state_age_seconds
        if silent > STALE_SECONDS:
            problems.append(f"no news from the topology actor for {silent:.0f} s")
        if self._shown.store_error:
            problems.append(self._shown.store_error)
        return self._status.status(
            problems, (*self._shown.warnings, *self.agent_warnings()), self._shown.store_error
        )

    def acting(self) -> LeaderInfo:
        return self._status.acting()

    # request forwarding

    async def forwarding_secret(self) -> Secret:
        if self.settings.RaftEnabled:
            if not self.settings.RaftSecret:
                raise UnavailableError(
                    "cannot forward the request to the leader: RaftSecret is empty; set it on all nodes"
                )
            return self.settings.RaftSecret
        read_at, secret = self._secret
        if not secret or boottime() - read_at > _SECRET_SECONDS:
            try:
                secret = Secret(await self.store.nodes.secret())
            except StoreError as error:
                raise UnavailableError(f"cannot read the nodes' shared secret: {error}") from None
            self._secret = boottime(), secret
        if not secret:
            raise UnavailableError("the nodes' shared secret is not in the store yet: try again")
        return secret

    async def catch_up(self) -> None:
        with contextlib.suppress(NodeError):
            if self.settings.RaftEnabled:
                await asyncio.sleep(_APPLIED_SECONDS)
            await self._topology.synchronise()
        await self._catch_up()

    # changes

    def _require_leader(self) -> None:
        """Raise NotLeaderError unless this node is the leader. Only the leader can store changes."""
        if not self._status.is_leader:
            holder = self.acting().node or "none"
            raise NotLeaderError(f"this node is not the leader (leader: {holder}); nothing was done")

    async def discover(self, key: InstanceKey, *, background: bool = False) -> Instance | None:
        self._require_leader()
        instance = await self._topology.discover(key, background)
        await self._catch_up()
        return instance

    async def refresh(self, key: InstanceKey) -> None:
        await self._topology.refresh(key)
        await self._catch_up()

    async def locate_errant(self, key: InstanceKey) -> tuple[str, ...]:
        return await self._topology.locate_errant(key)

    async def poll(self, key: InstanceKey, others: tuple[InstanceKey, ...]) -> None:
        heartbeat_seconds = self.settings.InstanceHeartbeatMilliseconds / 1000
        await self._topology.fresh_view_of(key, others, heartbeat_seconds=heartbeat_seconds)
        await self._catch_up()

    async def read_setup(self, key: InstanceKey) -> ServerSetup | None:
        return await self._topology.read_setup(key)

    async def count_clients(self, key: InstanceKey, with_idle: bool = False) -> int:
        return await self._topology.count_clients(key, with_idle)

    async def test_replication_login(self, key: InstanceKey) -> LoginTest:
        self._require_leader()
        result = await self._topology.test_replication_login(key)
        await self._catch_up()
        return result

    async def hostname_resolves(self) -> dict[str, tuple[str, int]]:
        return await self._topology.hostname_resolves()

    async def reset_hostname_resolves(self) -> None:
        await self._topology.reset_hostname_resolves()
        await self._catch_up()

    async def forget(self, key: InstanceKey) -> None:
        self._require_leader()
        await self._topology.forget([key])
        await self._catch_up()

    async def forget_cluster(self, cluster: Cluster) -> None:
        self._require_leader()
        await self._topology.forget_cluster(cluster.name)
        await self._catch_up()

    async def _catch_up(self) -> None:
        """Fetch the latest state from Topology, so that a client's next read reflects its own change."""
        with contextlib.suppress(NodeError):
            for _ in range(_CATCH_UP_ATTEMPTS):
                shown = self._shown
                push = await self._topology.snapshot(self._name, shown.run, shown.number)
                if self.accept(push) >= push.number:
                    return
            self.accept(await self._topology.snapshot(self._name))

    async def recover(
        self, key: InstanceKey, *, candidate: InstanceKey | None, skip_hooks: bool, caller: str
    ) -> InstanceKey:
        _log.info("recover", instance=str(key), caller=caller, skip_hooks=skip_hooks)
        promoted = await self._leader.recover(key, candidate, skip_hooks)
        await self._catch_up()
        return promoted

    async def operate(self, request: OperationRequest, *, dry_run: bool) -> OperationResult:
        _log.info("operate", request=str(request), dry_run=dry_run)
        try:
            result = await self._leader.operate(request, dry_run)
        except ActorTimeoutError as error:
            if dry_run:
                raise UnavailableError(f"nothing was done: {error}") from None
            raise OperationRunningError(f"{request} is still running: see /api/operations") from None
        if not dry_run:
            await self._catch_up()
        return result

    async def cancel_operation(self, uid: str, *, caller: str) -> None:
        await self._leader.cancel_operation(uid, caller)

    async def acknowledge(self, which: RecoveryFilter, *, comment: str, owner: str) -> int:
        return await self._leader.acknowledge(which, comment, owner)

    async def register[T](self, request: Request[T]) -> T:
        result = await self._leader.register(request)
        if request.affects_topology:
            await self._catch_up()
        return result

    async def end_deposal(self, key: InstanceKey, *, owner: str) -> None:
        await self._leader.end_deposal(key, owner)
        await self._catch_up()

    async def follow_promotion(self, old: InstanceKey, new: InstanceKey) -> None:
        await self._topology.follow_promotion(old, new)
        await self._catch_up()

    async def reelect(self) -> None:
        await self._leader.reelect()

    async def stand(self) -> bool:
        return await self._leader.stand()

    async def raft_yield(self, member: str) -> None:
        await self._leader.raft_yield(member)

    async def raft_change_member(self, address: str, is_member: bool) -> str:
        return await self._leader.raft_change_member(address, is_member)

    async def submit_masters(self, cluster_ids: tuple[str, ...]) -> Mapping[str, str]:
        wanted = set(cluster_ids)
        masters = tuple(master for master in masters_to_publish(self.topology) if master.cluster_id in wanted)
        return await self._leader.submit_masters(masters)

    async def raft_snapshot(self) -> None:
        await self._leader.raft_snapshot()

    async def reload_configuration(self, extra_path: str = "") -> tuple[str, ...]:
        """Reload the configuration in Topology, then notify the Leader. A starting Leader reads it anyway."""
        pending = await self._topology.reload(extra_path)
        await self._catch_up()
        with contextlib.suppress(NodeError):
            await self._leader.adopt_configuration()
        return pending
