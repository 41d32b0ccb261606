"""The state of a started Leader actor: the election, the store and the recoveries."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial

from actors.actor_names import TOPOLOGY, TOPOLOGY_LOCK, head_options
from actors.handles import create
from actors.leader.election_loop import ElectionLoop
from actors.leader.elections import create_heartbeat, create_member_views, join_election
from actors.leader.links import LeaderLinks
from actors.leader.raft_callbacks import RaftCallbacks
from actors.leader.recovery_observer import RecoveryObserver
from actors.processes.own_pages import own_pages_of
from actors.spec import Configuration, NodeSpec
from actors.supervision import LockHolder
from actors.tasks import Periodic
from services.changes.cluster_view import ClusterView
from services.config import Settings
from services.healing.self_healing import SelfHealing
from services.host.clock import boottime
from services.host.times import utc_now
from services.leadership.election.election import Election, Leadership
from services.leadership.election.raft_election import RaftElection
from services.leadership.raft.errors import RaftConfigurationError
from services.leadership.raft.from_settings import raft_config
from services.leadership.replicated_store.applied_index import leave_raft
from services.model.instance import Instance
from services.model.keys import NO_KEY
from services.model.records.audit_messages import TermStartedMessage
from services.model.records.recoveries import AuditEntry
from services.node.incidents import IncidentReporter
from services.node.publishing import Publishing
from services.node.settings_comparison import compare_settings
from services.operations.service import OperationService
from services.policies.integrations import publishes_masters, webhook_policy
from services.recovery.coordinator import Coordinator
from services.recovery.reason_events import NotRecovered
from services.store.backend import backend_of
from services.store.errors import StoreError, StoreUnavailableError
from services.store.store import Store
from services.store.warm_up import warm_up

_FAILOVER_PACKAGES = (
    "services.changes",
    "services.model",
    "services.mysql",
    "services.planning",
    "services.recovery",
)
_OTHER_LEADERS_SECONDS = 1.5
_COMPARE_SECONDS = 3.0
_CREDENTIALS_SECONDS = 10.0
_EXPIRE_SECONDS = 5.0  # expired registrations have no effect even before they are removed


async def _prepare_store(store: Store, settings: Settings, *, is_late: bool = False) -> bool:
    """Prepare the store before the election. Return False if a MySQL backend is not available yet."""
    try:
        if is_late and not settings.RaftEnabled:
            await store.imports.on_first_start(settings)
        await warm_up(store.database)
        if not settings.RaftEnabled:
            await leave_raft(store.database)
    except StoreError as error:
        if not is_late and (settings.uses_sqlite or not isinstance(error, StoreUnavailableError)):
            raise
        return settings.RaftEnabled  # a member votes even while its store is down
    return True


class RunningLeader:
    """The components of a `LeaderActor`. Create them with ``open``, then call ``start`` to begin work."""

    def __init__(
        self,
        spec: NodeSpec,
        configuration: Configuration,
        links: LeaderLinks,
        periodic: Periodic,
        *,
        election: Election,
        store: Store,
        raft: RaftCallbacks,
    ) -> None:
        def settings() -> Settings:
            return configuration.settings

        self.store = store
        self.election = election
        self._spec = spec
        self._settings = settings
        self._links = links
        self._periodic = periodic
        self._raft = raft
        self._is_store_ready = True
        self._heartbeat = (
            None if isinstance(election, RaftElection) else create_heartbeat(spec, settings(), store)
        )
        self.election_loop = ElectionLoop(
            spec.node_id, election, self._heartbeat, links, settings=settings, elected=self._on_elected
        )
        self.publishing = Publishing(
            store,
            settings,
            is_leader=lambda: self._is_leader,
            report=lambda text: links.events.report("masters", text, NO_KEY, ""),
        )
        self.observer = RecoveryObserver(
            links, settings, self.start_recoveries_and_healing, self.publishing.proxysql.promoted
        )
        self._member_views = create_member_views(election, settings, self.observer.disputed)
        self.coordinator = Coordinator(
            store,
            settings,
            self.election_loop.lease,
            self.observer,
            (spec.hostname, spec.token),
            member_views=self._member_views,
            clients=self.publishing.proxysql,
        )
        self.operations = OperationService(self.coordinator)
        lock = spec.folder / TOPOLOGY_LOCK
        self._topology_process = LockHolder(TOPOLOGY, lock, settings, links.events.report)
        self._incidents = IncidentReporter(
            store,
            lambda: webhook_policy(settings()),
            lambda text: links.events.report("hook", text, NO_KEY, ""),
            is_leader=lambda: self._is_leader,
            node=spec.hostname,
            view_of=links.topology.view_of,
            unstored=self.coordinator.unstored_detections,
        )
        self.healing = SelfHealing(self.coordinator, settings, self.operations, periodic.spawn)

    @classmethod
    async def open(
        cls, spec: NodeSpec, configuration: Configuration, links: LeaderLinks, periodic: Periodic
    ) -> RunningLeader:
        """Open the store and join the election. Raises StoreError or RaftConfigurationError."""
        raft = RaftCallbacks(links, lambda: configuration.settings)
        store = await Store.open_when_reached(backend_of(configuration.settings))
        try:
            is_ready = await _prepare_store(store, configuration.settings)
            own_pages_of(_FAILOVER_PACKAGES)
            election, store = await join_election(spec, configuration.settings, store, raft)
        except BaseException:
            await store.close()
            raise
        running = cls(spec, configuration, links, periodic, election=election, store=store, raft=raft)
        running._is_store_ready = is_ready
        return running

    async def start(self) -> None:
        if self._is_store_ready:
            await self.election_loop.step()
        every, poll_seconds = self._periodic.every, float(self._settings().InstancePollSeconds)
        self._periodic.run(self._links.events.send)
        self._periodic.run(self._run_election)
        if self._heartbeat is not None:
            every(1.0, self._send_heartbeat)
            every(1.0, self._keep_store_ready)
            every(_OTHER_LEADERS_SECONDS, self._look_for_other_leaders)
        if isinstance(self.election, RaftElection):
            every(poll_seconds, partial(self._collect_discovered_servers, self.election))
            every(_COMPARE_SECONDS, partial(self._compare_settings, self.election))
            every(_CREDENTIALS_SECONDS, self._refresh_raft_credentials)
        if publishes_masters(self._settings()):
            self._periodic.run(self.publishing.key_values.run)
        self._periodic.run(self.publishing.proxysql.run)
        every(1.0, self._resume_unfinished_changes)
        every(1.0, self._watch_topology)
        every(1.0, self._incidents.step)
        every(3600.0, self._purge_audit_log)
        every(_EXPIRE_SECONDS, self._expire_registrations)

    async def stop(self) -> None:
        """Release the lease, so that another node can take over at once. Stop the periodic tasks first."""
        await self._incidents.stop()
        await self.publishing.webhooks.stop()
        await self.coordinator.stop()
        if self._member_views is not None:
            await self._member_views.stop()
        await self.election.release()
        await self.store.close()

    @property
    def settings(self) -> Settings:
        return self._settings()

    @property
    def _is_leader(self) -> bool:
        return self.election_loop.lease() is not None

    def start_recoveries_and_healing(self, view: ClusterView) -> NotRecovered:
        reasons, lease = self.coordinator.start_due_recoveries(view), self.election_loop.lease()
        return reasons if lease is None else (*reasons, *self.healing.start_due_healing(view, lease))

    def reloaded(self) -> None:
        self.publishing.masters.wake()
        self._periodic.spawn(self._refresh_raft_credentials())

    def _on_elected(self, held: Leadership) -> None:
        self.coordinator.elected(earlier_for=held.earlier_until - boottime())
        self.publishing.masters.wake()
        self._periodic.spawn(self._resume_unfinished_changes())
        self._periodic.spawn(self._audit_new_term(held.term))
        self._periodic.spawn(self._poll_deposed_masters())

    async def _poll_deposed_masters(self) -> None:
        """Have them fenced at once, because the previous leader's locks on them end with its process."""
        with contextlib.suppress(StoreError):
            if deposed := await self.store.clusters.deposed_masters():
                self.observer.changed(tuple(master.key for master in deposed))

    async def _audit_new_term(self, term: int) -> None:
        name = self._spec.hostname
        if isinstance(self.election, RaftElection):
            name = self.election.status().advertise
        message = TermStartedMessage(name, term).encode()
        with contextlib.suppress(StoreError):
            await self.store.audit.add(AuditEntry(at=utc_now(), type="leader", message=message))

    async def fence_deposed(self, instance: Instance) -> None:
        """Set a reachable deposed master read-only before anything else (failover rule 12)."""
        lease = self.election_loop.lease()
        if lease is not None:
            await self.healing.returning.answered(instance, lease)

    # periodic work

    async def _run_election(self) -> None:
        while not self._is_store_ready:
            self.election_loop.notify_gateways(error=self.store.database.last_error)
            self._is_store_ready = await _prepare_store(self.store, self._settings(), is_late=True)
            await asyncio.sleep(0 if self._is_store_ready else 1)
        await self.election_loop.run()

    async def _keep_store_ready(self) -> None:
        with contextlib.suppress(StoreError):  # the election reports store errors
            await self.store.database.keep_ready()

    async def _look_for_other_leaders(self) -> None:
        silent = self._heartbeat.silent() if self._heartbeat is not None and self._is_leader else ()
        await self.election_loop.other_leaders.ask(silent, self._settings())

    async def _compare_settings(self, election: RaftElection) -> None:
        self.election_loop.differences = await compare_settings(election.node, self._settings())

    async def _refresh_raft_credentials(self) -> None:
        if isinstance(self.election, RaftElection):
            with contextlib.suppress(RaftConfigurationError):
                await self.election.node.use_credentials(raft_config(self._settings()))

    async def _send_heartbeat(self) -> None:
        assert self._heartbeat is not None
        await self._heartbeat.report(removes_gone=self._is_leader)

    async def _collect_discovered_servers(self, election: RaftElection) -> None:
        if self._is_leader:
            await self._raft.collect_discovered(election.node)

    async def _resume_unfinished_changes(self) -> None:
        with contextlib.suppress(StoreError):
            await self.coordinator.resume_open()

    async def _purge_audit_log(self) -> None:
        if self._is_leader:
            await self.store.audit.purge(utc_now(), days=float(self._settings().AuditPurgeDays))

    async def _expire_registrations(self) -> None:
        if not self._is_leader:
            return
        with contextlib.suppress(StoreError):  # retried on the next run
            if await self.store.registrations.is_any_over(utc_now()):
                await self.store.registrations.expire(utc_now())

    async def _watch_topology(self) -> None:
        from actors.topology.topology_actor import TopologyActor

        start = partial(create, TopologyActor, head_options(TOPOLOGY), self._spec)
        await self._topology_process.watch(self._links.topology, start, self.election_loop.report)
