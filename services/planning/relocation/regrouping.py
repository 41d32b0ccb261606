"""Chooses the replica that becomes the source of its siblings when replicas are regrouped."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.candidates import StallReason, assess
from services.planning.eligibility import PromotionPolicy
from services.planning.ranking import rank
from services.planning.relocation.move_checks import MoveRefusedError


def most_advanced_replica(
    source: Instance, replicas: Sequence[Instance], ignores: Callable[[InstanceKey], bool]
) -> Instance:
    """Return the promotable replica with the most transactions. Ties are ranked as in a failover.

    Raises MoveRefusedError if no replica of ``source`` is promotable.
    """
    policy = PromotionPolicy(ignores=ignores, is_regrouping=True)
    candidates = assess(source, replicas, policy)
    options = rank(source, candidates, policy)
    eligible = [
        option.candidate
        for option in options
        if not option.candidate.bans and option.candidate.stall is not StallReason.TRAPPED
    ]
    if not eligible:
        reasons = "; ".join(
            f"{option.candidate.key} {', '.join(option.to_ranking_entry(source).reasons)}"
            for option in options
        )
        raise MoveRefusedError(f"no replica of {source.key} can become the source of the others: {reasons}")
    combined = eligible[0].holds
    for candidate in candidates:
        combined = combined | candidate.holds
    return min(eligible, key=lambda candidate: (combined - candidate.holds).count).instance
