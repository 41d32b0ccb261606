"""The node as the HTTP API sees it: reads from the last push, changes through Topology and the Leader."""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections import deque
from collections.abc import Mapping
from typing import TypeVar

import structlog

from actors.clients import LeaderClient, TopologyClient
from actors.events import EVENTS_KEPT, EventRecord
from actors.gateway.node_status import STALE_SECONDS, StatusTracker
from actors.gateway.push import Push, shown_after
from actors.handles import NoAnswerError
from actors.leadership import Lead, LeaderClock
from actors.spec import NodeSpec
from services.analysis import ReplicationAnalysis
from services.analysis.changelog import AnalysisChangelog
from services.config import Secret, Settings
from services.host.clock import boottime
from services.host.times import utc_now
from services.integrations.publish.masters import masters_of
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.request_errors import NodeError, NotLeaderError, RequestUnconfirmedError, UnavailableError
from services.model.topology.tree import Cluster, Topology
from services.monitoring.measuring.past import Past
from services.monitoring.measuring.samples import Samples
from services.monitoring.transport.topology_difference import TopologyDifference
from services.node.events import EventLog
from services.node.status import ActingNode, NodeStatus
from services.node.store_reads import StoreReads
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.registrations import Request
from services.store.errors import StoreError
from services.store.recoveries import RecoveryFilter
from services.store.store import Store

__all__ = ["ApiNode"]

T = TypeVar("T")

_SECRET_SECONDS = 5.0  # after so long it is read again
_APPLIED_SECONDS = 0.15  # a raft leader reports ten times a second to its followers what was agreed on
_CATCH_UP_TIMES = 3  # another push may arrive meanwhile, on which the requested one does not build
_log = structlog.get_logger(__name__)


