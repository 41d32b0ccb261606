"""Which of a server's replicas can become the source of the others."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.candidates import Stall, assess
from services.planning.operations.move_checks import MoveRefusedError
from services.planning.ranking import rank

__all__ = ["fullest"]


def fullest(
    source: Instance, replicas: Sequence[Instance], ignores: Callable[[InstanceKey], bool]
) -> Instance:
    """The one that holds most of those that may be promoted, ranked as for the recovery of ``source``.

    Raises MoveRefusedError if there is none.
    """
    policy = PromotionPolicy(ignores=ignores)
    candidates = assess(source, replicas, policy)
    options = rank(source, candidates, policy)
    fit = [
        one.candidate
        for one in options
        if not one.candidate.bans and one.candidate.stall is not Stall.TRAPPED
    ]
    if not fit:
        reasons = "; ".join(f"{one.candidate.key} {', '.join(one.ranked(source).reasons)}" for one in options)
        raise MoveRefusedError(f"no replica of {source.key} can become the source of the others: {reasons}")
    everything = fit[0].holds
    for candidate in candidates:
        everything = everything | candidate.holds
    return min(fit, key=lambda candidate: (everything - candidate.holds).count).instance
