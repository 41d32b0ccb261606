"""Chooses the servers whose polls an overloaded probe slows down last, or not at all."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from services.analysis import AnalysisCode, ReplicationAnalysis
from services.model.keys import InstanceKey
from services.model.topology.tree import Topology

_EXEMPT_MAX = 200
"""In a mass failure, exempting every cluster in trouble would overload the probes again."""
_WAITING_FOR_REPLICA = frozenset({AnalysisCode.COMMITS_BLOCKED, AnalysisCode.UNPROTECTED_MASTER})


class PollPriorities(NamedTuple):
    preferred: frozenset[InstanceKey]
    """The members of clusters with a finding."""
    exempt: frozenset[InstanceKey]
    """The members of clusters whose writes, or their protection, may wait for a server to return."""


def poll_priorities(topology: Topology, found: Mapping[str, Iterable[ReplicationAnalysis]]) -> PollPriorities:
    """``found`` has the findings by cluster name. Clusters whose master is still up are exempted first."""
    preferred: set[InstanceKey] = set()
    with_master: list[InstanceKey] = []
    without_master: list[InstanceKey] = []
    for name, findings in found.items():
        if (cluster := topology.cluster_by_name(name)) is None:
            continue
        for finding in findings:
            is_problem = finding.analysis != AnalysisCode.NO_PROBLEM
            if is_problem:
                preferred.update(cluster.instance_keys)
            if finding.analyzed_instance_key == cluster.master_key and (
                is_problem or _WAITING_FOR_REPLICA.intersection(finding.structure_analysis)
            ):
                (with_master if finding.last_check_valid else without_master).extend(cluster.instance_keys)
    return PollPriorities(frozenset(preferred), frozenset([*with_master, *without_master][:_EXEMPT_MAX]))
