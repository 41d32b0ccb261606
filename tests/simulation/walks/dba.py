"""The manual actions of the DBA in a simulated walk. The DBA knows the servers' true state."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable

from services.model.instance import ThreadState
from tests.simulation.recoveries.world import TICK_SECONDS
from tests.simulation.walks.judge import Judge
from tests.simulation.walks.site import Host, Site

_SHORTEST_RUN_SECONDS = 2.1
"""No server restarts faster. Start times are whole seconds, and two readings can differ by one."""
_PATIENCE_SECONDS = 3.0


class GivenUpError(Exception):
    """The state of the servers does not allow an event."""


def require(condition: object, otherwise: str) -> None:
    if not condition:
        raise GivenUpError(otherwise)


async def within(seconds: float, condition: Callable[[], object]) -> bool:
    for _ in range(int(seconds / TICK_SECONDS)):
        if condition():
            return True
        await asyncio.sleep(TICK_SECONDS)
    return bool(condition())


class Dba:
    def __init__(self, site: Site, judge: Judge, rng: random.Random, log: Callable[[str], None]) -> None:
        self.split_off: set[Host] = set()
        """The servers that the DBA has left without a source."""
        self._site, self._judge, self._rng, self._log = site, judge, rng, log

    def take_down(self, *hosts: Host) -> None:
        for host in hosts:
            self._log(f"{host.name} goes down")
            self._site.take_down(host)

    async def boot(self, *hosts: Host, writable: bool = False) -> None:
        site, judge = self._site, self._judge
        for host in hosts:
            if not host.is_up:
                earliest = host.started_at + _SHORTEST_RUN_SECONDS - site.now()
                await asyncio.sleep(max(earliest, self._rng.choice((0.1, 0.5, 1.5))))
            if host.is_up:
                continue
            is_master = host is judge.master
            is_writable = host.in_group or (writable and (is_master or host.is_stranger))
            self._log(f"{host.name} boots{' writable' * is_writable}")
            with judge.destroying():  # it may discard its relay log
                site.boot(host, is_master=is_master, writable=is_writable)
            self._note_acknowledger(host)
            if is_writable and not host.is_stranger:
                judge.made_master(host)

    def _note_acknowledger(self, host: Host) -> None:
        self._judge.intervened(host)
        if host.source is not None:
            self._judge.intervened(host.source)

    def make_master(self, host: Host) -> None:
        rivals = [other.name for other in self._site if other is not host and other.takes_writes]
        require(host.is_responsive and not rivals, f"{host.name} is down, or another server is writable")
        if not self._site.walk.is_managed:
            host.semi_sync = self._site.configured_semi_sync
        host.read_only = False
        self.split_off.discard(host)
        self._judge.intervened(host)
        self._judge.made_master(host)

    def detach(self, host: Host) -> None:
        self._log(f"RESET REPLICA ALL on {host.name}")
        host.set_read_only()
        self.split_off.add(host)
        with self._judge.destroying():
            host.forget_source()

    async def attach(self, host: Host, source: Host) -> bool:
        """Point the server at a source that has all its rows, and return whether it replicates."""
        if not host.is_responsive or host.logged & ~(source.rows | source.logged):
            return False
        self._log(f"{host.name} is pointed at {source.name}")
        if not host.logged:
            self._site.renumber(host)
        with self._judge.destroying():
            host.forget_source()
        host.semi_sync, host.applied = None, host.executed
        host.point_to(source)
        self._note_acknowledger(host)
        await within(_PATIENCE_SECONDS, lambda: host.receiver is not ThreadState.OTHER)
        if not host.replicates:
            self.split_off.add(host)
        return host.replicates

    async def set_up_again(self, host: Host) -> None:
        site, master = self._site, self._judge.master
        is_own = host in self.split_off and host is not master and host.is_responsive and not host.is_stranger
        require(is_own and master.takes_writes, f"{host.name} or the master has changed")
        require(site.are_linked(host.name, master.name), f"{host.name} is cut from the master")
        if not await self.attach(host, master):
            require(master.takes_writes, "the master has changed")
            self.take_down(host)
            with self._judge.destroying():
                site.copy_data(master, host, by_clone=False)
            await self.boot(host)
            await self.attach(host, master)

    async def promote(self, new: Host, replicas: list[Host]) -> None:
        self.detach(new)
        self.make_master(new)
        for host in replicas:
            await self.attach(host, new)
