"""The updates that Topology pushes to gateways: a full snapshot first, then incremental changes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from actors.events import EventRecord
from services.analysis import ReplicationAnalysis
from services.analysis.readers import ReadVerdicts
from services.analysis.report import sort_findings
from services.config import LoadedConfiguration
from services.model.advice import Advice
from services.model.keys import InstanceKey
from services.model.topology.tree import Topology
from services.monitoring.measuring.samples import Samples
from services.monitoring.transport.topology_difference import TopologyDifference, apply_difference

_Findings = Mapping[str, tuple[ReplicationAnalysis, ...]]
"""Findings keyed by cluster name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Push:
    """An update for a gateway. Pushes are numbered from 1 within each ``run`` of the Topology actor.

    If ``base`` is 0, the push is a full snapshot. Otherwise it holds the changes since push number ``base``,
    and only a gateway whose state is at that number can apply it.
    """

    run: str
    number: int
    base: int = 0
    topology: Topology | TopologyDifference
    findings: _Findings
    """A cluster has an empty entry if all its problems have been resolved."""
    not_acted_upon: Mapping[InstanceKey, Advice]
    """The Leader's reasons for not recovering each server. This field is never incremental."""
    configuration: LoadedConfiguration | None
    """The configuration, or None if it is unchanged since the base push."""
    recoveries_enabled: bool
    store_error: str
    warnings: tuple[str, ...] = ()
    """The warnings from `services.node.health_warnings`."""
    readers: ReadVerdicts | None = None
    """The verdicts, or None if they are unchanged since the base push."""
    events: tuple[EventRecord, ...] = ()
    measured: Samples | None = None
    """The samples collected since the previous push."""

    @property
    def size(self) -> int:
        """Return the number of servers in a full snapshot, or else 0."""
        return len(self.topology.instances) if isinstance(self.topology, Topology) else 0


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayState:
    """The state that a gateway serves. Fields that a push does not change keep their object identity."""

    run: str
    number: int
    topology: Topology
    findings: _Findings
    not_acted_upon: Mapping[InstanceKey, Advice]
    analysis: tuple[ReplicationAnalysis, ...]
    configuration: LoadedConfiguration
    recoveries_enabled: bool
    store_error: str
    warnings: tuple[str, ...]
    readers: ReadVerdicts


def apply_push(push: Push, before: GatewayState | None) -> GatewayState | None:
    """Apply a push and return the new state, or None if the push is not based on ``before``."""
    if isinstance(push.topology, Topology):
        assert push.configuration is not None, "a complete push has the configuration"
        topology, findings, configuration = push.topology, push.findings, push.configuration
    elif before is None or (before.run, before.number) != (push.run, push.base):
        return None
    else:
        topology = apply_difference(before.topology, push.topology)
        findings = _merge_findings(before.findings, push.findings)
        configuration = push.configuration or before.configuration
    if before is not None and findings is before.findings and push.not_acted_upon == before.not_acted_upon:
        analysis = before.analysis
    else:
        analysis = sort_findings(_with_block_reasons(findings.values(), push.not_acted_upon))
    return GatewayState(
        run=push.run,
        number=push.number,
        topology=topology,
        findings=findings,
        not_acted_upon=push.not_acted_upon,
        analysis=analysis,
        configuration=configuration,
        recoveries_enabled=push.recoveries_enabled,
        store_error=push.store_error,
        warnings=push.warnings,
        readers=before.readers if before is not None and push.readers is None else push.readers or {},
    )


def _merge_findings(known: _Findings, pushed: _Findings) -> _Findings:
    changed = {name: items for name, items in pushed.items() if known.get(name, ()) != items}
    return {name: items for name, items in {**known, **changed}.items() if items} if changed else known


def _with_block_reasons(
    findings: Iterable[tuple[ReplicationAnalysis, ...]], not_acted_upon: Mapping[InstanceKey, Advice]
) -> Iterable[ReplicationAnalysis]:
    """Yield the findings, annotated with the Leader's reasons for not starting a recovery."""
    for finding in (finding for group in findings for finding in group):
        why = not_acted_upon.get(finding.analyzed_instance_key) if finding.actionable else None
        yield finding if why is None else finding.with_obstacle(why)
