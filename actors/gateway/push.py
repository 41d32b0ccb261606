"""What Topology pushes to gateways: everything at first, then what differs from an earlier push."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from actors.events import EventRecord
from services.analysis import ReplicationAnalysis
from services.analysis.report import in_order
from services.config import LoadedConfiguration
from services.model.keys import InstanceKey
from services.model.topology.tree import Topology
from services.monitoring.measuring.samples import Samples
from services.monitoring.transport.topology_difference import TopologyDifference, with_difference

__all__ = ["Push", "Shown", "shown_after"]

_Findings = Mapping[str, tuple[ReplicationAnalysis, ...]]
"""By name of the cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Push:
    """``run`` is that of Topology, in which pushes are numbered from 1.

    Without ``base`` it is complete. Else it says what has changed since the push of that number, and only a
    gateway that shows that one can use it.
    """

    run: str
    number: int
    base: int = 0
    topology: Topology | TopologyDifference
    findings: _Findings
    """Empty where all problems have ended."""
    not_acted_upon: Mapping[InstanceKey, str]
    """Why the Leader does not recover from a finding; always all of them."""
    configuration: LoadedConfiguration | None
    """None: as in the base."""
    recoveries_enabled: bool
    store_error: str
    warnings: tuple[str, ...] = ()
    """Of `services.node.health_warnings`."""
    events: tuple[EventRecord, ...] = ()
    measured: Samples | None = None
    """Samples since the last one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Shown:
    """What a gateway shows. Parts that a push does not change stay the same objects."""

    run: str
    number: int
    topology: Topology
    findings: _Findings
    not_acted_upon: Mapping[InstanceKey, str]
    analysis: tuple[ReplicationAnalysis, ...]
    configuration: LoadedConfiguration
    recoveries_enabled: bool
    store_error: str
    warnings: tuple[str, ...]


def shown_after(push: Push, before: Shown | None) -> Shown | None:
    """What is shown after this push; None if it has another base."""
    if isinstance(push.topology, Topology):
        assert push.configuration is not None, "a complete push has the configuration"
        topology, findings, configuration = push.topology, push.findings, push.configuration
    elif before is None or (before.run, before.number) != (push.run, push.base):
        return None
    else:
        topology = with_difference(before.topology, push.topology)
        findings = _with_news(before.findings, push.findings)
        configuration = push.configuration or before.configuration
    if before is not None and findings is before.findings and push.not_acted_upon == before.not_acted_upon:
        analysis = before.analysis
    else:
        analysis = in_order(_explained(findings.values(), push.not_acted_upon))
    return Shown(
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
    )


def _with_news(known: _Findings, pushed: _Findings) -> _Findings:
    news = {name: found for name, found in pushed.items() if known.get(name, ()) != found}
    return {name: found for name, found in {**known, **news}.items() if found} if news else known


def _explained(
    findings: Iterable[tuple[ReplicationAnalysis, ...]], not_acted_upon: Mapping[InstanceKey, str]
) -> Iterable[ReplicationAnalysis]:
    """The findings with the Leader's reasons for not recovering from them."""
    for one in (one for found in findings for one in found):
        why = not_acted_upon.get(one.analyzed_instance_key) if one.actionable else None
        yield one if why is None else one.held_back_by(why)
