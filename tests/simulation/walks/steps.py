"""The steps that only walks simulate: those of durability policies, rejoins, takeovers and commands."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from services.changes.environment import Environment
from services.changes.step_errors import MasterReachableError, StepFailedError
from services.changes.steps.actions import Action
from services.changes.steps.durability_checks import record_durability
from services.changes.steps.promotion_actions import depose
from services.model.instance import CheckOutcome, ThreadState
from services.mysql.errors import ConnectError
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from tests.simulation.recoveries.servers import lossless
from tests.simulation.recoveries.steps import Steps
from tests.simulation.recoveries.world import TICK_SECONDS
from tests.simulation.walks.site import Host, Site

_CATCH_UP_SECONDS = 1.0


class WalkSteps(Steps):
    servers: Site

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.after_step: Callable[[Step], Any] | None = None
        """Awaited after each step that succeeds, before the leader can journal its outcome."""
        self.actions = {
            **self.actions,
            StepKind.RECORD_DURABILITY: record_durability,
            StepKind.AWAIT_REPLICAS: self._await_replicas,
            StepKind.CONFIRM_BLOCKED: self._confirm_blocked,
            StepKind.SEMI_SYNC_SOURCE_ON: self._semi_sync_source_on,
            StepKind.SET_READ_ONLY: self._set_read_only,
            StepKind.CHECK_NO_EXTRA: self._check_no_extra,
            StepKind.REJOIN: self._rejoin,
            StepKind.RESTORE_SEMI_SYNC_REPLICA: self._restore_semi_sync_replica,
            StepKind.DEPOSE: depose,
            StepKind.DISABLE_EVENTS: self._only_connect,
            StepKind.START_REPLICATION: self._start_replication,
            StepKind.STOP_REPLICATION: self._abort_applier,
            StepKind.RESTART_APPLIER: self._only_connect,
            StepKind.EXECUTE_RETRIEVED: self._execute_retrieved,
            StepKind.CHECK_TAKEOVER: self._catch_up,
            StepKind.FOLLOW: self._follow,
            StepKind.SWITCH: self._switch,
            StepKind.RECONNECT_RECEIVER: self._reconnect_receiver,
            StepKind.CLEAR_HOST_CACHE: self._only_connect,
        }

    def with_actions(self, more: Mapping[StepKind, Action]) -> dict[StepKind, Action]:
        return {kind: partial(self._run, action) for kind, action in {**self.actions, **more}.items()}

    async def _run(self, action: Action, step: Step, env: Environment) -> None:
        await action(step, env)
        if self.after_step is not None:
            await self.after_step(step)

    async def _stop_receiver(self, step: Step, env: Environment) -> None:
        await env.sessions.on(step.instance)  # a rollback skips the servers that have no session
        await super()._stop_receiver(step, env)

    def facts(self, server: Host) -> dict[str, Any]:
        return self.servers.facts(server)

    async def _recheck_old_master(self, step: Step, env: Environment) -> None:
        if step.options.has_lost_data:
            try:
                server = await self.reach(step.instance)
            except ConnectError:
                return
            if not server.read_only:
                raise MasterReachableError(step, "it has been made writable meanwhile")
            return
        try:
            await super()._recheck_old_master(step, env)
        except MasterReachableError:
            if not step.options.even_if_writable:
                raise

    async def _restore_writes(self, step: Step, env: Environment) -> None:
        before, server = env.state.before[step.instance], await self.reach(step.instance)
        if before.semi_sync_master_enabled:
            await self._restore_semi_sync_source(step, env)
        if not before.read_only and server.read_only:
            if why := await env.cluster.why_not_reopen(step.instance):
                raise StepFailedError(step, f"it stays read-only: {why}")
            await self._make_writable(step, env)

    async def _await_replicas(self, step: Step, env: Environment) -> None:
        count = step.options.count
        master, began = await self.reach(step.instance), self.now()
        end, replicas = master.logged, [self.servers.by_key[key] for key in step.options.replicas]

        def has_reached_end(replica: Host) -> bool:
            is_connected = replica.is_responsive and replica in self.servers.connected_to(master)
            return is_connected and not end & ~self.servers.gtids.with_same_gtids(replica.holds)

        while sum(map(has_reached_end, replicas)) < count:
            if self.now() - began > _CATCH_UP_SECONDS:
                raise StepFailedError(step, "too few replicas have received its binary log")
            await env.supervisor.reconsider(step, self.now() - began)
            await asyncio.sleep(TICK_SECONDS)

    async def _confirm_blocked(self, step: Step, _env: Environment) -> None:
        master = await self.reach(step.instance)
        before = master.confirmed
        await asyncio.sleep(0.3 if step.options.needs_waiting_commits else 1.0)
        await self.reach(step.instance)
        is_acknowledged = master.confirmed != before or self.servers.can_commit(master)
        if (master.semi_sync and is_acknowledged) or (
            step.options.needs_waiting_commits and not master.waiting
        ):
            raise StepFailedError(step, "its commits are being acknowledged")

    async def _reconnect_receiver(self, step: Step, env: Environment) -> None:
        master, replica = await self.reach(step.source), await self.reach(step.instance)
        is_connected = replica in self.servers.connected_to(master)
        if replica.source is master and replica.receiver is not ThreadState.STOPPED and not is_connected:
            await self._restart_receiver(step, env)

    async def _semi_sync_source_on(self, step: Step, _env: Environment) -> None:
        (await self.reach(step.instance)).semi_sync = self.servers.configured_semi_sync or lossless(1)

    async def _set_read_only(self, step: Step, _env: Environment) -> None:
        (await self.reach(step.instance)).set_read_only()

    async def _check_no_extra(self, step: Step, _env: Environment) -> None:
        server, source = await self.reach(step.instance), await self.reach(step.source)
        expendable = self.servers.gtids.parse(step.gtid_set) if step.kind is StepKind.CHECK_NO_EXTRA else 0
        held = (server.logged | server.retrieved) & ~expendable
        if extra := held & ~self.servers.gtids.with_same_gtids(source.logged):
            raise StepFailedError(step, f"{step.source} lacks {self.servers.gtids.text(extra)}")

    async def _rejoin(self, step: Step, env: Environment) -> None:
        await self._check_no_extra(step, env)
        if not self.servers.by_key[step.instance].read_only:
            raise StepFailedError(step, "it is writable")
        await self._follow(step, env)
        self._checker.counts["rejoins"] += 1

    async def _follow(self, step: Step, env: Environment) -> None:
        server = self.servers.by_key[step.instance]
        server.applied = server.logged
        await self._repoint(step, env)

    async def _start_replication(self, step: Step, _env: Environment) -> None:
        server = await self.reach(step.instance)
        if server.source is not None and server.receiver is not ThreadState.RUNNING:
            server.start_receiver()
        if server.source is not None:
            server.start_applier()

    async def _execute_retrieved(self, step: Step, _env: Environment) -> None:
        server = await self.reach(step.instance)
        server.start_applier()
        server.stop_receiver()
        await asyncio.sleep(TICK_SECONDS)
        if (await self.reach(step.instance)).retrieved & ~server.executed:
            raise StepFailedError(step, "it has not applied its relay log")

    async def _catch_up(self, step: Step, _env: Environment) -> None:
        source = await self.reach(step.source)
        if step.kind is StepKind.SWITCH and source.waiting:
            raise StepFailedError(step, f"{source.key} could not be set read-only")
        end, began = source.executed, self.now()
        while end & ~self.servers.gtids.with_same_gtids((await self.reach(step.instance)).executed):
            if self.now() - began > _CATCH_UP_SECONDS:
                raise StepFailedError(step, f"it has not caught up with {step.source}")
            await asyncio.sleep(TICK_SECONDS)

    async def _switch(self, step: Step, env: Environment) -> None:
        old = await self.reach(step.source)
        was_writable, old.read_only = not old.read_only, True
        try:
            await asyncio.sleep(TICK_SECONDS * bool(old.waiting))
            await self._catch_up(step, env)
            await env.supervisor.during_switch()
            new = await self.reach(step.instance)
        except StepFailedError, ConnectError:
            if was_writable and self.servers.connect_outcome(old) is CheckOutcome.OK:
                old.read_only = False
            raise
        new.semi_sync = step.semi_sync or new.semi_sync
        if not step.options.stays_read_only:
            self._checker.check_takeover(new, old)
            new.read_only = False

    async def _restore_semi_sync_replica(self, step: Step, env: Environment) -> None:
        server = await self.reach(step.instance)
        server.acknowledges = env.state.before[step.instance].semi_sync_replica_enabled
        if server.receiver is ThreadState.RUNNING:
            server.receiver = ThreadState.OTHER
