"""Executes plan steps on simulated servers, in place of the actions of ``services.changes``."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any

from services.changes.environment import Environment
from services.changes.expected_servers import ExpectedServers
from services.changes.step_errors import MasterReachableError, NoProgressError, StepFailedError
from services.changes.steps.actions import Action
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.mysql.dialect import dialect_for
from services.mysql.errors import ConnectError
from services.planning.plan import SemiSync, Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import ApplierOptions, RepointOptions, Threads
from tests.simulation.recoveries import polls
from tests.simulation.recoveries.checker import Checker
from tests.simulation.recoveries.servers import Server, Servers, lossless

_CONNECT_TIMEOUT_SECONDS = 1.0
_RECHECK_TIMEOUT_SECONDS = 0.5
_PROGRESS_SECONDS = 4.0
_CONNECTED_SECONDS = 3.0
_PAUSE_SECONDS = 0.25


class _Session:
    """A fake session, for the reads that ``services.changes`` makes outside of steps."""

    def __init__(self, steps: Steps, server: Server) -> None:
        self._steps = steps
        self._server = server

    async def read_replica(self, known: Instance, *, timeout: float) -> Instance:
        server = await self._steps.reach(self._server.key)
        facts = self._steps.facts(server)
        return with_fields(
            known, {**facts, "last_check_outcome": CheckOutcome.OK, "is_last_check_valid": True}
        )

    async def read(self, _sql: str) -> list[dict[str, int]]:
        """Return the number of semi-sync clients, which is the only query that the product sends here."""
        return [{"Value": self._steps.servers.clients_of(await self._steps.reach(self._server.key))}]

    async def is_read_only(self) -> bool:
        return (await self._steps.reach(self._server.key)).read_only


class Steps:
    """The simulated step actions. It also stands in for a recovery's ``Sessions``."""

    def __init__(self, servers: Servers, checker: Checker, rng: random.Random, now: Callable[[], float]):
        self.servers = servers
        self.now = now
        self._checker = checker
        self._rng = rng
        self.timed_out_promotion: InstanceKey | None = None
        self.reached: set[InstanceKey] = set()
        self.expected = ExpectedServers()
        self.actions: Mapping[StepKind, Action] = {
            StepKind.STOP_RECEIVER: self._stop_receiver,
            StepKind.DRAIN: self._drain,
            StepKind.FETCH_MISSING: self._cover,
            StepKind.RECHECK_OLD_MASTER: self._recheck_old_master,
            StepKind.SEMI_SYNC_SOURCE: self._semi_sync_source,
            StepKind.SEMI_SYNC_SOURCE_ON: self._semi_sync_source,
            StepKind.SEMI_SYNC_SOURCE_OFF: self._semi_sync_source_off,
            StepKind.SEMI_SYNC_REPLICA: self._semi_sync_replica,
            StepKind.RESTART_RECEIVER: self._restart_receiver,
            StepKind.RELEASE_WRITES: self._only_connect,
            StepKind.ACKNOWLEDGE_RECEIVED: self._only_connect,
            StepKind.DEPOSE: self._depose,
            StepKind.MAKE_WRITABLE: self._make_writable,
            StepKind.FORGET_SOURCE: self._forget_source,
            StepKind.REPOINT: self._repoint,
            StepKind.MOVE: self._repoint,
            StepKind.ABORT_APPLIER: self._abort_applier,
            StepKind.KEEP_RELAY_LOG: self._only_connect,
            StepKind.VERIFY: self._verify,
            StepKind.RESTORE_WRITES: self._restore_writes,
            StepKind.RESTORE_SEMI_SYNC_SOURCE: self._restore_semi_sync_source,
            StepKind.RESTORE_SOURCE: self._restore_source,
            StepKind.RESTORE_THREADS: self._restore_threads,
        }

    def facts(self, server: Server) -> dict[str, Any]:
        return polls.facts(self.servers, server, self.now())

    def register_failed_master(self, _master: Instance) -> None:
        """Do nothing, because no simulated server has an admin port."""

    def register_instances(self, _instances: Iterable[Instance]) -> None:
        """Do nothing, because every simulated server has a single channel."""

    def expect_as_read(self, _server: Instance) -> None:
        """Do nothing, because only the walks replace servers, and they use the real ``Sessions``."""

    def for_fence(self) -> Steps:
        return self

    async def check_server(self, _key: InstanceKey) -> None:
        """Do nothing, as in `expect_as_read`."""

    async def prepare(self, _instances: Iterable[Instance]) -> None:
        """Do nothing, because each step opens its own session."""

    def get_if_ready(self, _key: InstanceKey) -> None:
        """Return no session, because these servers have no process list to inspect."""

    def has_reached(self, key: InstanceKey) -> bool:
        return key in self.reached

    async def on(self, key: InstanceKey) -> Any:
        return _Session(self, await self.reach(key))

    async def reach(self, key: InstanceKey, *, timeout: float = _CONNECT_TIMEOUT_SECONDS) -> Server:
        """Return the server after a short delay, or raise ConnectError if it is unreachable."""
        await asyncio.sleep(self._rng.uniform(0.005, 0.1))
        server = self.servers.by_key[key]
        outcome = self.servers.connect_outcome(server)
        if outcome is not CheckOutcome.OK:
            if outcome.is_timeout:
                await asyncio.sleep(timeout)
            raise ConnectError(key, outcome, outcome.value)
        self.reached.add(key)
        return server

    async def _stop_receiver(self, step: Step, _env: Environment) -> None:
        server = await self.reach(step.instance)
        if server.is_mariadb and step.options.starts_applier and not server.start_discards_relay_log:
            server.start_applier()
        is_spared = (
            server.is_mariadb and server.applier is ThreadState.STOPPED and step.options == ApplierOptions()
        )
        if not is_spared:
            server.stop_receiver()

    async def _abort_applier(self, step: Step, _env: Environment) -> None:
        server = await self.reach(step.instance)
        server.receiver = server.applier = ThreadState.STOPPED

    async def _drain(self, step: Step, env: Environment) -> None:
        wanted = self.servers.gtids.parse(step.gtid_set)
        server = await self.reach(step.instance)
        if step.kind is not StepKind.FETCH_MISSING and step.options.starts_applier:
            server.is_delayed = False
        elif server.start_discards_relay_log:
            server.retrieved = 0
        server.start_applier()
        before, since, began = server.executed, self.now(), self.now()
        while wanted & ~self.servers.gtids.with_same_gtids(server.executed):
            if server.executed != before:
                before, since = server.executed, self.now()
            is_late = self.now() - since > _PROGRESS_SECONDS
            if is_late and step.kind is StepKind.FETCH_MISSING and server.receiver is not ThreadState.RUNNING:
                raise StepFailedError(step, f"it cannot read from {step.source}")
            if is_late or server.is_broken:
                raise NoProgressError(step, "its SQL thread made no progress")
            await env.supervisor.reconsider(step, self.now() - began)
            await asyncio.sleep(_PAUSE_SECONDS)
            await self.reach(step.instance)

    async def _cover(self, step: Step, env: Environment) -> None:
        (await self.reach(step.instance)).point_to(self.servers.by_key[step.source])
        try:
            await self._drain(step, env)
        except StepFailedError:
            (await self.reach(step.instance)).stop_receiver()
            raise
        (await self.reach(step.instance)).stop_receiver()

    async def _recheck_old_master(self, step: Step, env: Environment) -> None:
        try:
            server = await self.reach(step.instance, timeout=_RECHECK_TIMEOUT_SECONDS)
        except ConnectError:
            return
        facts = self.facts(server)
        await env.save_prior_state(with_fields(Instance(key=server.key), facts), step)
        server.set_read_only()
        kept = self.servers.gtids.parse(step.gtid_set)
        is_unrelated = kept and not kept & server.executed
        if (ahead := server.executed & ~kept) and not is_unrelated:
            text = self.servers.gtids.text(ahead)
            surplus = text if env.state.before[server.key].read_only else ""
            raise MasterReachableError(step, f"it is reachable again and has more: {text}", surplus=surplus)

    async def _semi_sync_source(self, step: Step, _env: Environment) -> None:
        (await self.reach(step.instance)).semi_sync = step.semi_sync or lossless(self.servers.wait_count)

    async def _semi_sync_source_off(self, step: Step, _env: Environment) -> None:
        (await self.reach(step.instance)).semi_sync = None

    async def _semi_sync_replica(self, step: Step, _env: Environment) -> None:
        (await self.reach(step.instance)).acknowledges = step.options.enabled

    async def _restart_receiver(self, step: Step, _env: Environment) -> None:
        server = await self.reach(step.instance)
        if server.source is not None:
            server.receiver = ThreadState.OTHER

    async def _only_connect(self, step: Step, _env: Environment) -> None:
        """Only connect. This serves the steps whose effect is not simulated."""
        await self.reach(step.instance)

    async def _depose(self, step: Step, env: Environment) -> None:
        await env.cluster.depose(step.instance, step.source)

    async def _make_writable(self, step: Step, env: Environment) -> None:
        try:
            server = await self.reach(step.instance)
            if env.sessions is not self:
                await self._check_identity(server, env)
        except ConnectError as error:
            self.timed_out_promotion = step.instance if error.outcome.is_timeout else None
            raise
        self._checker.check_make_writable(server, self.now())
        server.read_only = False

    async def _check_identity(self, server: Server, env: Environment) -> None:
        """Check the server as a new session would, without letting time pass."""
        polled = with_fields(polls.template(self.servers, server), self.facts(server))

        async def read(_sql: str) -> list[dict[str, Any]]:
            return [{"id": polled.server_id, "uuid": polled.server_uuid, "executed": polled.executed}]

        if server.key in env.sessions.expected:
            await env.sessions.expected.check(server.key, dialect_for(polled.version), read)

    async def _forget_source(self, step: Step, _env: Environment) -> None:
        (await self.reach(step.instance)).forget_source()

    async def _repoint(self, step: Step, env: Environment) -> None:
        """Change the replica's source. Fail if that would lose transactions that only its relay log has."""
        server, source = await self.reach(step.instance), self.servers.by_key[step.source]
        if step.options == RepointOptions(discards_surplus=True):
            await self._abort_applier(step, env)
            surplus = self.servers.gtids.parse(step.gtid_set) & ~source.executed
            if surplus & server.executed:
                raise StepFailedError(step, f"it has executed what {step.source} lacks")
            server.retrieved &= ~surplus
        if server.retrieved & ~server.executed & ~self.servers.gtids.with_same_gtids(source.logged):
            raise StepFailedError(step, f"its relay log holds what {step.source} does not have")
        server.acknowledges = server.acknowledges or step.semi_sync_replica
        before = server.source
        server.point_to(source, applier=step.threads is not Threads.RECEIVER)
        since = self.now()
        while server.receiver is not ThreadState.RUNNING:
            if self.now() - since > _CONNECTED_SECONDS:
                if step.kind is StepKind.MOVE and before is not None:
                    server.point_to(before)
                raise StepFailedError(step, f"it does not receive from {step.source}")
            await asyncio.sleep(_PAUSE_SECONDS)
            await self.reach(step.instance)

    async def _verify(self, step: Step, _env: Environment) -> None:
        if (await self.reach(step.instance)).read_only:
            raise StepFailedError(step, "it is read-only")

    async def _restore_semi_sync_source(self, step: Step, env: Environment) -> None:
        server, before = await self.reach(step.instance), env.state.before[step.instance]
        settings = replace(SemiSync.of(before), wait_count=max(1, before.semi_sync_master_wait_count))
        server.semi_sync = settings if before.semi_sync_master_enabled else None

    async def _restore_writes(self, step: Step, env: Environment) -> None:
        await self._restore_semi_sync_source(step, env)
        if not env.state.before[step.instance].read_only:
            server = self.servers.by_key[step.instance]
            self._checker.check_make_writable(server, self.now())
            server.read_only = False

    async def _restore_source(self, step: Step, env: Environment) -> None:
        (await self.reach(step.instance)).point_to(
            self.servers.by_key[env.state.before[step.instance].master_key]
        )

    async def _restore_threads(self, step: Step, env: Environment) -> None:
        server, before = await self.reach(step.instance), env.state.before[step.instance]
        if server.start_discards_relay_log and server.retrieved & ~server.executed:
            raise StepFailedError(step, "a start would discard its relay log")
        if server.source is not None and before.receiver_state is not ThreadState.STOPPED:
            server.start_receiver()
        if server.source is not None and before.applier_state is ThreadState.RUNNING:
            server.start_applier()
        elif server.source is not None and before.applier_state is ThreadState.STOPPED:
            server.applier = ThreadState.STOPPED
