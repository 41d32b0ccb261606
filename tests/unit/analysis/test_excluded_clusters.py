"""The one-line warning that lists the clusters whose master would not be recovered automatically."""

from __future__ import annotations

from services.analysis import AnalysisPolicy
from services.analysis.excluded_clusters import excluded_clusters_warning
from services.model.topology.tree import TreePolicy, derive
from tests.unit.analysis.builders import NOW, server


def test_the_warning_names_up_to_five_clusters_that_the_filters_exclude() -> None:
    servers = [member for n in range(8) for member in (server(f"m{n}"), server(f"r{n}", f"m{n}"))]
    topology = derive([*servers, server("alone")], (), TreePolicy(), NOW)
    covered = AnalysisPolicy(recovers_master=lambda name, _alias: name == "m0:3306")
    warning = excluded_clusters_warning(topology, covered)
    assert warning.endswith("does not match: m1:3306, m2:3306, m3:3306, m4:3306, m5:3306 and 2 more")
    assert excluded_clusters_warning(topology, AnalysisPolicy(recovers_master=lambda *_: True)) == ""
