"""Decides which seeds reach their servers with TLS. This module is pure."""

from __future__ import annotations

from dataclasses import replace

from tests.trials.brief.scenario import BriefScenario
from tests.trials.scenario import Scenario
from tests.trials.sites.scenario import SiteScenario
from tests.trials.walks.walk import Walk


def with_tls[T: (Scenario, Walk, BriefScenario, SiteScenario)](drawn: T, seed: int) -> T:
    """Require TLS for half of each flavour's seeds. No random stream is used, so nothing else changes."""
    uses_tls = seed % 4 >= 2
    if isinstance(drawn, Walk):
        return replace(drawn, cluster=replace(drawn.cluster, tls=uses_tls))
    return replace(drawn, tls=uses_tls)
