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

_STALL_SECONDS = 2.0
_LAG_SECONDS = 2.0
_NOTICED_SECONDS = 5.0  # for replicas to notice any failure, and for the node to poll them
_REFUSALS_MAX = 3


class Trial(ImperfectCluster):
    async def play_all(self) -> None:
        await self.prepare()
        excuse = why_refusal_is_allowed(self)
        self._had_gaps = {server for server in self.servers if server.gaps or server.is_filtered}
        self.log(f"the fault: {excuse or 'a safe promotion exists'}")
        self._watching = asyncio.ensure_future(self.node.watch(self.rng.uniform(0.01, 0.3)))
        await self._inject_fault()
        if self.scenario.fault in MASTER_FAILS:
            await self._expect_writes(excuse)
            self._check_replicas()
            return
        await self._until(lambda: False, _NOTICED_SECONDS)
        if self.node.results or not await self._until(self._commit_probe(), _NOTICED_SECONDS):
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

    async def _inject_fault(self) -> None:
        """Inject the fault. TCP needs both directions, so a one-way partition is a cut link here."""
        scenario, master = self.scenario, self[MASTER]
        fault, second = scenario.fault, scenario.second
        self.servers.cut = {self.link(*pair) for pair in scenario.cuts()}
        master.is_up = fault not in {Fault.KILL, Fault.HOST_LOST} | RESTARTS
        master.is_paused = fault in (Fault.HANG, Fault.STALL)
        if fault is Fault.STALL:
            self.loop.call_later(_STALL_SECONDS, setattr, master, "is_paused", False)
        for server in self.with_condition(Condition.LAGGING):
            self.loop.call_later(_LAG_SECONDS, setattr, server, "is_blocked", False)
        if scenario.restart_in_recovery or (second and not second.together):
            await self._until(lambda: not self.node.is_free, _NOTICED_SECONDS)
            await self._until(lambda: False, self.rng.uniform(0, 0.4), step=0.05)
        if second or fault is Fault.VICTIM_KILLED:
            self.log(f"{scenario.victim} fails")
            self[scenario.victim].is_up = False
        if second and second.kind == "host lost":
            self.servers.cut |= {self.link(scenario.victim, name) for name in (NODE, *scenario.names)}
        if fault in RESTARTS or (second and second.kind == "restarts"):
            await self._until(lambda: False, self.rng.choice((0, 0, 0.25, 1.5)))
            master.starts_read_only = fault is not Fault.RESTART
            name = MASTER if fault in RESTARTS else scenario.victim
            self.log(f"{name} restarts")
            self.servers.restart(self[name], self.loop.time())

    def _is_reachable(self, server: Server) -> bool:
        return self.servers.connect_outcome(server) is CheckOutcome.OK

    def _commit_probe(self) -> Callable[[], int]:
        """Return a function that tells whether the master has confirmed a write since this call."""
        before = {server: server.confirmed for server in self.servers}
        return lambda: not self.master.read_only and self.master.confirmed > before[self.master]

    async def _expect_writes(self, excuse: str) -> None:
        node, commits = self.node, self._commit_probe()

        def is_restored() -> bool:
            return bool(commits()) and self._is_reachable(self.master) and node.is_free

        def may_intervene() -> bool:
            if "`orchestray" not in node.advice or node.is_working:
                return False
            if self.steps.timed_out_promotion is not None:  # the candidate may be writable behind a partition
                return True
            if self.master is self.named.get(self.scenario.victim):  # it failed right after its promotion
                return True
            if self.master is not self[MASTER]:
                return self._lacks_replicas()
            is_back = self.master.is_responsive and self.master.read_only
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
        """Return whether too few replicas are left to acknowledge commits on the promoted master."""
        new, victim = self.master, self.named.get(self.scenario.victim)
        able = [
            server
            for server in self.servers
            if server.source in (new, self[MASTER])
            and server not in (new, self[MASTER], victim)
            and server.is_up
            if not server.executed & ~new.executed & ~self.errant and not new.purged & ~server.executed
        ]
        return new.is_lossless and len(able) < self.scenario.wait_count

    def _follow_advice(self) -> None:
        """Run the last command that the node named, after any ``register-candidate`` that it needs."""
        *earlier, last = re.findall(r"`orchestray -c ([^`]+)`", self.node.advice)
        self.node.advice = ""
        by_name = {str(server.key): server for server in self.servers}
        for command in (
            *(candidate for candidate in earlier if candidate.startswith("register-candidate")),
            last,
        ):
            self.log(f"the operator runs {command}")
            verb, *words = command.split()
            server, *designated = [by_name[word] for word in words if word in by_name]
            match verb:
                case "register-candidate":
                    server.promotion_rule = words[-1]
                    self.node.register(server.key, promotion_rule=words[-1])
                case "set-writeable":
                    self.checker.check_make_writable(server, self.loop.time())
                    server.read_only = False
                case "disable-semi-sync-master":
                    server.semi_sync = None
                case "force-master-failover" | "force-master-takeover" | "recover":
                    forced = self.checker.accepts_loss = "--accept-loss" in words
                    self.node.recover(server.key, designated[0].key if designated else NO_KEY, forced=forced)
                case _:
                    raise BrokenPromiseError(f"the simulation does not know the command {command}")

    def _check_replicas(self) -> None:
        new, lost = self.master, {key for result in self.node.results for key in result.failures}
        victim = self.named.get(self.scenario.victim)
        for replica in self.with_condition(Condition.SQL_STOPPED):
            if replica.applier is ThreadState.RUNNING and replica not in (new, victim):
                raise BrokenPromiseError(f"the stopped SQL thread of {replica.name} was started")
        if new is self[MASTER]:
            return
        if new.gaps and not self.checker.accepts_loss:
            raise BrokenPromiseError(f"{new.name} was promoted without rows that a filter dropped")
        for server in self.servers:
            if server in (new, self[MASTER]) or server.key in lost or not self._is_reachable(server):
                continue
            if server.source is self[MASTER] or server.receiver is ThreadState.STOPPED:
                raise BrokenPromiseError(f"{server.name} does not follow, and is not reported lost")
            if server.holds & ~new.logged & ~self.errant or (server.gaps and server not in self._had_gaps):
                raise BrokenPromiseError(f"{server.name} has other data, and is not reported lost")


def trial(seed: int, *, verbose: bool = False) -> Trial:
    """Run the trial of one seed. A violated invariant raises BrokenPromiseError."""
    simulation = Trial(scenario_of(seed), seed, verbose=verbose)
    simulation.run(simulation.play_all())
    return simulation
