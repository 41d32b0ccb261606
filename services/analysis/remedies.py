"""Asks the planner of each command in a remedy whether it would accept it, and removes those that fail."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, replace

from services.analysis.families import Family
from services.analysis.finding import Finding
from services.model.abilities import Feature
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.topology.tree import Topology
from services.planning.failover.rehearsal import rehearse
from services.planning.operations.kinds import OPERATION_KINDS, plan_operation
from services.planning.operations.request import OperationPolicy, OperationRequest
from services.planning.operations.retirement import RETIRE
from services.planning.plan import Plan, Refusal
from services.planning.rejoin.rebuild import REBUILD, RebuildRequest, plan_rebuild
from services.planning.rejoin.rejoin import REJOIN
from services.planning.rejoin.rewind import REWIND, plan_rewind

__all__ = ["RemedyChecker", "commands_in"]

_COMMAND = re.compile(r"`(orchestray -c ([a-z-]+)( [^`]*)?)`")
_MAX_NESTING = 2
"""A refusal can name another command, which is checked in turn."""


def commands_in(remedy: str) -> list[str]:
    return list(dict.fromkeys(match[1] for match in _COMMAND.finditer(remedy)))


@dataclass(frozen=True, slots=True)
class RemedyChecker:
    family: Family
    topology: Topology
    policy_of: Callable[[str, frozenset[InstanceKey]], OperationPolicy]
    """Returns the policy for the name of an operation and the deposed masters."""
    has_rebuild_hook: bool = False

    def checked(self, finding: Finding) -> Finding:
        """Return the finding with each command that would be refused replaced by what is missing."""
        return replace(finding, reason=self._check(finding.reason), remedy=self._check(finding.remedy))

    def _check(self, text: str, depth: int = 0) -> str:
        deposed = {tree.master_key for tree in self.family.trees if tree.is_fragment}

        def check_command(match: re.Match[str]) -> str:
            name, words = match[2], (match[3] or "").split()
            if name == "end-deposal":  # the commands that follow it are planned without the fence
                deposed.discard(self._key_after("-i", words))
            if not (why := self._why_refused(name, words, frozenset(deposed))):
                return match[0]
            why = self._check(why, depth + 1) if depth < _MAX_NESTING else _COMMAND.sub(r"\2", why)
            return f"{name} (not possible now: {why})"

        return _COMMAND.sub(check_command, text)

    def _key_after(self, option: str, words: list[str]) -> InstanceKey:
        name = next(iter(words[words.index(option) + 1 :]), "") if option in words else ""
        keys = (key for tree in self.family.trees for key in tree.instance_keys)
        return next((key for key in keys if str(key) == name), NO_KEY)

    def _why_refused(self, name: str, words: list[str], deposed: frozenset[InstanceKey]) -> str:
        key, other = self._key_after("-i", words), self._key_after("-d", words)
        if name not in OPERATION_KINDS or key == NO_KEY:  # it has no planner, or is only an example
            return ""
        server, policy = self.topology.instances[key], self.policy_of(name, deposed)
        servers, master = self.family.servers(self.topology), self.family.cluster.master_key
        is_forced = not {"--accept-loss", "--force"}.isdisjoint(words)
        if name == REBUILD:
            plan = self._plan_rebuild(server, other, servers, policy)
        elif name == REWIND:
            plan = plan_rewind(key, master, policy.servers(servers), policy.rejoin)
        elif OPERATION_KINDS[name].is_forced_takeover and (is_forced or not server.is_last_check_valid):
            promotion = replace(policy.takeover.promotion, designated=other, forced=is_forced, reopens=True)
            plan = rehearse("", server, self.topology.replicas_of(key), promotion, servers).decided
            if isinstance(plan, Refusal):
                return "; ".join(filter(None, (plan.reason, plan.way)))
        else:
            needs_master = name in (REJOIN, RETIRE) or (key in deposed and name.startswith("gtid-errant"))
            request = OperationRequest(
                name=name, key=key, other=master if needs_master else other, force=is_forced
            )
            plan = plan_operation(request, servers, policy)
        return plan.reason if isinstance(plan, Refusal) else ""

    def _plan_rebuild(
        self, target: Instance, donor: InstanceKey, servers: tuple[Instance, ...], policy: OperationPolicy
    ) -> Plan | Refusal:
        cluster = self.family.cluster
        if target.read_only and not target.replication_running:  # a former member may return
            target = replace(target, cluster_id=cluster.id)
            servers = tuple(target if server.key == target.key else server for server in servers)
        request = RebuildRequest(
            target=target.key, master=cluster.master_key, donor=donor, has_hook=self.has_rebuild_hook
        )
        plan = plan_rebuild(request, policy.servers(servers), policy.rejoin)
        if isinstance(plan, Refusal) or self.has_rebuild_hook:
            return plan
        # The rebuild itself checks these on the live servers.
        for server, privilege in (
            (target, "CLONE_ADMIN"),
            (self.topology.instances[plan.successor], "BACKUP_ADMIN"),
        ):
            if server.lacks_clone_plugin:
                fix = "add plugin-load-add = mysql_clone.so to its option file, and restart"
                return Refusal.because(f"{server.key} lacks the clone plugin: {fix}")
            if (Feature.CLONE, privilege) in server.missing_feature_privileges:
                return Refusal.because(f"on {server.key}, orchestray's account lacks {privilege}")
        return plan
