"""The steps that only walks simulate: those of the write gate, durability policies and rejoins."""

from __future__ import annotations

import asyncio
from typing import Any

from services.changes.environment import Environment
from services.changes.step_errors import MasterReachableError, StepFailedError
from services.changes.steps.durability_checks import record_durability
from services.model.instance import ThreadState
from services.mysql.errors import ConnectError
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from tests.simulation.recoveries.servers import lossless
from tests.simulation.recoveries.steps import Steps
from tests.simulation.recoveries.world import TICK_SECONDS
from tests.simulation.walks.site import Host, Site

__all__ = ["WalkSteps"]

_CATCH_UP_SECONDS = 1.0


class WalkSteps(Steps):
    servers: Site

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.actions = {
            **self.actions,
            StepKind.RECORD_DURABILITY: record_durability,
            StepKind.AWAIT_REPLICAS: self._await_replicas,
            StepKind.CONFIRM_BLOCKED: self._confirm_blocked,
            StepKind.SEMI_SYNC_SOURCE_ON: self._semi_sync_source_on,
            StepKind.CLOSE: self._set_read_only,
            StepKind.CHECK_NO_EXTRA: self._check_no_extra,
            StepKind.REJOIN: self._rejoin,
            StepKind.RESTORE_SEMI_SYNC_REPLICA: self._restore_semi_sync_replica,
        }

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

    async def _await_replicas(self, step: Step, _env: Environment) -> None:
        count = step.options.count
        master, began = await self.reach(step.instance), self.now()
        end, replicas = master.logged, [self.servers.by_key[key] for key in step.options.replicas]

        def has_reached_end(replica: Host) -> bool:
            is_connected = replica.is_responsive and replica in self.servers.connected_to(master)
            return is_connected and not end & ~self.servers.gtids.with_same_gtids(replica.holds)

        while sum(map(has_reached_end, replicas)) < count:
            if self.now() - began > _CATCH_UP_SECONDS:
                raise StepFailedError(step, "too few replicas have received its binary log")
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

    async def _semi_sync_source_on(self, step: Step, _env: Environment) -> None:
        (await self.reach(step.instance)).semi_sync = self.servers.configured_semi_sync or lossless(1)

    async def _set_read_only(self, step: Step, _env: Environment) -> None:
        (await self.reach(step.instance)).set_read_only()

    async def _check_no_extra(self, step: Step, _env: Environment) -> None:
        server, source = await self.reach(step.instance), await self.reach(step.source)
        expendable = self.servers.gtids.parse(step.gtid_set) if step.kind is StepKind.CHECK_NO_EXTRA else 0
        held = server.logged | server.retrieved & ~expendable
        if extra := held & ~self.servers.gtids.with_same_gtids(source.logged):
            raise StepFailedError(step, f"{step.source} lacks {self.servers.gtids.text(extra)}")

    async def _rejoin(self, step: Step, env: Environment) -> None:
        await self._check_no_extra(step, env)
        server = self.servers.by_key[step.instance]
        server.applied = server.executed
        try:
            await self._repoint(step, env)
        except StepFailedError:
            server.forget_source()
            raise

    async def _restore_semi_sync_replica(self, step: Step, env: Environment) -> None:
        server = await self.reach(step.instance)
        server.acknowledges = env.state.before[step.instance].semi_sync_replica_enabled
        if server.receiver is ThreadState.RUNNING:
            server.receiver = ThreadState.OTHER
