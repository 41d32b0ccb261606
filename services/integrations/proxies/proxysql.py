"""Points all configured ProxySQL servers at the current masters, and pauses writes during a master change.

Each proxy has its own `ProxySQLKeeper`, so an unreachable proxy does not delay the others. A takeover or
recovery only sets the desired state of its cluster's writers. The keepers apply that state and correct any
drift.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import Any

from services.config import Settings, settings_for
from services.host.host_addresses import HostAddresses
from services.host.tasks import TaskSet
from services.integrations.proxies.hostgroups import Hostgroups
from services.integrations.proxies.proxysql_admin import ProxySQLAdmin
from services.integrations.proxies.proxysql_keeper import Claims, KeeperContext, ProxySQLKeeper, WriterRouting
from services.integrations.proxies.proxysql_settings import (
    all_proxies,
    configured_hostgroups,
    configured_proxies,
)
from services.integrations.publish.current_masters import CurrentMasters
from services.model.keys import InstanceKey

_TRANSITION_SECONDS = 2.0
_PROBE_SECONDS = 1.0
_READER_DRAIN_SECONDS = 10.0
_NOTICE_SECONDS = 2.5  # for key-value stores, and for HAProxy, whose agent checks default to every 2 s
_BEFORE_FAILOVER = {"none": WriterRouting.FOLLOW, "weight_zero": WriterRouting.WAIT_BY_WEIGHT}


class ProxySQL:
    """Manages all proxies from the leader's event loop. Implements ``changes.client_traffic.Clients``."""

    def __init__(
        self,
        settings: Callable[[], Settings],
        masters: CurrentMasters,
        *,
        is_leader: Callable[[], bool],
        report: Callable[[str], None],
    ) -> None:
        self._settings, self._masters = settings, masters
        self._context = KeeperContext(
            masters=masters,
            addresses=HostAddresses(),
            writers=self._writer_state,
            named=lambda: all_proxies(settings()),
            is_leader=is_leader,
            report=report,
        )
        self._keepers: dict[InstanceKey, ProxySQLKeeper] = {}
        self._claims: dict[InstanceKey, dict[Hostgroups, list[str]]] = {}
        self._writer_states: dict[str, tuple[WriterRouting, float]] = {}
        """The desired writer state of each cluster, with the time at which it expires."""
        self._tasks = TaskSet()

    @property
    def problems(self) -> tuple[str, ...]:
        return tuple(text for keeper in self._keepers.values() for text in (*keeper.problems, *keeper.advice))

    async def run(self) -> None:
        """Run a keeper for each proxy that is configured for a cluster, until cancelled."""
        running: dict[InstanceKey, asyncio.Task[None]] = {}
        try:
            with self._masters.subscribe() as changed:
                while True:
                    changed.clear()
                    self._update_claims()
                    for address in running.keys() - self._claims.keys():
                        running.pop(address).cancel()
                        del self._keepers[address]
                    for address in self._claims.keys() - running.keys():
                        admin = ProxySQLAdmin(address, self._settings)
                        claims = partial(self._claims_for, address)
                        self._keepers[address] = ProxySQLKeeper(admin, claims, self._context)
                        running[address] = self._tasks.start(self._keepers[address].run())
                    awaited = {self._tasks.start(changed.wait()), *running.values()}
                    for ended in (await asyncio.wait(awaited, return_when=asyncio.FIRST_COMPLETED))[0]:
                        ended.result()  # only a bug stops a keeper; it is logged and all keepers restart
        finally:
            self._keepers.clear()
            self._tasks.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

    def promoted(self, cluster_id: str, new: InstanceKey) -> None:
        """Send writes to the promoted server at once, without waiting for the rest of the recovery."""
        if self._writer_state(cluster_id) is not WriterRouting.GO_ON:
            self._writer_states.pop(cluster_id, None)
        self._masters.promoted(cluster_id, new)

    @contextmanager
    def kept_from_failed(self, cluster_id: str) -> Iterator[None]:
        action = self._cluster_settings(cluster_id).ProxySQLPreFailoverAction
        with self._with_writer_state(cluster_id, _BEFORE_FAILOVER.get(action, WriterRouting.WAIT)):
            self._masters.wake()
            yield

    @asynccontextmanager
    async def held(
        self, cluster_id: str, old: InstanceKey, new: InstanceKey, note: Callable[[str], Awaitable[None]]
    ) -> AsyncIterator[None]:
        seconds = self._cluster_settings(cluster_id).ProxySQLDrainMilliseconds / 1000
        keepers = await self._live_keepers(cluster_id, note) if seconds else []
        with self._with_writer_state(cluster_id, WriterRouting.WAIT if seconds else WriterRouting.FOLLOW):
            drained = await self._gather(seconds, {keeper: keeper.drain(cluster_id) for keeper in keepers})
            for keeper in keepers:
                late = f"may still be using {old} after {seconds:g} s (ProxySQLDrainMilliseconds)"
                await note(f"clients of {keeper.name} {'are held' if drained.get(keeper) else late}")
            yield
            self._writer_states[cluster_id] = WriterRouting.GO_ON, time.monotonic() + _TRANSITION_SECONDS
            self._masters.promoted(cluster_id, new)

    @asynccontextmanager
    async def draining_reader(
        self, cluster_id: str, server: InstanceKey, note: Callable[[str], Awaitable[None]]
    ) -> AsyncIterator[None]:
        def may_have_clients() -> bool:
            master = self._masters.get(cluster_id)
            return master is not None and server in master.names and server not in master.barred

        had_clients = may_have_clients()
        yield
        if not had_clients:
            return
        deadline = time.monotonic() + _READER_DRAIN_SECONDS
        while may_have_clients() and time.monotonic() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        await asyncio.sleep(_NOTICE_SECONDS)
        keepers = [keeper for keeper in self._keepers.values() if keeper.manages_cluster(cluster_id)]
        work = {keeper: keeper.drain_reader(server, deadline) for keeper in keepers}
        drained = await self._gather(_READER_DRAIN_SECONDS, work)
        for keeper in keepers:
            result = "have left" if drained.get(keeper) else "may still be using"
            await note(f"clients of {keeper.name} {result} {server}")

    async def _live_keepers(
        self, cluster_id: str, note: Callable[[str], Awaitable[None]]
    ) -> list[ProxySQLKeeper]:
        """Find the responsive proxies before holding clients, so a hung proxy cannot prolong the pause."""
        named = configured_proxies(self._cluster_settings(cluster_id))
        keepers = [self._keepers[address] for address in named if address in self._keepers]
        answered = await self._gather(_PROBE_SECONDS, {keeper: keeper.arrange() for keeper in keepers})
        for keeper in keepers:
            if keeper not in answered:
                await note(f"clients are not held: {keeper.name} is unreachable")
            elif keeper.problems and not keeper.manages_cluster(cluster_id):
                await note(f"clients are not held: {'; '.join(keeper.problems)}")
        return [keeper for keeper in answered if keeper.manages_cluster(cluster_id)]

    async def _gather[T](
        self, seconds: float, work: dict[ProxySQLKeeper, Coroutine[Any, Any, T]]
    ) -> dict[ProxySQLKeeper, T]:
        """Return the results that are ready in time. Late tasks keep running, to avoid partial changes."""
        tasks = {keeper: self._tasks.start(coroutine) for keeper, coroutine in work.items()}
        if not tasks:
            return {}
        done, _ = await asyncio.wait(tasks.values(), timeout=seconds)
        succeeded = {task for task in done if not task.cancelled() and task.exception() is None}
        return {keeper: task.result() for keeper, task in tasks.items() if task in succeeded}

    @contextmanager
    def _with_writer_state(self, cluster_id: str, state: WriterRouting) -> Iterator[None]:
        self._writer_states[cluster_id] = state, math.inf
        try:
            yield
        finally:
            if self._writer_states.get(cluster_id) == (state, math.inf):
                self._writer_states[cluster_id] = (
                    WriterRouting.GO_BACK,
                    time.monotonic() + _TRANSITION_SECONDS,
                )
                self._masters.wake()

    def _writer_state(self, cluster_id: str) -> WriterRouting:
        state, until = self._writer_states.get(cluster_id, (WriterRouting.FOLLOW, math.inf))
        state = state if time.monotonic() < until else WriterRouting.FOLLOW
        master = self._masters.get(cluster_id)
        if (
            master is None
            or not master.is_restarting
            or state not in (WriterRouting.FOLLOW, WriterRouting.GO_BACK)
        ):
            return state
        is_allowed = self._cluster_settings(cluster_id).ProxySQLPreFailoverAction != "none"
        return WriterRouting.AWAIT_RESTART if is_allowed else state

    def _cluster_settings(self, cluster_id: str) -> Settings:
        master = self._masters.get(cluster_id)
        settings = self._settings()
        return settings if master is None else settings_for(settings, master.cluster_name, master.alias)

    def _update_claims(self) -> None:
        self._claims = {}
        for cluster_id in self._masters.by_cluster():
            settings = self._cluster_settings(cluster_id)
            for groups in configured_hostgroups(settings):
                for address in configured_proxies(settings):
                    self._claims.setdefault(address, {}).setdefault(groups, []).append(cluster_id)

    def _claims_for(self, address: InstanceKey) -> Claims:
        claims = self._claims.get(address, {})
        return {groups: list(filter(None, map(self._masters.get, ids))) for groups, ids in claims.items()}
