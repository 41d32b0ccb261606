"""Plays the events of a walk on simulated servers, as ``tests.trials.walks.events`` does on real ones."""

from __future__ import annotations

import asyncio
import copy
import inspect
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from services.model.tags import INCOMPLETE_COPY
from tests.simulation.checker import BrokenPromiseError
from tests.simulation.recoveries.servers import NODE
from tests.simulation.walks.commands import Commands
from tests.simulation.walks.dba import GivenUpError, require, within
from tests.simulation.walks.procedures import run_procedure
from tests.simulation.walks.site import Host
from tests.simulation.walks.world import WalkEnvironment
from tests.trials import scenario as scenarios
from tests.trials.scenario import MASTER, RESTARTS, Fault
from tests.trials.walks.procedures import PROMOTE
from tests.trials.walks.rules import NOTICE_SECONDS
from tests.trials.walks.walk import Kind, Step, is_applicable

_STALL_SECONDS = 2
_FAILOVER_SECONDS = 8
_SOUND_SECONDS = 7
_REPLACEMENT_SECONDS = 30
_AFTER_ALL_EVENTS = 1000


class Events:
    def __init__(self, world: WalkEnvironment, commands: Commands) -> None:
        self._world, self._commands, self._log = world, commands, world.log
        self._site, self._judge, self._node, self._dba = world.site, world.judge, world.node, world.dba
        self._backups = {host: copy.copy(host) for host in self._site}
        self._number = 0
        self._pending_undos: list[tuple[int, Callable[[], Any]]] = []

    @property
    def has_lasting_effects(self) -> bool:
        return bool(self._pending_undos)

    async def play(self, step: Step) -> bool:
        """Return whether the event happened."""
        self._number += 1
        self._log(f"EVENT {self._number}: {step}")
        play = {
            Kind.FAULT: self._fault,
            Kind.POWER_LOSS: self._power_loss,
            Kind.NODE_DOWN: self._node_down,
            Kind.PROMOTION: self._switch if step.variant == "switch" else self._promote_after_crash,
            Kind.RESET: self._reset,
            Kind.RESTORE: self._restore_all if step.variant == "all servers" else self._restore,
            Kind.REPLACEMENT: self._replace,
            Kind.ROLLING_RESTART: self._rolling_restart,
            Kind.SETTING: self._change_setting,
            Kind.FORCED_FAILOVER: self._force_failover,
            Kind.REPLICAS_LOST: lambda step: self._take_down(step, *self._others(step)),
            Kind.REBUILD: self._rebuild,
            Kind.PROCEDURE: self._follow_procedure,
            Kind.DEATH: self._die_when_sound,
        }[step.kind]
        return await self.attempt(partial(play, step))

    async def undo(self, *, everything: bool = False) -> None:
        """End the effects that have lasted long enough."""
        due = [entry for entry in self._pending_undos if everything or entry[0] <= self._number]
        self._pending_undos = [entry for entry in self._pending_undos if entry not in due]
        for _, action in due:
            await self.attempt(action)

    async def attempt(self, action: Callable[[], Any]) -> bool:
        try:
            if inspect.isawaitable(result := action()):
                await result
        except GivenUpError as error:
            self._log(f"given up: {error}")
            return False
        return True

    def _undo_later(self, step: Step, action: Callable[..., Any], *arguments: object) -> None:
        self._pending_undos.append((self._number + step.lasts, partial(action, *arguments)))

    # Roles

    def _master(self) -> Host:
        master = self._judge.master
        require(master.is_responsive and not master.is_stranger, f"the master {master.name} is not up")
        return master

    def _others(self, step: Step) -> list[Host]:
        hosts = map(self._site.hosts.__getitem__, step.order)
        found = [
            host
            for host in hosts
            if host is not self._judge.master and host.is_responsive and not host.is_stranger
        ]
        require(found, "no other server is up")
        return sorted(found, key=self._dba.split_off.__contains__)

    def _replicas(self, step: Step, *, direct: bool = False) -> list[Host]:
        found = [
            host
            for host in self._others(step)
            if host.source is not None
            and (not direct or (host.source is self._judge.master and host.replicates))
        ]
        require(found, "no suitable replica is up")
        return found

    def _subject(self, step: Step) -> Host:
        """Choose the server whose data is replaced. The DBA spares the last one that has the schema."""
        host = self._master() if step.on_master else self._others(step)[0]
        others = [other for other in self._site if other is not host and other not in self._dba.split_off]
        require(
            any(host.executed and not host.is_stranger for host in others), f"only {host.name} has the data"
        )
        return host

    # Faults

    async def _fault(self, step: Step) -> None:
        fault = Fault(step.variant)
        if fault is Fault.VICTIM_KILLED:
            self._take_down(step, self._others(step)[0])
            return
        master = self._master()
        self._partition(step, fault, master)
        if fault in (Fault.KILL, Fault.HOST_LOST):
            self._take_down(step, master)
        elif fault in RESTARTS:
            self._dba.take_down(master)
            await self._dba.boot(master, writable=fault is Fault.RESTART and not self._site.walk.is_managed)
        elif fault is Fault.HANG:
            master.is_paused = True
            self._undo_later(step, self._resume, master)
        elif fault is Fault.STALL:
            master.is_paused = True
            await asyncio.sleep(_STALL_SECONDS)
            self._resume(master)

    def _partition(self, step: Step, fault: Fault, master: Host) -> None:
        """Cut the fault's links. TCP needs both directions, so a one-way partition is a cut link here."""
        site = self._site
        names = {name: host.name for name, host in site.hosts.items()} | {scenarios.NODE: NODE}
        role = next(name for name, host in site.hosts.items() if host is master)
        names[role], names[MASTER] = names[MASTER], names[role]  # a scenario's master is MASTER
        victim = self._others(step)[0].name if "victim" in fault.value else ""
        victim = next((name for name in names if names[name] == victim), "")
        pairs = replace(site.walk.cluster, fault=fault, victim=victim).cuts()
        if cut := {frozenset((names[sender], names[other])) for sender, other in pairs}:
            self._log("cut " + ", ".join(sorted("/".join(sorted(link)) for link in cut)))
            self._set_cut(cut)
            self._undo_later(step, self._heal, cut)

    def _set_cut(self, cut: set[frozenset[str]]) -> None:
        for name in {name for link in self._site.cut - cut for name in link} - {NODE}:
            self._judge.intervened(next(host for host in self._site if host.name == name))
        self._site.cut = cut

    def _heal(self, cut: set[frozenset[str]]) -> None:
        if self._site.cut is cut:
            self._log("the partition ends")
            self._set_cut(set())

    def _resume(self, host: Host) -> None:
        self._log(f"{host.name} continues")
        host.is_paused = False
        self._judge.intervened(host)

    def _take_down(self, step: Step, *hosts: Host) -> None:
        self._dba.take_down(*hosts)
        self._undo_later(step, self._dba.boot, *hosts)

    async def _node_down(self, step: Step) -> None:
        await self._node.stop(cleanly=step.variant == "stopped")
        self._undo_later(step, self._node.start)

    async def _power_loss(self, step: Step) -> None:
        """Cut the power while the replicas are a moment behind, so that only their relay logs have rows."""
        site = self._site
        hosts = [site.hosts[name] for name in step.order if site.hosts[name].is_up]
        for host in hosts:
            host.is_blocked = host.source is not None
        await self._world.write()
        self._dba.take_down(*hosts)
        if step.variant == "servers and node":
            await self._node.stop()
        with self._judge.destroying():
            for host in () if site.walk.sync_relay_log else hosts:
                host.retrieved &= host.executed
        await self._dba.boot(*hosts[:-1])
        if step.variant == "servers and node":
            await self._node.start()
        self._undo_later(step, self._dba.boot, *hosts[-1:])

    async def _die_when_sound(self, step: Step) -> None:
        await self.undo(everything=True)
        world, judge = self._world, self._judge
        was_sound = await within(_SOUND_SECONDS, world.is_sound)
        master = judge.master
        was_sound = was_sound and not await within(
            NOTICE_SECONDS, lambda: not world.is_sound() or judge.master is not master
        )
        self._take_down(step, self._master())
        judge.counts["deaths in a sound cluster"] += was_sound
        if was_sound and not await within(_REPLACEMENT_SECONDS, lambda: judge.master is not master):
            await world.log_findings()
            raise BrokenPromiseError(f"rule 3: {master.name} was not replaced, in a sound cluster")

    # Promotions

    async def _switch(self, step: Step) -> None:
        old, (new, *others) = self._master(), self._replicas(step, direct=True)
        require(not self._site.cut and not old.read_only, "this is no time for a planned switch")
        old.set_read_only()
        if not await within(2, lambda: not old.logged & ~new.executed):
            self._dba.make_master(old)
            raise GivenUpError(f"{new.name} does not catch up")
        await self._dba.promote(new, [*others, old])

    async def _promote_after_crash(self, step: Step) -> None:
        old, replicas = self._master(), self._replicas(step, direct=True)
        await self._node.stop()
        absent = [replicas.pop()] if "replica down" in step.variant and len(replicas) > 1 else []
        self._take_down(step, old, *absent)
        self._undo_later(step, self._node.start)
        await asyncio.sleep(1)
        new = max(replicas, key=lambda replica: replica.rows.bit_count())
        await self._dba.promote(new, [replica for replica in replicas if replica is not new])

    async def _force_failover(self, step: Step) -> None:
        master, is_dead = self._master(), step.variant == "dead master"
        require(self._node.is_up and self._site.are_linked(NODE, master.name), "the node cannot reach it")
        if is_dead:
            self._take_down(step, master, *self._others(step)[1:2])
        await self._commands.run(f"force-master-failover -i {master.key}{' --accept-loss' * is_dead}")

    # Channels and data

    def _reset(self, step: Step) -> None:
        replicas = self._replicas(step)
        host = max(replicas, key=lambda replica: any(other.source is replica for other in replicas))
        self._dba.detach(host)  # an intermediate master, if there is one
        if step.variant == "set up again":
            self._undo_later(step, self._dba.set_up_again, host)

    async def _restore(self, step: Step) -> None:
        host = self._subject(step)
        if step.lasts == 0:
            await self._pause(step, "downtime", host)
        self._dba.take_down(host)
        with self._judge.destroying():
            self._site.restore(host, self._backups[host], keeps_uuid=step.variant == "snapshot")
        await self._dba.boot(host)
        await self._declare_complete(host)

    async def _restore_all(self, _step: Step) -> None:
        site, master = self._site, self._site.hosts[MASTER]
        require(not any(host.is_stranger for host in site), "a stranger has the address of a member")
        self._dba.take_down(*site)
        with self._judge.destroying():
            for host in site:
                site.restore(host, self._backups[host], keeps_uuid=True)
        self._judge.master = master
        await self._dba.boot(*site)
        self._dba.make_master(master)
        await self._declare_complete(*site)

    async def _replace(self, step: Step) -> None:
        site, host = self._site, self._subject(step)
        self._dba.take_down(host)
        if "stranger" in step.variant:
            site.install_stranger(host)
            self._undo_later(step, self._return_address, host)
            await self._dba.boot(host, writable=step.variant == "writable stranger")
            return
        with self._judge.destroying():
            site.install_empty_server(host)
        self._dba.split_off.add(host)
        await self._dba.boot(host)
        if step.variant == "reinstalled":
            await self._dba.set_up_again(host)
            await self._declare_complete(host)

    async def _declare_complete(self, *hosts: Host) -> None:
        """Remove the tag of an incomplete copy that the DBA has replaced, as the manual says."""
        if not self._node.is_up:  # the DBA has to wait for the node
            self._pending_undos.append((_AFTER_ALL_EVENTS, partial(self._untag, *hosts)))
        else:
            await self._untag(*hosts)

    async def _untag(self, *hosts: Host) -> None:
        for host in hosts:
            if host.key in await self._node.store.tags.keys_with(INCOMPLETE_COPY) and not host.gaps:
                await self._commands.run(f"untag -i {host.key} --tag incomplete-copy")

    async def _return_address(self, host: Host) -> None:
        self._dba.take_down(host)
        with self._judge.destroying():
            self._site.remove_stranger(host)
        await self._dba.boot(host)

    async def _rebuild(self, step: Step) -> None:
        master, replicas = self._master(), self._replicas(step)
        if step.variant == "requested":
            require(not await self._commands.run(f"rebuild -i {replicas[0].key} --confirm"), "it was refused")
            return
        cut = self._isolate(master)  # a commit that waits now reaches no replica
        await self._world.write()
        self._dba.take_down(master)
        await within(_FAILOVER_SECONDS, lambda: self._judge.master is not master)
        self._heal(cut)
        await self._dba.boot(master)

    def _isolate(self, host: Host) -> set[frozenset[str]]:
        self._log(f"{host.name} is isolated")
        names = {NODE, *(host.name for host in self._site)} - {host.name}
        self._set_cut({frozenset((host.name, name)) for name in names})
        return self._site.cut

    # Planned work

    async def _rolling_restart(self, step: Step) -> None:
        replicas = self._replicas(step)
        if step.variant.endswith("switch"):
            await self._pause(step, step.variant, self._judge.master)
        for host in replicas:
            if step.variant in ("downtime", "maintenance"):
                await self._pause(step, step.variant, host)
            self._dba.take_down(host)
            await self._dba.boot(host)
            require(await within(2, lambda: host.replicates), f"{host.name} does not replicate")  # noqa: B023

    async def _pause(self, step: Step, kind: str, host: Host) -> None:
        begin, end = {
            "downtime": (f"begin-downtime -i {host.key}", f"end-downtime -i {host.key}"),
            "maintenance": (f"begin-maintenance -i {host.key}", f"end-maintenance -i {host.key}"),
            "cluster switch": (f"disable-recoveries -i {host.key}", f"enable-recoveries -i {host.key}"),
            "global switch": ("disable-global-recoveries", "enable-global-recoveries"),
        }[kind]
        if self._node.is_up:
            await self._commands.run(begin)
            self._undo_later(step, self._commands.run, end)

    async def _follow_procedure(self, step: Step) -> None:
        """Follow a procedure, on a cluster that looks like the one in the manual."""
        await self.undo(everything=True)
        await within(_SOUND_SECONDS, self._world.is_sound)
        master, site = self._master(), self._site
        replicas = self._replicas(step, direct=True)
        require(self._world.is_sound() and len(replicas) == len(site.hosts) - 1, "the cluster differs")
        require(is_applicable(step.variant, site.walk, len(replicas)), "the procedure does not apply")
        await run_procedure(
            step.variant, self._world, self._commands, master, replicas, self._backups[master]
        )
        if step.variant == PROMOTE:
            self._undo_later(step, self._dba.boot, master)

    async def _change_setting(self, step: Step) -> None:
        if step.variant == "replica writable":
            host = self._replicas(step)[0]
            is_co_master = self._judge.master.source is host
            require(not is_co_master, f"{host.name} is a co-master, so that is a promotion")
            self._log(f"{host.name} is left writable")
            host.read_only, host.is_avoided = False, True
        elif step.variant == "master read-only":
            master = self._master()
            require(not master.read_only and not master.waiting, f"{master.name} is read-only or blocked")
            master.read_only = True
            self._undo_later(step, self._make_writable_again, master, master.started_at)
        else:
            require(self._site.wait_count, "the cluster has no semi-sync")
            await self._disable_semi_sync(step)

    def _make_writable_again(self, host: Host, started_at: float) -> None:
        require(self._master() is host and host.started_at == started_at, "it was replaced or restarted")
        self._dba.make_master(host)

    async def _disable_semi_sync(self, step: Step) -> None:
        is_replica = step.variant.endswith("a replica")
        host = self._replicas(step)[0] if is_replica else self._master()
        if step.variant.endswith("partition"):
            self._undo_later(step, self._heal, self._isolate(host))
            await within(_FAILOVER_SECONDS, lambda: self._judge.master is not host)
        self._set_semi_sync(host, is_replica=is_replica, enabled=False)
        await self._world.write()
        if not self._site.walk.is_managed:
            self._undo_later(step, partial(self._set_semi_sync, host, is_replica=is_replica, enabled=True))

    def _set_semi_sync(self, host: Host, *, is_replica: bool, enabled: bool) -> None:
        has_role = (host is self._judge.master) != is_replica
        require(host.is_responsive and (has_role or not enabled), f"{host.name} is down or has another role")
        self._log(f"semi-sync is {'enabled' if enabled else 'disabled'} on {host.name}")
        self._judge.intervened(host)
        if not is_replica:
            host.semi_sync = self._site.configured_semi_sync if enabled else None
            return
        host.acknowledges = enabled
        if host.source is not None:
            host.start_receiver()
