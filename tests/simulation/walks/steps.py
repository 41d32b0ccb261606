"""The steps that only walks simulate: those of the write gate, durability policies and rejoins."""

from __future__ import annotations

import asyncio
from typing import Any

from services.changes.environment import Environment
from services.changes.step_errors import MasterAnswersError, StepFailedError
from services.changes.steps.durability_checks import record_durability
from services.model.instance import ThreadState
from services.model.keys import InstanceKey
from services.mysql.errors import ConnectError
from services.planning.plan import COMMITS_WAIT, EVEN_IF_WRITABLE, HAS_LOST_DATA, Step, StepKind
from tests.simulation.recoveries.servers import lossless
from tests.simulation.recoveries.steps import Steps
from tests.simulation.recoveries.world import TICK_SECONDS
from tests.simulation.walks.site import Host, Site

__all__ = ["WalkSteps"]

_CATCH_UP_SECONDS = 1.0


class WalkSteps(Steps):
    servers: Site

    def __init__(self, *given: Any) -> None:
        super().__init__(*given)
        self.actions = {
            **self.actions,
            StepKind.RECORD_DURABILITY: record_durability,
            StepKind.AWAIT_REPLICAS: self._await_replicas,
            StepKind.CONFIRM_BLOCKED: self._confirm_blocked,
            StepKind.SEMI_SYNC_SOURCE_ON: self._semi_sync_source_on,
            StepKind.CLOSE: self._close,
            StepKind.CHECK_NO_EXTRA: self._check_no_extra,
            StepKind.REJOIN: self._rejoin,
            StepKind.RESTORE_SEMI_SYNC_REPLICA: self._restore_semi_sync_replica,
        }

    def facts(self, server: Host) -> dict[str, Any]:
        return self.servers.facts(server)

    async def _dial(self, step: Step, env: Environment) -> None:
        if step.argument == HAS_LOST_DATA:
            try:
                server = await self.reach(step.instance)
            except ConnectError:
                return
            if not server.read_only:
                raise MasterAnswersError(step, "it has been made writable meanwhile")
            return
        try:
            await super()._dial(step, env)
        except MasterAnswersError:
            if step.argument != EVEN_IF_WRITABLE:
                raise

    async def _restore_writes(self, step: Step, env: Environment) -> None:
        before, server = env.before[step.instance], await self.reach(step.instance)
        if before.semi_sync_master_enabled:
            await self._restore_semi_sync_source(step, env)
        if not before.read_only and server.read_only:
            if why := await env.why_not_reopen(step.instance):
                raise StepFailedError(step, f"it stays read-only: {why}")
            await self._open(step, env)

    async def _await_replicas(self, step: Step, _env: Environment) -> None:
        count, *names = step.argument.split()
        master, began = await self.reach(step.instance), self.now()
        end, replicas = master.logged, [self.servers.by_key[InstanceKey.parse(name)] for name in names]

        def has_reached_end(replica: Host) -> bool:
            is_connected = replica.works and replica in self.servers.connected_to(master)
            return is_connected and not end & ~self.servers.gtids.named_like(replica.holds)

        while sum(map(has_reached_end, replicas)) < int(count):
            if self.now() - began > _CATCH_UP_SECONDS:
                raise StepFailedError(step, "too few replicas have received its binary log")
            await asyncio.sleep(TICK_SECONDS)

    async def _confirm_blocked(self, step: Step, _env: Environment) -> None:
        master = await self.reach(step.instance)
        before = master.confirmed
        await asyncio.sleep(0.3 if step.argument == COMMITS_WAIT else 1.0)
        await self.reach(step.instance)
        is_acknowledged = master.confirmed != before or self.servers.can_commit(master)
        if (master.semi_sync and is_acknowledged) or (step.argument == COMMITS_WAIT and not master.waiting):
            raise StepFailedError(step, "its commits are being acknowledged")

    async def _semi_sync_source_on(self, step: Step, _env: Environment) -> None:
        (await self.reach(step.instance)).semi_sync = self.servers.configured_semi_sync or lossless(1)

    async def _close(self, step: Step, _env: Environment) -> None:
        (await self.reach(step.instance)).close()

    async def _check_no_extra(self, step: Step, _env: Environment) -> None:
        server, source = await self.reach(step.instance), await self.reach(step.source)
        expendable = self.servers.gtids.parse(step.gtid_set) if step.kind is StepKind.CHECK_NO_EXTRA else 0
        held = server.logged | server.retrieved & ~expendable
        if extra := held & ~self.servers.gtids.named_like(source.logged):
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
        server.acknowledges = env.before[step.instance].semi_sync_replica_enabled
        if server.receiver is ThreadState.RUNNING:
            server.receiver = ThreadState.OTHER
