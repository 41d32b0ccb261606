"""The DBA's commands to the node of a simulated walk, including those that its findings name."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from dataclasses import replace

from services.changes.errors import ChangeRefusedError
from services.model.keys import NO_KEY
from services.model.tags import INCOMPLETE_COPY, TagTerm
from services.planning.operations.request import OperationRequest
from services.planning.rejoin.rebuild import ACCEPTS_LOSS
from services.registrations.recovery_switches import SwitchRecoveriesOff, SwitchRecoveriesOn
from services.registrations.servers import BeginDowntime, BeginMaintenance, EndDowntime, EndMaintenance
from services.registrations.tags_and_pools import RemoveTag
from tests.simulation.walks.dba import Dba
from tests.simulation.walks.judge import Judge
from tests.simulation.walks.node import WalkNode
from tests.simulation.walks.site import Host, Site

_COMMAND = re.compile(r"(?<!if it is retired, run )`orchestray -c ([^`]+)`")  # no walk retires a server
_CHOOSE_A_MASTER = {"set-writeable", "force-master-failover", "force-master-takeover", "recover"}
_NOT_RUN = {
    "operations", "locate-gtid-errant", "gtid-errant-inject-empty", "gtid-errant-reset-master", "rewind",
    "end-deposal",
}  # fmt: skip
"""These commands are read-only, or are alternatives to another command that the same message names."""
_PAUSES = {
    "begin-downtime": "end-downtime",
    "begin-maintenance": "end-maintenance",
    "disable-recoveries": "enable-recoveries",
    "disable-global-recoveries": "enable-global-recoveries",
}
_PAUSE_SECONDS = 86400


class Commands:
    def __init__(
        self, site: Site, judge: Judge, node: WalkNode, dba: Dba, log: Callable[[str], None]
    ) -> None:
        self.refused: set[str] = set()
        self._paused_cluster = ""
        self._site, self._judge, self._node, self._dba, self._log = site, judge, node, dba, log
        self._by_name = {str(host.key): host for host in site}

    def _hosts(self, command: str) -> list[Host]:
        return [self._by_name[word] for word in command.split() if word in self._by_name]

    async def follow_advice(self) -> bool:
        """Run the commands that findings or refusals name until one succeeds. Return whether any ran."""
        # The last command of a message restores writes, and the master's messages come first.
        named = [
            command for text in await self._node.findings() for command in reversed(_COMMAND.findall(text))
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
        error, name = "the node is down", command.split(maxsplit=1)[0]
        if name in _PAUSES or name in _PAUSES.values():
            await self._pause(name, next(iter(self._hosts(command)), None))
            error = ""
        elif self._node.is_up:
            (task,), _ = await asyncio.wait({self._node.spawn(self._run(command))})
            error = error if task.cancelled() else task.result()
        self._log(f"  {error or 'ok'}")
        return error

    async def _pause(self, name: str, host: Host | None) -> None:
        """Begin or end a pause. That works while the node is down, as the DBA would retry it."""
        key, why = host.key if host is not None else NO_KEY, {"owner": "DBA", "reason": "work"}
        known = self._node.monitor.topology.instances.get(key)
        cluster_id = known.cluster_id if known is not None else ""
        if name.endswith("able-recoveries") and ("enable-recoveries", None) in self._judge.pauses:
            cluster_id = self._paused_cluster  # this server may have left it
        elif name == "disable-recoveries":
            self._paused_cluster = cluster_id
        await self._node.register(
            {
                "begin-downtime": BeginDowntime(key=key, seconds=_PAUSE_SECONDS, **why),
                "end-downtime": EndDowntime(key=key),
                "begin-maintenance": BeginMaintenance(key=key, **why),
                "end-maintenance": EndMaintenance(key=key),
            }.get(name)
            or (
                SwitchRecoveriesOff(cluster_id=cluster_id, **why)
                if name in _PAUSES
                else SwitchRecoveriesOn(cluster_id=cluster_id)
            )
        )
        subject = None if name.endswith("recoveries") else host
        if name in _PAUSES:
            self._judge.pauses.setdefault((_PAUSES[name], subject), self._site.now())
        else:
            self._judge.pauses.pop((name, subject), None)

    async def _run(self, command: str) -> str:
        name, (host, *others) = command.split(maxsplit=1)[0], self._hosts(command)
        other, accepts_loss = others[0].key if others else NO_KEY, "--accept-loss" in command
        request = OperationRequest(name=name, key=host.key, other=other, force=accepts_loss, by="DBA")
        try:
            match name:
                case "follow-promotion":
                    return await self._follow_promotion(host, others[0])
                case "recover" | "force-master-failover" | "force-master-takeover":
                    await self._replace_master(request)
                case "rebuild":
                    await self._rebuild(host, request)
                case "forget":
                    await self._node.monitor.forget(host.key)
                case "discover":
                    await self._node.monitor.discover(host.key)
                case "untag":  # the advice is to reload the empty tables first
                    host.gaps = 0
                    await self._node.register(RemoveTag(term=TagTerm(INCOMPLETE_COPY), key=host.key))
                case "relocate-replicas" if not others:
                    return "there is no server to put in place of the placeholder"
                case _:
                    await self._operate(host, request)
        except ChangeRefusedError as error:
            return str(error)
        return ""

    async def _operate(self, host: Host, request: OperationRequest) -> None:
        self._judge.requested[host] = request.name
        try:
            await self._node.operations.operate(request, self._node.lease)
        finally:
            self._judge.requested.pop(host, None)
            self._judge.intervened(host)

    async def _follow_promotion(self, old: Host, new: Host) -> str:
        error = await self._node.monitor.follow_promotion(old.key, new.key)
        if not error and new.takes_writes:
            self._judge.made_master(new)
        elif not error:
            self._judge.master = new
        return error

    async def _rebuild(self, host: Host, request: OperationRequest) -> None:
        judge, node = self._judge, self._node
        writers = [host for host in self._site if host.takes_writes]
        if host is judge.master and len(writers) == 1 and writers[0] is not host:
            judge.made_master(
                writers[0]
            )  # by rebuilding one of two former writers, the DBA chooses the other
        request = replace(request, force=True, argument=ACCEPTS_LOSS * request.force)
        await node.operations.operate(request, node.lease)
        (judge.confirmed_losses.add if request.argument else judge.confirmed_losses.discard)(host)

    async def _replace_master(self, request: OperationRequest) -> None:
        node = self._node
        view = await node.monitor.fresh_view_of(request.key)
        finding = next((entry for entry in view.findings if entry.analyzed_instance_key == request.key), None)
        self._judge.is_forced = request.force
        try:
            if request.name != "recover":
                await node.operations.operate(replace(request, key=view.cluster.master_key), node.lease)
            elif finding is None:
                raise ChangeRefusedError(f"nothing is wrong with {request.key}")
            else:
                await node.coordinator.recover_now(view, finding, request.other)
        finally:
            self._judge.check_no_row_is_lost()
            self._judge.is_forced = False
