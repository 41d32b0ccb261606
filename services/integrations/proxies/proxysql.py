"""All ProxySQL of the configuration: they follow the masters, and hold writers while a master is replaced.

Each proxy has a `Keeper` of its own, so that one that is down delays no other. A takeover or a recovery only
states what it wants for the writers of its cluster; the keepers bring that about, and repair it.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import Any, TypeVar

from services.config import Settings, settings_for
from services.host.tasks import TaskSet
from services.integrations.proxies.hostgroups import Hostgroups
from services.integrations.proxies.proxysql_admin import ProxySQLAdmin
from services.integrations.proxies.proxysql_keeper import Claims, Keeper, Surroundings, Writers
from services.integrations.proxies.proxysql_settings import all_proxies, hostgroups_of, proxies_of
from services.integrations.publish.current_masters import CurrentMasters
from services.integrations.publish.host_addresses import HostAddresses
from services.integrations.publish.masters import PublishedMaster
from services.model.keys import InstanceKey

__all__ = ["ProxySQL"]

T = TypeVar("T")

_JUST_NOW_SECONDS = 2.0
_ANSWER_SECONDS = 1.0
_BEFORE_FAILOVER = {"none": Writers.FOLLOW, "weight_zero": Writers.WAIT_BY_WEIGHT}


class ProxySQL:
    """Belongs to the leader's event loop. Implements ``services.changes.clients.Clients``."""

    def __init__(
        self,
        settings: Callable[[], Settings],
        masters: CurrentMasters,
        *,
        acts: Callable[[], bool],
        report: Callable[[str], None],
    ) -> None:
        self._settings, self._masters = settings, masters
        self._around = Surroundings(
            masters=masters,
            addresses=HostAddresses(),
            writers=self._writers,
            named=lambda: all_proxies(settings()),
            acts=acts,
            report=report,
        )
        self._keepers: dict[InstanceKey, Keeper] = {}
        self._claims: dict[InstanceKey, dict[Hostgroups, list[str]]] = {}
        self._wishes: dict[str, tuple[Writers, float]] = {}
        """By cluster, with the time at which each ends."""
        self._tasks = TaskSet()

    @property
    def problems(self) -> tuple[str, ...]:
        return tuple(text for keeper in self._keepers.values() for text in (*keeper.problems, *keeper.advice))

    async def run(self) -> None:
        """For ever: has a keeper for each proxy that the settings of a cluster name."""
        running: dict[InstanceKey, asyncio.Task[None]] = {}
        try:
            with self._masters.following() as changed:
                while True:
                    changed.clear()
                    self._note_claims()
                    for address in running.keys() - self._claims.keys():
                        running.pop(address).cancel()
                        del self._keepers[address]
                    for address in self._claims.keys() - running.keys():
                        admin, claims = ProxySQLAdmin(address, self._settings), partial(self._of, address)
                        self._keepers[address] = Keeper(admin, claims, self._around)
                        running[address] = self._spawn(self._keepers[address].run())
                    awaited = {self._spawn(changed.wait()), *running.values()}
                    for ended in (await asyncio.wait(awaited, return_when=asyncio.FIRST_COMPLETED))[0]:
                        ended.result()  # a keeper ends only by a defect: it is logged, and all begin anew
        finally:
            self._keepers.clear()
            self._tasks.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

    def promoted(self, cluster_id: str, new: InstanceKey) -> None:
        """Writers do not wait for the rest of the recovery."""
        if self._writers(cluster_id) is not Writers.GO_ON:
            self._wishes.pop(cluster_id, None)
        self._masters.promoted(cluster_id, new)

    @contextmanager
    def kept_from_failed(self, cluster_id: str) -> Iterator[None]:
        action = self._settings_of(cluster_id).ProxySQLPreFailoverAction
        with self._wishing(cluster_id, _BEFORE_FAILOVER.get(action, Writers.WAIT)):
            self._masters.wake()
            yield

    @asynccontextmanager
    async def held(
        self, cluster_id: str, old: InstanceKey, new: InstanceKey, note: Callable[[str], Awaitable[None]]
    ) -> AsyncIterator[None]:
        seconds = self._settings_of(cluster_id).ProxySQLDrainMilliseconds / 1000
        keepers = await self._answering(cluster_id, note) if seconds else []
        with self._wishing(cluster_id, Writers.WAIT if seconds else Writers.FOLLOW):
            drained = await self._within(seconds, {one: one.drain(cluster_id) for one in keepers})
            for one in keepers:
                late = f"may still use {old} after {seconds:g} s (ProxySQLDrainMilliseconds)"
                await note(f"clients of {one.name} {'wait' if drained.get(one) else late}")
            yield
            self._wishes[cluster_id] = Writers.GO_ON, time.monotonic() + _JUST_NOW_SECONDS
            self._masters.promoted(cluster_id, new)

    async def _answering(self, cluster_id: str, note: Callable[[str], Awaitable[None]]) -> list[Keeper]:
        """Found out before anybody waits: a proxy that hangs would make the pause of the others longer."""
        named = proxies_of(self._settings_of(cluster_id))
        keepers = [self._keepers[address] for address in named if address in self._keepers]
        answered = await self._within(_ANSWER_SECONDS, {one: one.arrange() for one in keepers})
        for one in keepers:
            if one not in answered:
                await note(f"clients are not held: {one.name} is unreachable")
            elif one.problems and not one.serves(cluster_id):
                await note(f"clients are not held: {'; '.join(one.problems)}")
        return [one for one in answered if one.serves(cluster_id)]

    async def _within(self, seconds: float, work: dict[Keeper, Coroutine[Any, Any, T]]) -> dict[Keeper, T]:
        """The results of what has ended by then. The rest goes on: cut off, it would leave half a change."""
        tasks = {keeper: self._spawn(one) for keeper, one in work.items()}
        if not tasks:
            return {}
        done, _ = await asyncio.wait(tasks.values(), timeout=seconds)
        well = {task for task in done if not task.cancelled() and task.exception() is None}
        return {keeper: task.result() for keeper, task in tasks.items() if task in well}

    @contextmanager
    def _wishing(self, cluster_id: str, wish: Writers) -> Iterator[None]:
        self._wishes[cluster_id] = wish, math.inf
        try:
            yield
        finally:
            if self._wishes.get(cluster_id) == (wish, math.inf):
                self._wishes[cluster_id] = Writers.GO_BACK, time.monotonic() + _JUST_NOW_SECONDS
                self._masters.wake()

    def _writers(self, cluster_id: str) -> Writers:
        wish, until = self._wishes.get(cluster_id, (Writers.FOLLOW, math.inf))
        return wish if time.monotonic() < until else Writers.FOLLOW

    def _settings_of(self, cluster_id: str) -> Settings:
        master = self._masters.get(cluster_id)
        settings = self._settings()
        return settings if master is None else settings_for(settings, master.cluster_name, master.alias)

    def _note_claims(self) -> None:
        self._claims = {}
        for cluster_id in self._masters.by_cluster():
            settings = self._settings_of(cluster_id)
            for groups in hostgroups_of(settings):
                for address in proxies_of(settings):
                    self._claims.setdefault(address, {}).setdefault(groups, []).append(cluster_id)

    def _of(self, address: InstanceKey) -> Claims:
        def masters(ids: list[str]) -> list[PublishedMaster]:
            return [one for one in map(self._masters.get, ids) if one is not None]

        return {groups: masters(ids) for groups, ids in self._claims.get(address, {}).items()}

    def _spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        return self._tasks.start(work)
