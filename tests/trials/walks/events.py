"""Plays the events of a walk. The DBA knows the true state, and skips any event that it does not allow."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial

from tests.trials.scenario import MASTER, NODE, RESTARTS, Fault
from tests.trials.trial import within
from tests.trials.walks import replication, rows
from tests.trials.walks.evidence import Death
from tests.trials.walks.following import run_procedure
from tests.trials.walks.observer import UNREACHABLE
from tests.trials.walks.operating import Operator
from tests.trials.walks.procedures import PROMOTE
from tests.trials.walks.replication import GivenUpError, NoServerError, require, run_sql
from tests.trials.walks.rules import has_been_sound, is_replaced, is_sound
from tests.trials.walks.site import Site
from tests.trials.walks.walk import Kind, Step, is_applicable

_STALL_SECONDS = 2
_FAILOVER_SECONDS = 8
_SOUND_SECONDS = 10
_REPLACEMENT_SECONDS = 30
_HOOK_SECONDS = 20
_BOOT_GAP_SECONDS = 1.5


class Events:
    def __init__(self, site: Site, operator: Operator) -> None:
        self._site, self._operator, self._observer = site, operator, site.observer
        self._number = 0
        self._pending_undos: list[tuple[int, Callable[[], object]]] = []

    @property
    def has_lasting_effects(self) -> bool:
        return bool(self._pending_undos)

    def play(self, step: Step, repair: Callable[[], None]) -> bool:
        """Return whether the event happened. If it lacks a server, ``repair`` is called for a second try."""
        self._number += 1
        self._site.note(f"EVENT {self._number}: {step}")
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
            Kind.REPLICAS_LOST: self._lose_replicas,
            Kind.REBUILD: self._rebuild,
            Kind.PROCEDURE: self._follow_procedure,
            Kind.DEATH: self._die_when_sound,
        }[step.kind]

        def play_or_repair() -> None:
            try:
                play(step)
            except NoServerError as error:
                self._site.note(f"postponed: {error}")
                repair()
                play(step)

        return self.attempt(play_or_repair)

    def undo(self, *, everything: bool = False) -> bool:
        """End the effects that have lasted long enough, and return whether there were any."""
        due = [entry for entry in self._pending_undos if everything or entry[0] <= self._number]
        self._pending_undos = [entry for entry in self._pending_undos if entry not in due]
        for _, action in due:
            self.attempt(action)
        return bool(due)

    def attempt(self, action: Callable[[], object]) -> bool:
        try:
            action()
        except (GivenUpError, *UNREACHABLE) as error:
            self._site.note(f"given up: {error}")
            return False
        return True

    def _undo_later(self, step: Step, action: Callable[..., object], *arguments: object) -> None:
        self._pending_undos.append((self._number + step.lasts, partial(action, *arguments)))

    # Roles

    def _is_up(self, name: str) -> bool:
        return name in self._site.running() and name not in self._site.strangers

    def _master(self) -> str:
        master = self._observer.master
        if not self._is_up(master):
            raise NoServerError(f"the master {master} is not up")
        return master

    def _replicas(self, step: Step, *, direct: bool = False) -> list[str]:
        states, master = self._observer.read_states(), self._observer.master
        found = [
            name
            for name in step.order
            if name in states and name != master and states[name].source
            if not direct or (states[name].source == master and states[name].sql_running)
        ]
        if not found:
            raise NoServerError("no suitable replica is up")
        return found

    def _others(self, step: Step) -> list[str]:
        """Return the members other than the master, including an old master or the target of a rebuild."""
        found = [name for name in step.order if name != self._observer.master and self._is_up(name)]
        if not found:
            raise NoServerError("no other server is up")
        return sorted(found, key=self._site.split_off.__contains__)

    def _subject(self, step: Step) -> str:
        """Choose the server whose data is replaced. The DBA spares the last one that has the schema."""
        site = self._site
        name = self._master() if step.on_master else self._others(step)[0]
        others = site.servers.keys() - {name} - site.strangers - site.split_off
        require(self._observer.table_rows(others), f"only {name} has the data")
        self._await_hooks(name)
        return name

    def _await_hooks(self, *names: str) -> None:
        """Wait for rebuild hooks, because the DBA and a hook cannot both work in one data directory."""
        is_free = within(_HOOK_SECONDS, lambda: self._operator.hook_targets().isdisjoint(names))
        require(is_free, "a hook is replacing the data")

    # Faults

    def _fault(self, step: Step) -> None:
        site, fault = self._site, Fault(step.variant)
        if fault is Fault.VICTIM_KILLED:
            self._take_down(step, self._others(step)[0])
            return
        master = self._master()
        self._partition(step, fault, master)
        if fault in (Fault.KILL, Fault.HOST_LOST):
            self._take_down(step, master)
        elif fault in RESTARTS:
            site.take_down(master)
            site.boot(master, writable=fault is Fault.RESTART and not site.walk.is_managed)
        elif fault in (Fault.HANG, Fault.STALL):
            site.note(f"{master} hangs")
            site[master].pause()
            if fault is Fault.HANG:
                self._undo_later(step, self._resume, master)
            else:
                time.sleep(_STALL_SECONDS)
                self._resume(master)

    def _partition(self, step: Step, fault: Fault, master: str) -> None:
        site = self._site
        swapped = {MASTER: master, master: MASTER}  # a scenario's partitions are around the server MASTER
        victim = self._others(step)[0] if "victim" in fault.value else ""
        direction = "both" if fault is Fault.HOST_LOST else step.direction
        scenario = replace(
            site.scenario, fault=fault, victim=swapped.get(victim, victim), direction=direction
        )
        pairs = [
            (swapped.get(sender, sender), swapped.get(other, other)) for sender, other in scenario.cuts()
        ]
        if pairs:
            site.note("cut " + " ".join(f"{sender}>{other}" for sender, other in pairs))
            site.partition(pairs)
            self._undo_later(step, self._heal, pairs)

    def _heal(self, pairs: list[tuple[str, str]]) -> None:
        if self._site.cuts is pairs:
            self._site.note("the partition ends")
            self._site.partition([])

    def _resume(self, name: str) -> None:
        if self._site[name].is_running:
            self._site.note(f"{name} continues")
            self._site[name].resume()

    def _take_down(self, step: Step, *names: str, cleanly: bool = False) -> None:
        self._site.take_down(*names, cleanly=cleanly)
        self._undo_later(step, self._site.boot_all, names)

    def _lose_replicas(self, step: Step) -> None:
        self._take_down(step, *self._others(step), cleanly=step.variant == "stopped")

    def _node_down(self, step: Step) -> None:
        self._operator.stop_node(cleanly=step.variant == "stopped")
        self._undo_later(step, self._operator.start_node)

    def _power_loss(self, step: Step) -> None:
        """Cut the power while the replicas are a moment behind, so that only their relay logs have rows."""
        site, synced = self._site, {}
        names = [name for name in step.order if site[name].is_running]
        with ExitStack() as locks:
            for name, state in self._observer.read_states().items():
                with suppress(*UNREACHABLE):
                    if state.source and not state.writable:
                        locks.enter_context(site[name].root(3)).query(f"LOCK TABLES {rows.WRITTEN} READ")
                        logs = site[name].data_directory.glob("relay.0*")
                        synced[name] = {log: log.stat().st_size for log in logs}
            time.sleep(0.6)
            site.take_down(*names)
            with suppress(*UNREACHABLE):
                locks.close()
        if step.variant == "servers and node":
            self._operator.stop_node(cleanly=False)
        for name, sizes in {} if site.walk.sync_relay_log else synced.items():
            with self._observer.destroying(name):
                # Only the open file can lose data: a server syncs a relay log when it starts the next one.
                for log in sorted(site[name].data_directory.glob("relay.0*"))[-1:]:
                    if log in sizes and log.stat().st_size > (size := sizes[log]):
                        site.note(f"{name} loses the end of {log.name}")
                        os.truncate(log, size)
        for name in names[:-1]:
            site.boot(name)
            time.sleep(_BOOT_GAP_SECONDS * (name != names[-2]))
        if step.variant == "servers and node":
            self._operator.start_node()
        self._undo_later(step, site.boot_all, names[-1:])

    def _die_when_sound(self, step: Step) -> None:
        site, moments = self._site, []

        def is_ready() -> bool:
            moments.append(self._operator.observe())
            return has_been_sound(moments, is_managed=site.walk.is_managed)

        self.undo(everything=True)
        was_sound = within(_SOUND_SECONDS, is_ready, pause_seconds=0)
        site.note(f"the cluster is {'sound' if was_sound else 'not sound'}")
        master = self._master()
        self._take_down(step, master)
        if was_sound:
            within(
                _REPLACEMENT_SECONDS,
                lambda: is_replaced(master, self._operator.observe()),
                pause_seconds=0,
            )
            site.evidence.deaths.append(Death(master, tuple(moments), self._operator.observe()))
            if not is_replaced(master, site.evidence.deaths[-1].after):
                for text in self._operator.findings():
                    site.note(f"finding: {text}")

    # Promotions

    def _switch(self, step: Step) -> None:
        site, old = self._site, self._master()
        new, *others = self._replicas(step, direct=True)
        require(not site.cuts and site.state(old).writable, "this is no time for a planned switch")
        replication.set_read_only(site, old)
        if not replication.has_applied(site, new, rows.in_logs(site[old], "binlog")):
            replication.make_master(site, old)
            raise GivenUpError(f"{new} does not catch up")
        self._promote(new, [*others, old])

    def _promote_after_crash(self, step: Step) -> None:
        site, old = self._site, self._master()
        replicas = self._replicas(step, direct=True)
        self._operator.stop_node(cleanly=False)
        absent = [replicas.pop()] if "replica down" in step.variant and len(replicas) > 1 else []
        self._take_down(step, old, *absent)
        self._undo_later(step, self._operator.start_node)
        new = replication.most_advanced(site, replicas)
        self._promote(new, [name for name in replicas if name != new])

    def _promote(self, new: str, replicas: list[str]) -> None:
        replication.detach(self._site, new)
        replication.make_master(self._site, new)
        for name in replicas:
            replication.attach(self._site, name, new)

    def _force_failover(self, step: Step) -> None:
        site, master = self._site, self._master()
        require(self._operator.is_node_up, "the node is down")
        require(master not in self._observer.cut_off, f"{master} is up behind a partition")
        if step.variant == "dead master":
            self._take_down(step, master, *self._others(step)[1:2])
        flag = " --accept-loss" * (step.variant == "dead master")
        self._operator.run_command(f"force-master-failover -i {site[master].key}{flag}")

    # Channels and data

    def _reset(self, step: Step) -> None:
        replicas, states = self._replicas(step), self._observer.states
        sources = {states[name].source for name in replicas}
        name = max(replicas, key=sources.__contains__)  # an intermediate master, if there is one
        replication.detach(self._site, name)
        if step.variant == "set up again":
            self._undo_later(step, self.set_up_again, name)

    def set_up_again(self, name: str) -> None:
        site, master = self._site, self._master()
        require(name in site.split_off and name != master and self._is_up(name), f"{name} has changed")
        require(not any({name, master} == set(pair) for pair in site.cuts), f"{name} is cut from {master}")
        require(site.state(master).writable, f"{master} is read-only")
        replication.attach_or_copy(site, name, master)

    def _restore(self, step: Step) -> None:
        site, name = self._site, self._subject(step)
        key = site[name].key
        is_paused = step.lasts == 0 and self._operator.begin_pause(
            f"begin-downtime -i {key} -r restore -u 1h"
        )
        site.take_down(name, cleanly=is_paused)
        site.restore(name, keeps_uuid=step.variant == "snapshot")
        site.boot(name)
        self._declare_complete(name)
        if is_paused:
            self._undo_later(step, self._operator.end_pause, f"end-downtime -i {key}")

    def _restore_all(self, _step: Step) -> None:
        site = self._site
        require(not site.strangers, "a stranger has the address of a member")
        self._await_hooks(*site.servers)
        site.take_down(*site.servers)
        for name in site.servers:
            site.restore(name, keeps_uuid=True)
        self._observer.master = MASTER
        site.boot_all(site.servers)
        replication.make_master(site, MASTER)
        self._declare_complete(*site.servers)

    def _replace(self, step: Step) -> None:
        site, name = self._site, self._subject(step)
        site.take_down(name)
        if "stranger" in step.variant:
            site.install_stranger(name)
            site.boot(name, writable=step.variant == "writable stranger")
            self._undo_later(step, self._return_address, name)
            return
        site.install_empty_server(name)
        site.split_off.add(name)
        site.boot(name)
        if step.variant == "reinstalled":
            self.set_up_again(name)
            self._declare_complete(name)

    def _declare_complete(self, *names: str) -> None:
        """Clear the tag and downtime of an incomplete copy that the DBA has replaced, as the manual says."""
        operator = self._operator
        tagged = operator.incomplete_copies()
        for key in (str(self._site[name].key) for name in names):
            if key in tagged and operator.run_command(f"untag -i {key} --tag incomplete-copy"):
                has_ended = within(_HOOK_SECONDS, lambda: not operator.is_node_busy(), pause_seconds=0.2)
                if has_ended and key in operator.unfinished_rebuilds() - operator.incomplete_copies():
                    operator.run_command(f"end-downtime -i {key}")

    def _return_address(self, name: str) -> None:
        with suppress(GivenUpError):
            self._await_hooks(name)
        self._site.take_down(name)
        self._site.remove_stranger(name)
        self._site.boot(name)

    def _rebuild(self, step: Step) -> None:
        site, master = self._site, self._master()
        if step.variant == "requested":
            command = f"rebuild -i {site[self._replicas(step)[0]].key} --confirm"
            require(self._operator.run_command(command), "the rebuild was not accepted")
            return
        self._replicas(step)
        self._isolate(master)  # a commit that waits now reaches no replica
        time.sleep(0.4)
        site.take_down(master)
        within(_FAILOVER_SECONDS, lambda: self._observer.master != master, pause_seconds=0.2)
        site.partition([])  # any earlier, the kernel would still deliver that commit
        site.boot(master)
        require(self._observer.master != master and site.walk.rejoin_policy == "rebuild", "no rebuild is due")

    def _isolate(self, name: str) -> list[tuple[str, str]]:
        others = [other for other in (NODE, *self._site.servers) if other != name]
        pairs = [pair for other in others for pair in ((name, other), (other, name))]
        self._site.note(f"isolate {name}")
        self._site.partition(pairs)
        return pairs

    # Planned work

    def _rolling_restart(self, step: Step) -> None:
        site, master = self._site, self._site[self._observer.master].key
        replicas = self._replicas(step)
        if step.variant == "cluster switch":
            self._pause(step, f"disable-recoveries -i {master} -u 1h", f"enable-recoveries -i {master}")
        elif step.variant == "global switch":
            self._pause(step, "disable-global-recoveries", "enable-global-recoveries")
        for name in replicas:
            key = site[name].key
            if step.variant == "downtime":
                self._pause(step, f"begin-downtime -i {key} -u 1h", f"end-downtime -i {key}")
            elif step.variant == "maintenance":
                self._pause(step, f"begin-maintenance -i {key}", f"end-maintenance -i {key}")
            site.take_down(name, cleanly=True)
            site.boot(name)
            require(replication.replicates_soon(site, name), f"{name} does not replicate after its restart")

    def _pause(self, step: Step, begin: str, end: str) -> None:
        if self._operator.begin_pause(f"{begin} -r upgrade"):
            self._undo_later(step, self._operator.end_pause, end)

    def _follow_procedure(self, step: Step) -> None:
        """Follow a procedure, on a cluster that looks like the one in the manual."""
        site, operator = self._site, self._operator
        self.undo(everything=True)
        is_ready = within(
            _SOUND_SECONDS, lambda: is_sound(operator.observe(), is_managed=site.walk.is_managed)
        )
        master, replicas = self._master(), self._replicas(step, direct=True)
        require(is_ready and len(replicas) == len(site.servers) - 1, "the cluster differs")
        require(is_applicable(step.variant, site.walk, len(replicas)), "the procedure does not apply")
        run_procedure(step.variant, site, operator, master, replicas)
        if step.variant == PROMOTE:
            self._undo_later(step, site.boot, master)

    def _change_setting(self, step: Step) -> None:
        site = self._site
        if step.variant == "replica writable":
            name = self._replicas(step)[0]
            state = site.observer.read_states().get(site.observer.master)
            require(state is None or state.source != name, f"{name} is a co-master, so that is a promotion")
            site.clients.avoided.add(name)
            run_sql(site, name, "SET GLOBAL read_only = 0")
        elif step.variant == "master read-only":
            master = self._master()
            require(site.state(master).writable, f"{master} is read-only already")
            replication.set_read_only(site, master)
            self._undo_later(step, self._make_writable_again, master, site[master].pid)
        else:
            require(site.durability != "async", "the cluster has no semi-sync")
            self._disable_semi_sync(step)

    def _make_writable_again(self, name: str, pid: int) -> None:
        require(self._master() == name and self._site[name].pid == pid, f"{name} was replaced or restarted")
        replication.make_master(self._site, name)

    def _disable_semi_sync(self, step: Step) -> None:
        site = self._site
        side = "replica" if step.variant.endswith("a replica") else "source"
        name = self._replicas(step)[0] if side == "replica" else self._master()
        if step.variant.endswith("partition"):
            self._undo_later(step, self._heal, self._isolate(name))
            within(_FAILOVER_SECONDS, lambda: self._observer.master != name, pause_seconds=0.2)
        self._set_semi_sync(name, side, 0)
        time.sleep(0.5)
        if not site.walk.is_managed:
            self._undo_later(step, self._enable_semi_sync, name, side)

    def _enable_semi_sync(self, name: str, side: str) -> None:
        require(self._is_up(name), f"{name} is not up")
        require((name == self._observer.master) == (side == "source"), f"{name} has another role now")
        self._set_semi_sync(name, side, 1)

    def _set_semi_sync(self, name: str, side: str, value: int) -> None:
        reconnect = ("STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD") if side == "replica" else ()
        self._observer.intervene(name)
        run_sql(self._site, name, f"SET GLOBAL rpl_semi_sync_{side}_enabled = {value}", *reconnect)