class ApiNode:
    """`services.node.interface.Node` for the application in this process."""

    def __init__(
        self, spec: NodeSpec, name: str, snapshot: Push, store: StoreReads, clock: LeaderClock
    ) -> None:
        """``name`` is the gateway's in Ray, ``snapshot`` a complete one."""
        shown = shown_after(snapshot, None)
        assert shown is not None, "the first push has no base"
        self._shown, self._pushed_at = shown, boottime()
        self._spec = spec
        self._name = name
        self._store = store
        self._topology = TopologyClient()
        self._leader = LeaderClient()
        # Milliseconds since 1970: beyond the numbers of a gateway before this one.
        self._events = EventLog(start=int(time.time() * 1000))
        self._received: deque[EventRecord] = deque(maxlen=EVENTS_KEPT)
        self._changelog = AnalysisChangelog()
        self._measured = Samples()
        self._past = Past()
        self._past.note(shown.topology.instances.values(), time.time(), utc_now())
        if isinstance(store, Store):  # on a worker it is the head's
            store.database.on_transaction = self._measured.query
        self._status = StatusTracker(spec, lambda: self._shown.configuration, clock)
        self._secret: tuple[float, Secret] = (-math.inf, Secret())
        self._changelog.note(shown.analysis, utc_now())

    # what is pushed

    def accept(self, push: Push) -> int:
        """Returns the number of the push that is shown then; 0 if that is of another run of Topology."""
        before = self._shown
        if before.run != push.run or before.number < push.number:
            shown = shown_after(push, before)
            if shown is not None:
                self._shown, self._pushed_at = shown, boottime()
                self._note_past(push.topology)
                if shown.analysis is not before.analysis:
                    self._changelog.note(shown.analysis, utc_now())
        if push.measured is not None:
            self._past.polls.add(push.measured.checks)
            self._measured.extend(push.measured)
            self._measured.forget_before(time.time() - self.settings.DiscoveryCollectionRetentionSeconds)
        for event in push.events:
            if event in self._received:  # sent again, because an answer was lost
                continue
            self._received.append(event)
            at, kind, message, instance, cluster, recovery = event
            self._events.append(kind, message, at=at, instance=instance, cluster=cluster, recovery=recovery)
        return self._shown.number if self._shown.run == push.run else 0

    def _note_past(self, news: Topology | TopologyDifference) -> None:
        instances = self.topology.instances
        if isinstance(news, Topology):
            changed = tuple(instances.values())
        else:
            self._past.forget(news.gone)
            changed = (*news.new, *(instances[key] for key, _ in news.changed))
        self._past.note(changed, time.time(), utc_now())

    def lead(self, lead: Lead) -> None:
        self._status.update(lead)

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
    def events(self) -> EventLog:
        return self._events

    async def close(self) -> None:
        if isinstance(self._store, Store):
            await self._store.close()

    @property
    def store(self) -> StoreReads:
        return self._store

    @property
    def changelog(self) -> AnalysisChangelog:
        return self._changelog

    @property
    def measured(self) -> Samples:
        return self._measured

    def status(self) -> NodeStatus:
        problems = []
        silent = boottime() - self._pushed_at
        if silent > STALE_SECONDS:
            problems.append(f"no news from the topology actor for {silent:.0f} s")
        if self._shown.store_error:
            problems.append(self._shown.store_error)
        return self._status.status(problems, self._shown.warnings)

    def acting(self) -> ActingNode:
        return self._status.acting()

    @property
    def past(self) -> Past:
        return self._past

    # passing changes on

    async def forwarding_secret(self) -> Secret:
        if self.settings.RaftEnabled:
            if not self.settings.RaftSecret:
                raise UnavailableError(
                    "nodes pass changes on to each other under RaftSecret, which is empty: set it on all"
                )
            return self.settings.RaftSecret
        read_at, secret = self._secret
        if not secret or boottime() - read_at > _SECRET_SECONDS:
            try:
                secret = Secret(await self._store.nodes.secret())
            except StoreError as error:
                raise UnavailableError(f"the secret that the nodes share cannot be read: {error}") from None
            self._secret = boottime(), secret
        if not secret:
            raise UnavailableError("the nodes that share this store have no secret yet: ask again")
        return secret

    async def catch_up(self) -> None:
        with contextlib.suppress(NodeError):
            if self.settings.RaftEnabled:
                await asyncio.sleep(_APPLIED_SECONDS)
            await self._topology.synchronise()
        await self._catch_up()

    # changes

    def _must_lead(self) -> None:
        """What is changed must be written, and only the acting node writes. Raises NotLeaderError."""
        if not self._status.acts:
            holder = self.acting().node or "nobody"
            raise NotLeaderError(f"this node does not lead, nothing was done; {holder} does")

    async def discover(self, key: InstanceKey, *, background: bool = False) -> Instance | None:
        self._must_lead()
        found = await self._topology.discover(key, background)
        await self._catch_up()
        return found

    async def refresh(self, key: InstanceKey) -> None:
        await self._topology.refresh(key)
        await self._catch_up()

    async def locate_errant(self, key: InstanceKey) -> tuple[str, ...]:
        return await self._topology.locate_errant(key)

    async def hostname_resolves(self) -> dict[str, tuple[str, int]]:
        return await self._topology.hostname_resolves()

    async def reset_hostname_resolves(self) -> None:
        await self._topology.reset_hostname_resolves()
        await self._catch_up()

    async def forget(self, key: InstanceKey) -> None:
        self._must_lead()
        await self._topology.forget([key])
        await self._catch_up()

    async def forget_cluster(self, cluster: Cluster) -> None:
        self._must_lead()
        await self._topology.forget_cluster(cluster.name)
        await self._catch_up()

    async def _catch_up(self) -> None:
        """A client that changed something finds it changed when it reads next."""
        with contextlib.suppress(NodeError):
            for _ in range(_CATCH_UP_TIMES):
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
        except NoAnswerError:
            raise RequestUnconfirmedError(f"{request} is still running: see /api/operations") from None
        if not dry_run:
            await self._catch_up()
        return result

    async def cancel_operation(self, uid: str, *, caller: str) -> None:
        await self._leader.cancel_operation(uid, caller)

    async def acknowledge(self, which: RecoveryFilter, *, comment: str, owner: str) -> int:
        return await self._leader.acknowledge(which, comment, owner)

    async def register(self, request: Request[T]) -> T:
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
        masters = tuple(one for one in masters_of(self.topology) if one.cluster_id in wanted)
        return await self._leader.submit_masters(masters)

    async def raft_snapshot(self) -> None:
        await self._leader.raft_snapshot()

    async def reload_configuration(self, extra_path: str = "") -> tuple[str, ...]:
        """Topology puts it in force or refuses; a Leader that is starting reads it anyway."""
        late = await self._topology.reload(extra_path)
        await self._catch_up()
        with contextlib.suppress(NodeError):
            await self._leader.adopt_configuration()
        return late
