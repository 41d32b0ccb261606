"""Asks the planner of each command in a remedy whether it would accept it, and removes those that fail."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from services.analysis.families import Family
from services.analysis.finding import Finding
from services.analysis.report import ReplicationAnalysis
from services.cluster_record.outside_promotions import why_cannot_follow_promotion
from services.model.advice import Command, Prose, commands_of, joined
from services.model.durability_policy import is_excluded_from_automation
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.memory_tables import RECONCILE_MEMORY_TABLES
from services.model.topology.tree import Topology
from services.planning.failover.rehearsal import rehearse
from services.planning.operations.kinds import OPERATION_KINDS, plan_operation
from services.planning.operations.request import OperationPolicy, OperationRequest
from services.planning.operations.retirement import RETIRE
from services.planning.plan import Plan, Refusal
from services.planning.rejoin.delete_evidence import why_rebuild_cannot_save
from services.planning.rejoin.rebuild import REBUILD, RebuildRequest, plan_rebuild
from services.planning.rejoin.rejoin import REJOIN
from services.planning.rejoin.rewind import REWIND, plan_rewind

_MAX_NESTING = 2
"""A refusal can name another command, which is checked in turn."""


@dataclass(frozen=True, slots=True)
class RemedyChecker:
    family: Family
    topology: Topology
    policy_of: Callable[[str, frozenset[InstanceKey]], OperationPolicy]
    """Returns the policy for the name of an operation and the deposed masters."""
    has_rebuild_hook: bool = False
    entries: Mapping[InstanceKey, ReplicationAnalysis] = field(default_factory=dict)

    def checked(self, finding: Finding) -> Finding:
        """Return the finding with each command that would be refused replaced by what is missing."""
        return replace(finding, remedy=self.check(finding.remedy))

    def check(self, text: str, depth: int = 0) -> Prose:
        deposed = {tree.master_key for tree in self.family.trees if tree.is_fragment}

        def check_command(command: Command) -> str | Command:
            if command.name == "end-deposal":  # the commands that follow it are planned without the fence
                deposed.discard(command.server)
            if depth > _MAX_NESTING:
                return command.name
            why = self._why_refused(command, frozenset(deposed))
            return (
                Prose(f"{command.name} (not possible now: ", self.check(why, depth + 1), ")")
                if why
                else self._with_loss_note(command)
            )

        return Prose(
            *(check_command(part) if isinstance(part, Command) else part for part in Prose(text).parts)
        )

    def _with_loss_note(self, command: Command) -> str | Command:
        """Say what a rebuild cannot save. The reader must add the flag, so a pasted command is safe."""
        keys = command.server, self.family.cluster.master_key
        server, master = map(self.topology.instances.get, keys)
        if command.name != REBUILD or server is None or master is None:
            return command
        if not (why := why_rebuild_cannot_save(server, master)):
            return command
        return Prose(
            replace(command, options="--confirm"),
            f" (it cannot save all that it deletes, because {why}: dump the data that you need from "
            f"{server.key}, then add --accept-loss)",
        )

    def _why_refused(self, command: Command, deposed: frozenset[InstanceKey]) -> str:
        name, key, other = command.name, command.server, command.other
        if not any(key in tree.instance_keys for tree in self.family.trees):
            return ""  # it is only an example
        if name == "recover":
            return self._why_no_recovery(command)
        if name == "follow-promotion":
            return self._why_not_followed(self.topology.instances[key], other)
        if name not in OPERATION_KINDS:
            return ""  # it has no planner
        server, policy = self.topology.instances[key], self.policy_of(name, deposed)
        servers, master = self.family.servers(self.topology), self.family.cluster.master_key
        is_forced = not {"--accept-loss", "--force"}.isdisjoint(command.options.split())
        if name in (REBUILD, REJOIN) and policy.rejoin.is_managed:
            servers = tuple(_unblocked(peer, name) if peer.key == master else peer for peer in servers)
        if name == REBUILD:
            plan = self._plan_rebuild(server, other, servers, policy)
        elif name == REWIND:
            plan = plan_rewind(key, master, policy.servers(servers), policy.rejoin)
        elif OPERATION_KINDS[name].is_forced_takeover and (is_forced or not server.is_last_check_valid):
            promotion = replace(policy.takeover.promotion, designated=other, forced=is_forced, reopens=True)
            plan = rehearse("", server, self.topology.replicas_of(key), promotion, servers).decided
            if isinstance(plan, Refusal):
                return joined((plan.reason, plan.way))
        else:
            is_about_errant = name.startswith("gtid-errant") or name == RECONCILE_MEMORY_TABLES
            needs_master = name in (REJOIN, RETIRE) or (key in deposed and is_about_errant)
            request = OperationRequest(
                name=name, key=key, other=master if needs_master else other, force=is_forced
            )
            plan = plan_operation(request, servers, policy)
        return plan.reason if isinstance(plan, Refusal) else ""

    def _why_no_recovery(self, command: Command) -> str:
        key, entry = command.server, self.entries.get(command.server)
        if entry is not None and not entry.actionable:
            return joined(entry.obstacles) or f"{key} has no failure that a recovery repairs"
        if key != self.family.cluster.master_key:
            return ""
        promotion, master = (
            self.policy_of(command.name, frozenset()).takeover.promotion,
            self.topology.instances[key],
        )
        servers = self.family.servers(self.topology)
        plan = rehearse("", master, self.topology.replicas_of(key), promotion, servers).decided
        # A refusal that ends with this command says what must precede it.
        if not isinstance(plan, Refusal) or command in commands_of(plan.way):
            return ""
        return joined((plan.reason, plan.way))

    def _why_not_followed(self, old: Instance, key: InstanceKey) -> str:
        if (new := self.topology.instances.get(key)) is None:
            return ""
        # Advice names the commands that fence the one and detach the other first.
        old, new = replace(old, read_only=True), replace(new, master_key=NO_KEY)
        return why_cannot_follow_promotion(old, new, self.topology)

    def _plan_rebuild(
        self, target: Instance, donor: InstanceKey, servers: tuple[Instance, ...], policy: OperationPolicy
    ) -> Plan | Refusal:
        cluster = self.family.cluster
        if target.read_only and not target.replication_running:  # a former member may return
            target = replace(target, cluster_id=cluster.id)
            servers = tuple(target if server.key == target.key else server for server in servers)
        request = RebuildRequest(
            target=target.key,
            master=cluster.master_key,
            donor=donor,
            has_hook=self.has_rebuild_hook,
            trusts_polled_grants=True,
        )
        return plan_rebuild(request, policy.servers(servers), policy.rejoin)


def _unblocked(master: Instance, command: str) -> Instance:
    """Return the master as a rejoin or a rebuild sees it. Each first has the policy unblock its commits."""
    if not master.may_be_waiting_for_ack or is_excluded_from_automation(master):
        return master
    if master.commit_wait is not None and master.commit_wait.executed:
        return replace(master, is_last_check_valid=True, gtid_binlog_state=master.commit_wait.executed)
    # Compared with the GTIDs of the last poll, a replica would seem to have extra transactions.
    return replace(master, is_last_check_valid=True) if command == REBUILD else master
