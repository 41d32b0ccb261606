"""Whose master nobody would recover is said in one line, before it dies."""

from __future__ import annotations

from services.analysis import AnalysisPolicy
from services.analysis.excluded_clusters import excluded_clusters_warning
from services.model.topology.tree import TreePolicy, derive
from tests.unit.analysis.stories import NOW, server


def test_clusters_that_the_filters_leave_out_are_named_up_to_a_number() -> None:
    servers = [one for n in range(8) for one in (server(f"m{n}"), server(f"r{n}", f"m{n}"))]
    topology = derive([*servers, server("alone")], (), TreePolicy(), NOW)
    covered = AnalysisPolicy(recovers_master=lambda name, _alias: name == "m0:3306")
    said = excluded_clusters_warning(topology, covered)
    assert said.endswith("does not match: m1:3306, m2:3306, m3:3306, m4:3306, m5:3306 and 2 more")
    assert excluded_clusters_warning(topology, AnalysisPolicy(recovers_master=lambda *_: True)) == ""
