"""One seed's trial: the cluster and the fault of ``scripts/trials``, simulated. The fault stays in place.

Besides the safety rules of ``checker``:

* if a safe promotion exists (``oracle``), a client commits within the deadline without human action;
* otherwise the commands that the node names restore writes;
* a healthy master is left alone, and so are stopped SQL threads;
* every surviving replica follows the new master with the same data, or is reported lost.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable

from services.model.instance import CheckOutcome, ThreadState
from services.model.keys import NO_KEY
from tests.simulation.checker import BrokenPromiseError
from tests.simulation.recoveries.imperfect_cluster import ImperfectCluster
from tests.simulation.recoveries.oracle import MASTER_FAILS, why_refusal_is_allowed
from tests.simulation.recoveries.servers import Server
from tests.simulation.recoveries.world import TICK_SECONDS
from tests.trials.scenario import MASTER, NODE, RESTARTS, Condition, Fault, scenario_of

__all__ = ["Trial", "trial"]

_STALL_SECONDS = 2.0
_LAG_SECONDS = 2.0
_NOTICED_SECONDS = 5.0  # until every failure has been noticed by the replicas and polled
_REFUSALS_MAX = 3


class Trial(ImperfectCluster):
    async def happen(self) -> None:
        await self.prepare()
        excuse = why_refusal_is_allowed(self)
        self._had_gaps = {one for one in self.servers if one.gaps or one.is_filtered}
        self.say(f"the fault: {excuse or 'a safe promotion exists'}")
        self._watching = asyncio.ensure_future(self.node.watch(self.chance.uniform(0.01, 0.3)))
        await self._strike()
        if self.scenario.fault in MASTER_FAILS:
            await self._expect_writes(excuse)
            self._judge_replicas()
            return
        await self._until(lambda: False, _NOTICED_SECONDS)
        if self.node.results or not await self._until(self._commits(), _NOTICED_SECONDS):
            raise BrokenPromiseError("a healthy master was disturbed")
        self.outcome = "must not fail over"

    async def _until(
        self, condition: Callable[[], object], seconds: float, step: float = TICK_SECONDS
    ) -> bool:
        end = self.loop.time() + seconds
        while not condition():
            if self.loop.time() >= end:
                return False
            self.tick(write_chance=2 * step)
            await asyncio.sleep(step)
            if self._watching.done():
                self._watching.result()
        self.node.raise_failures()
        return True

    async def _strike(self) -> None:
        """TCP needs both directions, so a one-way partition is a cut link here."""
        scenario, master = self.scenario, self[MASTER]
        fault, second = scenario.fault, scenario.second
        self.servers.cut = {self.link(*pair) for pair in scenario.cuts()}
        master.is_up = fault not in {Fault.KILL, Fault.HOST_LOST} | RESTARTS
        master.is_paused = fault in (Fault.HANG, Fault.STALL)
        if fault is Fault.STALL:
            self.loop.call_later(_STALL_SECONDS, setattr, master, "is_paused", False)
        for server in self.having(Condition.LAGGING):
            self.loop.call_later(_LAG_SECONDS, setattr, server, "is_blocked", False)
        if scenario.restart_in_recovery or (second and not second.together):
            await self._until(lambda: not self.node.is_free, _NOTICED_SECONDS)
            await self._until(lambda: False, self.chance.uniform(0, 0.4), step=0.05)
        if second or fault is Fault.VICTIM_KILLED:
            self.say(f"{scenario.victim} fails")
            self[scenario.victim].is_up = False
        if second and second.kind == "host lost":
            self.servers.cut |= {self.link(scenario.victim, name) for name in (NODE, *scenario.names)}
        if fault in RESTARTS or (second and second.kind == "restarts"):
            await self._until(lambda: False, self.chance.choice((0, 0, 0.25, 1.5)))
            master.starts_read_only = fault is not Fault.RESTART
            name = MASTER if fault in RESTARTS else scenario.victim
            self.say(f"{name} restarts")
            self.servers.restart(self[name], self.loop.time())

    def _is_reachable(self, server: Server) -> bool:
        return self.servers.answer(server) is CheckOutcome.OK

    def _commits(self) -> Callable[[], int]:
        """Tells whether the master has confirmed a write from now on."""
        before = {one: one.confirmed for one in self.servers}
        return lambda: not self.master.read_only and self.master.confirmed > before[self.master]

    async def _expect_writes(self, excuse: str) -> None:
        node, commits = self.node, self._commits()

        def is_restored() -> bool:
            return bool(commits()) and self._is_reachable(self.master) and node.is_free

        def may_intervene() -> bool:
            if "`orchestray" not in node.advice or node.is_working:
                return False
            if self.steps.unanswered_open is not None:  # the candidate may be writable behind a partition
                return True
            if self.master is self.named.get(self.scenario.victim):  # it failed right after its promotion
                return True
            if self.master is not self[MASTER]:
                return self._lacks_replicas()
            is_back = self.master.works and self.master.read_only
            return bool(excuse) if node.results else is_back or (bool(excuse) and self.loop.time() > patience)

        patience = self.loop.time() + 2 * _NOTICED_SECONDS
        is_optional = excuse or self.scenario.fault in RESTARTS
        self.outcome = "recovered, failover optional" if is_optional else "required a failover"
        for _ in range(_REFUSALS_MAX + 1):
            await self._until(lambda: is_restored() or may_intervene(), self.scenario.deadline_seconds)
            if is_restored():
                return
            if not may_intervene():
                break
            self.outcome = "rightly refused" if self.master is self[MASTER] else "needed a command to commit"
            self._follow_advice()
            await self._until(lambda: is_restored() or not node.is_free, 2)
        why = "and no named command restores writes" if excuse else "although a safe promotion exists"
        raise BrokenPromiseError(f"no client commits, {why}: {node.advice}")

    def _lacks_replicas(self) -> bool:
        """Too few replicas are left that could acknowledge for the promoted master."""
        new, victim = self.master, self.named.get(self.scenario.victim)
        able = [
            one
            for one in self.servers
            if one.source in (new, self[MASTER]) and one not in (new, self[MASTER], victim) and one.is_up
            if not one.executed & ~new.executed & ~self.errant and not new.purged & ~one.executed
        ]
        return new.is_lossless and len(able) < self.scenario.wait_count

    def _follow_advice(self) -> None:
        """As an operator who runs the last named command, after any registration that it needs."""
        *earlier, last = re.findall(r"`orchestray -c ([^`]+)`", self.node.advice)
        self.node.advice = ""
        by_name = {str(one.key): one for one in self.servers}
        for command in (*(one for one in earlier if one.startswith("register-candidate")), last):
            self.say(f"the operator runs {command}")
            verb, *words = command.split()
            server, *designated = [by_name[word] for word in words if word in by_name]
            match verb:
                case "register-candidate":
                    server.promotion_rule = words[-1]
                    self.node.register(server.key, promotion_rule=words[-1])
                case "set-writeable":
                    self.checker.opens(server, self.loop.time())
                    server.read_only = False
                case "disable-semi-sync-master":
                    server.semi_sync = None
                case "force-master-failover" | "force-master-takeover" | "recover":
                    forced = self.checker.accepts_loss = "--accept-loss" in words
                    self.node.recover(server.key, designated[0].key if designated else NO_KEY, forced=forced)
                case _:
                    raise BrokenPromiseError(f"the simulation does not know the command {command}")

    def _judge_replicas(self) -> None:
        new, lost = self.master, {key for result in self.node.results for key in result.failures}
        victim = self.named.get(self.scenario.victim)
        for one in self.having(Condition.SQL_STOPPED):
            if one.applier is ThreadState.RUNNING and one not in (new, victim):
                raise BrokenPromiseError(f"the stopped SQL thread of {one.name} was started")
        if new is self[MASTER]:
            return
        if new.gaps and not self.checker.accepts_loss:
            raise BrokenPromiseError(f"{new.name} was promoted without rows that a filter dropped")
        for one in self.servers:
            if one in (new, self[MASTER]) or one.key in lost or not self._is_reachable(one):
                continue
            if one.source is self[MASTER] or one.receiver is ThreadState.STOPPED:
                raise BrokenPromiseError(f"{one.name} does not follow, and is not reported lost")
            if one.holds & ~new.logged & ~self.errant or (one.gaps and one not in self._had_gaps):
                raise BrokenPromiseError(f"{one.name} has other data, and is not reported lost")


def trial(seed: int, *, aloud: bool = False) -> Trial:
    """Raises BrokenPromiseError, or what else went wrong."""
    tried = Trial(scenario_of(seed), seed, aloud=aloud)
    tried.run(tried.happen())
    return tried
