"""Ends the waits that a ``DurabilityPolicy`` causes, with the plans of `planning.semi_sync.waiting_commits`.

A long fault takes thousands of attempts, so they are not journalled. Each step stores what another
leader would have to complete or restore, and only what has changed is logged and audited. A failover or a
witness test cancels an attempt instead of waiting for it.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import structlog

from services.changes.cluster_states import State, cluster_state_key
from services.changes.cluster_view import ClusterView
from services.changes.environment import Environment
from services.changes.executor import Executor
from services.changes.step_errors import StepFailedError
from services.changes.steps.connection_room import leave_reserved_connection
from services.changes.steps.source_names import alias_map
from services.healing.attempts import Attempts
from services.host.times import utc_now
from services.model.durability_policy import is_excluded_from_automation
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.model.records.recoveries import AuditEntry
from services.mysql.protocol.reserved_connection import CONNECTION_USE, count_free_connections
from services.mysql.session import FencedSession, LeaderLease, LeaseEndedError
from services.planning.control_subject import step
from services.planning.operations.kinds import Driver, kind_of
from services.planning.plan import Step, in_sequence
from services.planning.semi_sync.waiting_commits import (
    RECONNECT_REPLICAS,
    due_reconnects,
    limit_restorations,
    may_block_hosts,
)
from services.planning.step_kinds import StepKind
from services.policies.analysis import durability_policy
from services.recovery.coordinator import Coordinator
from services.store.errors import StoreError

_FILL_SECONDS = 3
"""The fence of a server that started more recently is not delayed by a check. If it fails, it is repeated."""
_MAX_PAUSE_SECONDS = 2.0
_MAX_HOST_CACHE_PAUSE_SECONDS = 30.0
_FORGET_SECONDS = 15.0
"""A wait counts as a new one if no attempt was made for this long."""
_SPARE_SECONDS = 5.0
"""A master may take long to find the position of a replica that has just connected, and sends nothing
meanwhile. So that replica is left alone for this time, which doubles with each restart during one wait."""
_MAX_SPARE_SECONDS = 300.0
_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class _Wait:
    attempted_at: float = 0.0
    reported: set[InstanceKey] = field(default_factory=set)
    """The replicas whose failure to connect has been logged."""
    spared: dict[InstanceKey, tuple[float, float]] = field(default_factory=dict)  # (until, seconds)

    @property
    def is_over(self) -> bool:
        ends = (until for until, _ in self.spared.values())
        return time.monotonic() > max((self.attempted_at, *ends)) + _FORGET_SECONDS


class CommitWaits:
    """Reconnects replicas, clears host caches and restores raised limits, on the leader's event loop."""

    def __init__(self, coordinator: Coordinator, attempts: Attempts) -> None:
        self._coordinator, self._runner, self._attempts = coordinator, coordinator.runner, attempts
        self._waits: dict[InstanceKey, _Wait] = {}
        self._cleared: dict[InstanceKey, tuple[float, bool]] = {}

    def start_due_attempts(self, view: ClusterView, lease: LeaderLease) -> None:
        """Start what is due in the background. The policy's other plans go first, as they share its turn."""
        if self._runner.observes_only:
            return
        for server in filter(self._needs_clearing, view.instances):
            subject = StepKind.CLEAR_HOST_CACHE, server.key
            self._attempts.start(subject, partial(self._clear_host_cache, server, view, lease))
        master, cluster = view.instance(view.cluster.master_key), cluster_state_key(view.cluster)
        if master is None or not self._attempts.is_due((RECONNECT_REPLICAS, cluster)):
            return
        if steps := self._due_reconnects(master, view):
            self._attempts.start(cluster, partial(self._reconnect, master, steps, view, lease))
        elif steps := in_sequence(limit_restorations(view.instances)):
            self._attempts.start(cluster, partial(self._restore, steps, view, lease))

    def _due_reconnects(self, master: Instance, view: ClusterView) -> tuple[Step, ...]:
        if view.cluster.is_fragment or view.unread or not self._coordinator.may_heal(view.cluster.id):
            return ()
        now, wait = time.monotonic(), self._waits.get(master.key, _Wait())
        spared = [key for key, (until, _) in wait.spared.items() if now < until]
        policy = durability_policy(self._runner.settings_of(view))
        return due_reconnects(master, view.with_strays, policy, spared)

    async def _reconnect(
        self, master: Instance, steps: Sequence[Step], view: ClusterView, lease: LeaderLease
    ) -> None:
        env = self._runner.unregistered_environment(view, lease)
        failures: dict[InstanceKey, str] = {}

        async def attempt() -> None:
            if await env.cluster.is_master(master.key) and not await self._has_open_change(view):
                await env.sessions.use_spare(master.key)
                failures.update(await self._run(steps, view, env))

        if not await self._while_locked(view, env, attempt()):
            return
        self._waits = {key: wait for key, wait in self._waits.items() if not wait.is_over}
        wait = self._waits.setdefault(master.key, _Wait())
        now = wait.attempted_at = time.monotonic()
        for key, why in failures.items():
            if key not in wait.reported:
                wait.reported.add(key)
                text = f"commits on {master.key} wait, so {key} is retried every few seconds: {why}"
                await self._report(RECONNECT_REPLICAS, text, key, view)
        for key in env.state.reconnected:
            seconds = (
                min(2 * wait.spared[key][1], _MAX_SPARE_SECONDS) if key in wait.spared else _SPARE_SECONDS
            )
            wait.spared[key] = now + seconds, seconds
        if env.state.reconnected:
            names = name_list(sorted(env.state.reconnected))
            env.state.side_effects.append(f"reconnected {names}, for which commits on {master.key} waited")
            self._attempts.succeeded((RECONNECT_REPLICAS, view.cluster.id))
            self._runner.observer.changed((master.key, *env.state.reconnected))
        for key in failures:  # a poll between the STOP and the START takes the thread for a stopped one
            self._runner.observer.poll_again(key)
        await self._report_changes(RECONNECT_REPLICAS, env, master.key, view)

    async def _has_open_change(self, view: ClusterView) -> bool:
        """Return whether an interrupted change has yet to be resumed. It may have promoted another server."""
        return any(
            entry.recovery.analysis_entry.cluster_id == view.cluster.id
            and kind_of(entry.recovery.type).driver is not Driver.REBUILD
            for entry in await self._runner.store.journal.open_recoveries()
        )

    async def _restore(self, steps: Sequence[Step], view: ClusterView, lease: LeaderLease) -> None:
        env = self._runner.unregistered_environment(view, lease)
        await self._while_locked(view, env, self._run(steps, view, env))
        await self._report_changes(StepKind.RESTORE_LIMITS.value, env, steps[0].instance, view)

    async def _while_locked(
        self, view: ClusterView, env: Environment, work: Coroutine[Any, Any, object]
    ) -> bool:
        """Run ``work`` under the cluster's lock, and return whether the lock was free."""
        states, cluster = self._runner.states, cluster_state_key(view.cluster)
        if not states.may_enter(cluster, State.UNBLOCKING):
            work.close()
            return False
        task = asyncio.ensure_future(work)
        hold = states.enter(cluster, State.UNBLOCKING)
        hold.on_preempted = task.cancel
        try:
            await asyncio.wait({task})
        finally:
            task.cancel()
            try:
                await env.sessions.close()
            finally:
                hold.end()
                self._attempts.postpone((RECONNECT_REPLICAS, cluster), _MAX_PAUSE_SECONDS)
        if not task.cancelled():
            task.result()
        return True

    @staticmethod
    async def _run(steps: Sequence[Step], view: ClusterView, env: Environment) -> dict[InstanceKey, str]:
        """Return why optional steps failed. If the master fails, or commits again, its findings say so."""
        env.state.before.update({server.key: server for server in view.instances})
        env.state.names.update(alias_map(view.instances))
        env.sessions.register_instances(view.instances)
        try:
            return await Executor(env).run(steps)
        except (StepFailedError, LeaseEndedError) as error:
            _log.debug("attempt ended", cluster=view.cluster.name, reason=str(error))
            return {}

    def _needs_clearing(self, server: Instance) -> bool:
        wait = self._waits.get(server.master_key)
        # A replica's hang can end between two polls, so that only an attempt to reconnect it has noticed.
        is_blocking = bool(server.blocked_hosts and wait and not wait.is_over and server.key in wait.reported)
        if not (is_blocking or may_block_hosts(server)) or is_excluded_from_automation(server):
            return False
        # The last abandoned connections may have been counted only after the cache was cleared.
        return is_blocking or self._cleared.get(server.key) not in (
            (server.returned_at, True),
            _return_of(server),
        )

    async def _clear_host_cache(self, server: Instance, view: ClusterView, lease: LeaderLease) -> None:
        self._attempts.postpone((StepKind.CLEAR_HOST_CACHE, server.key), _MAX_HOST_CACHE_PAUSE_SECONDS)
        if not await self._is_under_policy(server.key, view):
            return
        env = self._runner.unregistered_environment(view, lease)
        clear = step(server, StepKind.CLEAR_HOST_CACHE, "clear its host cache")
        await self._run(in_sequence([clear]), view, env)
        if all(not run.error for run in env.record.steps):
            self._cleared[server.key] = _return_of(server)
        if env.state.side_effects:
            self._runner.observer.changed((server.key,))
        await self._report_changes(StepKind.CLEAR_HOST_CACHE.value, env, server.key, view)

    async def make_room_for_fence(self, server: Instance, session: FencedSession, lease: LeaderLease) -> None:
        """Let a deposed master that waiting commits have filled admit the second session of its fence."""
        has_just_started = server.is_last_check_valid and server.uptime_seconds < _FILL_SECONDS
        if has_just_started or count_free_connections(await session.read_all(CONNECTION_USE)) >= 0:
            return
        with suppress(StoreError):  # the fence may not need it
            if await self._is_under_policy(server.key, None):
                env = self._runner.unregistered_environment(None, lease)
                await leave_reserved_connection(step(server, StepKind.FENCE, "fence it"), env, session)
                await self._report_changes(StepKind.FENCE.value, env, server.key, None)

    async def _is_under_policy(self, key: InstanceKey, view: ClusterView | None) -> bool:
        """A deposed master is outside its cluster, so only the stored records show that cluster's policy."""
        store, may_heal = self._runner.store, self._coordinator.may_heal
        for deposed in await store.clusters.deposed_masters():
            if deposed.key == key:
                return may_heal(deposed.cluster_id) and bool(
                    await store.durability.of_cluster(deposed.cluster_id)
                )
        if view is None or not may_heal(view.cluster.id):
            return False
        return durability_policy(self._runner.settings_of(view)).is_managed

    async def _report_changes(
        self, kind: str, env: Environment, key: InstanceKey, view: ClusterView | None
    ) -> None:
        if env.state.side_effects:
            await self._report(kind, "; ".join(env.state.side_effects), key, view)

    async def _report(self, kind: str, text: str, key: InstanceKey, view: ClusterView | None) -> None:
        message = f"DurabilityPolicy: {text}"
        self._runner.observer.event("operation", message, key, view.cluster.name if view else "")
        with suppress(StoreError):
            await self._runner.store.audit.add(
                AuditEntry(at=utc_now(), type=kind, instance=key, message=message)
            )


def _return_of(server: Instance) -> tuple[float, bool]:
    """Identify a server's return from a hang, and whether it is known to block a host."""
    return server.returned_at, bool(server.blocked_hosts or server.last_check_errno)
