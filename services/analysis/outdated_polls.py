"""Withholds the findings that polls from before a change would raise. They may show it half finished."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from services.analysis.codes import AnalysisCode
from services.analysis.report import ReplicationAnalysis
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.tree import Topology


def evidence_for(server: Instance, replicas: Iterable[Instance]) -> Iterator[Instance]:
    """Yield the servers on whose polls a finding about ``server`` rests."""
    yield server
    yield from (replica for replica in replicas if replica.is_last_check_valid)


class OutdatedPolls:
    """Tracks the servers that have not been polled since orchestray changed them."""

    def __init__(self) -> None:
        self._changed_at: dict[InstanceKey, float] = {}

    def changed(self, keys: Iterable[InstanceKey], now: float) -> None:
        self._changed_at |= dict.fromkeys(keys, now)

    def update(self, topology: Topology) -> None:
        """Forget the servers that have been polled since their change, or are no longer known."""
        for key, changed_at in list(self._changed_at.items()):
            if key not in topology.instances or topology.instances[key].checked_at >= changed_at:
                del self._changed_at[key]

    def without_new(
        self,
        findings: tuple[ReplicationAnalysis, ...],
        before: Sequence[ReplicationAnalysis],
        topology: Topology,
    ) -> tuple[ReplicationAnalysis, ...]:
        """Return a cluster's findings, with the earlier one in place of each that an outdated poll raises."""
        if not self._changed_at:
            return findings
        earlier, kept = {finding.analyzed_instance_key: finding for finding in before}, []
        for finding in findings:
            key = finding.analyzed_instance_key
            old, polled = earlier.get(key), evidence_for(topology.instances[key], topology.replicas_of(key))
            if not _adds_code(finding, old) or all(server.key not in self._changed_at for server in polled):
                kept.append(finding)
            elif old is not None:
                kept.append(replace(old, actionable=False))
        return tuple(kept)


def _adds_code(finding: ReplicationAnalysis, old: ReplicationAnalysis | None) -> bool:
    known = {AnalysisCode.NO_PROBLEM, *((old.analysis, *old.structure_analysis) if old is not None else ())}
    return not known.issuperset((finding.analysis, *finding.structure_analysis))
