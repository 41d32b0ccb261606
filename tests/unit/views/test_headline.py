"""Tests the headline that summarizes all clusters."""

from __future__ import annotations

import pytest

from services.views.headline import ClusterHealth, Health, build_headline


@pytest.mark.parametrize(
    ("ranks", "text", "detail", "title"),
    [
        ([], "No servers are known yet.", "", "No servers"),
        ([9, 9], "All is well.", "2 of 2 clusters are healthy.", "All is well"),
        ([4, 9], "a has failed over.", "1 of 2 clusters is healthy.", "a has failed over"),
        ([3, 5, 9], "a is degraded. b is lagging.", "1 of 3 clusters is healthy.",
         "a is degraded. b is lagging"),
        ([3, 3, 4, 9], "3 clusters need attention.", "1 of 4 clusters is healthy.",
         "3 clusters need attention"),
        ([1, 9], "a is recovering.", "1 of 2 are healthy.", "(…) a: recovering"),
        ([0, 0, 1, 4, 9], "a and b have no master.",
         "c is recovering. Needing attention: 1 more. Healthy: 1.",
         "(!) a and b: no master"),
    ],
)  # fmt: skip
def test_the_headline_summarizes_the_least_healthy_clusters(
    ranks: list[int], text: str, detail: str, title: str
) -> None:
    found = build_headline(
        [
            ClusterHealth(f"{alias}:3306", alias, next(state for state in Health if state.rank == rank))
            for alias, rank in zip("abcde", ranks, strict=False)
        ]
    )
    assert (found.text, found.detail, found.title) == (text, detail, title)
