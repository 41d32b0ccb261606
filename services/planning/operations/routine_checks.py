"""The checks of all routine jobs: which clusters they support, and whether a replica can be spared."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from services.model.instance import Instance
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.survival import Outcome, predict_commits

__all__ = ["Absence", "absence_of", "why_unsupported"]


class Absence(NamedTuple):
    """What the absence of a replica means for the master's commits. Both are empty if it means nothing."""

    refusal: str = ""
    note: str = ""


def why_unsupported(job: str, servers: Iterable[Instance]) -> str:
    for server in servers:
        if server.is_galera_node:
            return f"{job} does not support Galera clusters, and {server.key} is a Galera node"
        if server.in_group:
            return f"{job} does not support Group Replication, and {server.key} is a group member"
        if server.is_co_master:
            return f"{job} does not support co-masters, and {server.key} is one"
    return ""


def absence_of(
    replica: Instance, master: Instance, cluster: Sequence[Instance], policy: PromotionPolicy
) -> Absence:
    prediction = predict_commits(master, cluster, policy, replica.key)
    if prediction.outcome is Outcome.NEEDS_HUMAN:
        return Absence(refusal=f"without {replica.key}, {prediction.detail}: {prediction.fix}")
    if not prediction.detail:
        return Absence()
    return Absence(note=f"without {replica.key}, writes continue {prediction.detail}")
