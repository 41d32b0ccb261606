"""Decides what is wrong with a cluster. The log, the alerts, the client and the page only render the result.

The verdict is what `services.analysis.rules` finds, without what planned work or a worse finding explains.
Nothing here starts a recovery or runs a hook.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from services.analysis.catalog import CATALOG, Consequence, Severity
from services.analysis.codes import AnalysisCode
from services.analysis.families import Family, is_newcomer
from services.analysis.finding import Finding
from services.analysis.memory_findings import with_memory_tables
from services.analysis.outlook_findings import NO_PROSPECT, Prospect
from services.analysis.pending_automation import is_witness_test_due, with_policy_state
from services.analysis.planned_work import NO_WORK, PlannedWork
from services.analysis.policy import AnalysisPolicy
from services.analysis.rules import Entries, apply_rules
from services.analysis.semi_sync import REPAIR_A_REPLICA
from services.analysis.server_findings import (
    failed_check,
)
from services.analysis.waiting_commits import with_reconnect_remedy
from services.model.advice import Prose
from services.model.advice_kinds import AdviceKind
from services.model.instance import Instance
from services.model.topology.tree import Topology
from services.planning.fitness import is_offline

_Code = AnalysisCode
_ORDER = {code: number for number, code in enumerate(CATALOG)}
_BROKEN_REPLICAS = (
    _Code.WRITABLE_REPLICA, _Code.REPLICA_DOWN, _Code.REPLICA_FAILED, _Code.REPLICA_STOPPED,
    _Code.LOST_REPLICA, _Code.DEPOSED_MASTER, _Code.DETACHED_MEMBER,
)  # fmt: skip
_EXPLAINS = {
    _Code.REPLICA_FAILED: (_Code.LOST_REPLICA,),
    _Code.REPLICA_STOPPED: (_Code.LOST_REPLICA, _Code.DEPOSED_MASTER),
    _Code.REPLICA_LAGGING: (_Code.APPLIER_BLOCKED, _Code.REPLICA_FAILED, _Code.REPLICA_STOPPED),
    _Code.WRITABLE_REPLICA: (_Code.EXTERNAL_SOURCE, _Code.SECOND_WRITER),
    _Code.DETACHED_MEMBER: (_Code.LOST_REPLICA,),
    _Code.NO_SUCCESSOR: (_Code.UNPROTECTED_MASTER,),
}
"""For a code, the findings on the same server that make it redundant."""


@dataclass(frozen=True, slots=True)
class Verdict:
    findings: tuple[Finding, ...] = ()
    """The worst comes first."""

    @property
    def severity(self) -> Severity:
        return self.findings[0].severity if self.findings else Severity.INFO

    @property
    def troubles(self) -> tuple[Finding, ...]:
        """The findings that raise an alert."""
        return tuple(finding for finding in self.findings if finding.severity > Severity.INFO)


def judge(
    family: Family,
    topology: Topology,
    entries: Entries,
    policy: AnalysisPolicy,
    *,
    prospect: Prospect = NO_PROSPECT,
    work: PlannedWork = NO_WORK,
) -> Verdict:
    """Return a cluster's findings. `services.analysis.remedies` checks their commands."""
    servers = family.servers(topology)
    master = topology.instances.get(family.cluster.master_key)
    found = list(apply_rules(family, topology, entries, policy, prospect))
    if master is not None:
        entry = entries.get(master.key)
        is_free = work.is_automatic and all(holdup.kind is AdviceKind.EVIDENCE for holdup in prospect.holdups)
        if entry is not None and is_free and is_witness_test_due(master, entry, policy):
            found = [
                _while_testing(finding, master) if finding.code is entry.analysis else finding
                for finding in found
            ]
    if is_newcomer(servers):  # no application expects it to take writes
        found = [finding for finding in found if finding.severity is not Severity.CRITICAL]
    kept = _without_redundant(found, master)
    if master is not None:
        is_automatic = (
            work.is_automatic and policy.durability(family.cluster.name, family.cluster.alias).is_managed
        )
        kept = list(with_reconnect_remedy(kept, master, servers, is_automatic=is_automatic))
        kept = list(with_memory_tables(kept, master, topology))
    if policy.rejoins(family.cluster.name, family.cluster.alias):
        kept = [with_policy_state(finding, family, topology, may_act=work.is_automatic) for finding in kept]
    return Verdict(_with_replica_remedy(tuple(work.unexplained(kept, master, servers))))


def _with_replica_remedy(findings: tuple[Finding, ...]) -> tuple[Finding, ...]:
    """Let a master's finding say how to repair its replica, because a DBA acts on the first finding."""
    broken = next((finding for finding in findings if finding.code in _BROKEN_REPLICAS), None)
    if broken is None:
        return findings
    remedy = broken.remedy if broken.is_pending else Prose(f"repair {broken.server}: ", broken.remedy)
    return tuple(
        replace(finding, remedy=remedy) if finding.remedy == REPAIR_A_REPLICA else finding
        for finding in findings
    )


def _while_testing(finding: Finding, master: Instance) -> Finding:
    reason = f"{failed_check(master)[1]}, and is being tested through its replicas"
    remedy = "none yet: a failover follows within seconds if no replica can reach it either"
    return replace(finding, reason=reason, remedy=remedy, is_pending=True)


def _without_redundant(found: Iterable[Finding], master: Instance | None) -> list[Finding]:
    """Sort the findings, without those that another one explains."""
    present = {(finding.code, finding.server): finding for finding in found}
    has_no_master = any(finding.consequence is Consequence.NO_MASTER for finding in present.values())
    is_shut = master is not None and is_offline(master) and (_Code.CLOSED_MASTER, master.key) in present
    kept = []
    for (code, key), finding in present.items():
        is_moot = finding.consequence in (Consequence.FAILOVER, Consequence.ADVICE)
        if (has_no_master or is_shut) and is_moot:
            continue
        if explaining := [other for other in _EXPLAINS.get(code, ()) if (other, key) in present]:
            if finding.detail and not present[explaining[0], key].detail:
                present[explaining[0], key] = replace(present[explaining[0], key], detail=finding.detail)
            continue
        kept.append((code, key))
    return [present[identity] for identity in sorted(kept, key=lambda pair: (_ORDER[pair[0]], pair[1]))]
