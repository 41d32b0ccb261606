"""The DBA's commands to the node of a simulated walk, including those that its findings name."""

from __future__ import annotations

import re
from collections.abc import Callable

from services.model.instance import CheckOutcome
from services.model.keys import NO_KEY
from services.planning.lost_data import replicas_with_lost_data
from tests.simulation.checker import BrokenPromiseError
from tests.simulation.walks.dba import Dba, within
from tests.simulation.walks.judge import Judge
from tests.simulation.walks.node import WalkNode
from tests.simulation.walks.site import Host, Site

__all__ = ["Commands"]

_COMMAND = re.compile(r"`orchestray -c ([^`]+)`")
_CHOOSE_A_MASTER = {"set-writeable", "force-master-failover", "force-master-takeover", "recover"}
_NOT_RUN = {
    "operations", "locate-gtid-errant", "gtid-errant-inject-empty", "gtid-errant-reset-master",
}  # fmt: skip
"""These commands are read-only, or are alternatives to a rebuild that the same message names."""
_TURN_SECONDS = 15.0


class Commands:
    def __init__(
        self, site: Site, judge: Judge, node: WalkNode, dba: Dba, log: Callable[[str], None]
    ) -> None:
        self.refused: set[str] = set()
        self._site, self._judge, self._node, self._dba, self._log = site, judge, node, dba, log
        self._by_name = {str(host.key): host for host in site}

    def _hosts(self, command: str) -> list[Host]:
        return [self._by_name[word] for word in command.split() if word in self._by_name]

    async def follow_advice(self) -> bool:
        """Run the commands that findings or refusals name until one succeeds. Return whether any ran."""
        # The last command of a message restores writes, and the master's messages come first.
        named = [
            candidate for text in self._node.findings() for candidate in reversed(_COMMAND.findall(text))
        ]
        named = sorted(filter(self._hosts, named), key=self._priority)
        wanted = [
            candidate
            for candidate in dict.fromkeys(named)
            if candidate not in self.refused and self._is_sensible(candidate)
        ]
        for command in wanted:
            self._judge.counts["commands"] += 1
            self.refused.add(command)
            error = await self.run(command)
            if "add --accept-loss" in error:
                error = await self.run(f"{command} --accept-loss")
            elif instead := [
                candidate
                for candidate in _COMMAND.findall(error)
                if self._hosts(candidate) and self._is_sensible(candidate)
            ]:
                wanted += [candidate for candidate in instead[-1:] if candidate not in wanted]
            if not error:
                self.refused = {command}
                break
        return bool(wanted)

    def _priority(self, command: str) -> tuple[bool, bool, bool]:
        """Return a sort key. A split-off or emptied server is the last choice of master, unless it has
        replicas.
        """
        host = self._hosts(command)[0]
        is_last_resort = command.startswith("set-writeable") and host in self._dba.split_off
        is_alone = is_last_resort and not any(other.source is host for other in self._site)
        return is_last_resort, is_alone, host is not self._judge.master

    def _is_sensible(self, command: str) -> bool:
        """Return whether a DBA who sees the servers would run the command. A DBA never creates a second
        master.
        """
        name, site, master = command.split(maxsplit=1)[0], self._site, self._judge.master
        is_committing = any(map(site.can_commit, site))
        if name in _CHOOSE_A_MASTER:
            return not is_committing and not (name == "set-writeable" and master.takes_writes)
        if name == "follow-promotion":
            new = self._hosts(command)[1]
            return new is master or not any(host.takes_writes for host in site if host is not new)
        if name == "disable-semi-sync-master":
            return self._hosts(command)[0].takes_writes and not is_committing
        return name not in _NOT_RUN

    async def run(self, command: str) -> str:
        """Run a command, and return its error or ""."""
        self._log(f"$ orchestray -c {command}")
        error = await self._run(command) if self._node.is_up else "the node is down"
        self._log(f"  {error or 'ok'}")
        return error

    async def _run(self, command: str) -> str:
        name, (host, *others), accepts_loss = (
            command.split(maxsplit=1)[0],
            self._hosts(command),
            "--accept-loss" in command,
        )
        if name in _CHOOSE_A_MASTER - {"set-writeable"}:
            return await self._fail_over(host, others, accepts_loss=accepts_loss)
        if name == "follow-promotion":
            error = await self._node.monitor.follow_promotion(host.key, others[0].key)
            if not error and others[0].takes_writes:
                self._judge.made_master(others[0])
            elif not error:
                self._judge.master = others[0]
            return error
        if name == "relocate-replicas" and not others:
            return "there is no server to put in place of the placeholder"
        if name == "relocate-replicas":
            replicas = [other for other in self._site if other.source is host and other is not others[0]]
            moved = [await self._dba.attach(replica, others[0]) for replica in replicas]
            return "" if any(moved) else "no replica was moved"
        if self._site.connect_outcome(host) is not CheckOutcome.OK:
            return f"{host.key} is unreachable"
        match name:
            case "rejoin":
                return await self._node.returning.rejoin(host.key)
            case "rebuild":
                self._give_up_writes_of(host)
                return await self._node.returning.rebuild(
                    host.key,
                    others[0].key if others else NO_KEY,
                    is_automatic=False,
                    accepts_loss=accepts_loss,
                )
        self._change(name, host)
        return ""

    def _give_up_writes_of(self, host: Host) -> None:
        """Record that by rebuilding one of two former writers, the DBA chooses the other as the master."""
        writers = [host for host in self._site if host.takes_writes]
        if host is self._judge.master and len(writers) == 1 and writers[0] is not host:
            self._judge.made_master(writers[0])

    def _change(self, name: str, host: Host) -> None:
        match name:
            case "set-writeable":
                host.read_only = False
                self._judge.made_master(host)
            case "start-replica" | "restart-replica":
                host.start_receiver()
            case "reset-replica":
                with self._judge.destroying():
                    host.forget_source()
            case "end-downtime":
                self._node.store.downtimes.pop(host.key, None)
            case "untag":  # the advice is to reload the empty tables first
                host.gaps = 0
                self._node.store.incomplete.discard(host.key)
            case "set-read-only":
                host.set_read_only()
            case "disable-semi-sync-master":
                host.semi_sync = None
            case _:
                raise BrokenPromiseError(f"the simulation does not know the command {name}")
        self._judge.intervened(host)

    async def _fail_over(self, host: Host, designated: list[Host], *, accepts_loss: bool) -> str:
        leader, store = self._node.leader, self._node.store
        cluster_id = leader.monitor.view_of(host.key).cluster.id
        candidate = designated[0].key if designated else NO_KEY
        self._judge.is_forced, leader.forced = accepts_loss, candidate if accepts_loss else None
        try:
            if not await within(_TURN_SECONDS, lambda: leader.may_change(cluster_id)):
                return "another change is running"
            view = leader.monitor.fresh_view_of(host.key)
            if view.cluster.is_fragment or not store.clusters.is_master(view.cluster.id, host.key):
                return f"{host.key} is not the master of a cluster"
            master = view.instance(host.key)
            is_replaced = accepts_loss and (master.read_only or replicas_with_lost_data(master.membership)[1])
            if master.is_last_check_valid and not is_replaced:
                return await leader.start(cluster_id, self._take_over(host, designated, cluster_id))
            work = leader.fail_over(view, host.key, candidate, forced=accepts_loss)
            return "" if await leader.start(cluster_id, work) else leader.last_errors
        finally:
            self._judge.check_no_row_is_lost()
            self._judge.is_forced, leader.forced = False, None

    async def _take_over(self, old: Host, designated: list[Host], cluster_id: str) -> str:
        """Simulate only the result of a forced takeover: a replica that has caught up becomes the master."""
        site, leader = self._site, self._node.leader
        replicas = [
            replica for replica in site.connected_to(old) if site.connect_outcome(replica) is CheckOutcome.OK
        ]
        new = next(
            (
                replica
                for replica in designated or replicas
                if replica in replicas and replica.logged == old.logged
            ),
            None,
        )
        if new is None or old is not self._judge.master or any(replica.takes_writes for replica in replicas):
            return "no replica has caught up"
        env = leader.environment(leader.register(cluster_id, old.key))
        new.semi_sync = old.semi_sync
        old.set_read_only()
        new.forget_source()
        new.read_only = False
        self._judge.made_master(new)
        for replica in replicas:
            if replica is not new:
                replica.point_to(new)
        await env.cluster.depose(old.key, new.key)
        return ""
