"""Ends the waits that a ``DurabilityPolicy`` causes, with the plans of `planning.semi_sync.waiting_commits`.

A long fault takes thousands of attempts, so only what has changed is logged and audited.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from services.changes.cluster_states import State, cluster_state_key
from services.changes.cluster_view import ClusterView
from services.changes.runner import Attempt
from services.changes.steps.connection_room import leave_reserved_connection
from services.healing.attempts import Attempts
from services.model.durability_policy import is_excluded_from_automation
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.plurals import name_list
from services.mysql.protocol.reserved_connection import CONNECTION_USE, count_free_connections
from services.mysql.session import FencedSession, LeaderLease
from services.planning.control_subject import step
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
_FAILING_SECONDS = 5.0
"""Longer than an attempt, so that a replica that keeps failing is reported once."""
_SPARE_SECONDS = 5.0
"""A master may take long to find the position of a replica that has just connected, and sends nothing
meanwhile. So that replica is left alone for this time, which doubles with each restart during one wait."""
_MAX_SPARE_SECONDS = 300.0
_SPARED, _FAILING = "spared", "failing"


class CommitWaits:
    """Reconnects replicas, clears host caches and restores raised limits, on the leader's event loop."""

    def __init__(self, coordinator: Coordinator, attempts: Attempts) -> None:
        self._coordinator, self._runner, self._attempts = coordinator, coordinator.runner, attempts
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
        keys = (peer.key for peer in view.instances)
        spared = [key for key in keys if not self._attempts.is_due((_SPARED, master.key, key))]
        policy = durability_policy(self._runner.settings_of(view))
        return due_reconnects(master, view.with_strays, policy, spared)

    async def _reconnect(
        self, master: Instance, steps: Sequence[Step], view: ClusterView, lease: LeaderLease
    ) -> None:
        if (attempt := await self._attempt(steps, view, lease, master.key)) is None:
            return
        (state, failures), attempts, runner = attempt, self._attempts, self._runner
        for key, why in failures.items():
            is_new = not attempts.is_retrying((_FAILING, key))
            attempts.postpone((_FAILING, key), _FAILING_SECONDS, _FAILING_SECONDS)
            runner.observer.poll_again(key)  # a poll between the STOP and the START shows a stopped thread
            if is_new:
                text = f"commits on {master.key} wait, so {key} is retried every few seconds: {why}"
                await runner.report(RECONNECT_REPLICAS, [text], key, view)
        for key in state.reconnected:
            attempts.postpone((_SPARED, master.key, key), _MAX_SPARE_SECONDS, _SPARE_SECONDS)
        if state.reconnected:
            names = name_list(sorted(state.reconnected))
            state.side_effects.append(f"reconnected {names}, for which commits on {master.key} waited")
            attempts.succeeded((RECONNECT_REPLICAS, view.cluster.id))
            runner.observer.changed((master.key, *state.reconnected))
        await runner.report(RECONNECT_REPLICAS, state.side_effects, master.key, view)

    async def _restore(self, steps: Sequence[Step], view: ClusterView, lease: LeaderLease) -> None:
        if attempt := await self._attempt(steps, view, lease):
            await self._runner.report(
                steps[0].kind.value, attempt.state.side_effects, steps[0].instance, view
            )

    async def _attempt(
        self, steps: Sequence[Step], view: ClusterView, lease: LeaderLease, master: InstanceKey = NO_KEY
    ) -> Attempt | None:
        if not self._runner.locks.is_free(cluster := cluster_state_key(view.cluster), State.UNBLOCKING):
            return None
        try:
            return await self._runner.attempt(steps, view, lease, master=master)
        finally:
            self._attempts.postpone((RECONNECT_REPLICAS, cluster), _MAX_PAUSE_SECONDS)

    def _needs_clearing(self, server: Instance) -> bool:
        # A replica's hang can end between two polls, so that only an attempt to reconnect it has noticed.
        is_blocking = bool(server.blocked_hosts) and self._attempts.is_retrying((_FAILING, server.key))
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
        await self._runner.run_steps(in_sequence([clear]), view, env)
        if all(not run.error for run in env.record.steps):
            self._cleared[server.key] = _return_of(server)
        if env.state.side_effects:
            self._runner.observer.changed((server.key,))
        await self._runner.report(StepKind.CLEAR_HOST_CACHE.value, env.state.side_effects, server.key, view)

    async def make_room_for_fence(self, server: Instance, session: FencedSession, lease: LeaderLease) -> None:
        """Let a deposed master that waiting commits have filled admit the second session of its fence."""
        has_just_started = server.is_last_check_valid and server.uptime_seconds < _FILL_SECONDS
        if has_just_started or count_free_connections(await session.read_all(CONNECTION_USE)) >= 0:
            return
        with suppress(StoreError):  # the fence may not need it
            if await self._is_under_policy(server.key, None):
                env = self._runner.unregistered_environment(None, lease)
                await leave_reserved_connection(step(server, StepKind.FENCE, "fence it"), env, session)
                await self._runner.report(StepKind.FENCE.value, env.state.side_effects, server.key, None)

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


def _return_of(server: Instance) -> tuple[float, bool]:
    """Identify a server's return from a hang, and whether it is known to block a host."""
    return server.returned_at, bool(server.blocked_hosts or server.last_check_errno)
