"""Derives a walk's tier (docs/concepts/guarantees.md) from its events, never from its outcome."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from tests.trials.walks.walk import Kind, Pace, Step, Walk

PROMISED_TIERS = (1, 2)
"""The tiers that allow no violation. Violations in tier 3 are only counted."""

_MANUAL = {Kind.PROMOTION, Kind.RESET, Kind.RESTORE, Kind.REPLACEMENT, Kind.SETTING}
_WITH_A_FAULT = {"after a crash", "after a crash, one replica down", "semi-sync off behind a partition"}


def tier_of_event(step: Step) -> int:
    """Return the lowest tier of a walk that has this event."""
    return 1 if step.kind not in _MANUAL else 3 if step.variant in _WITH_A_FAULT else 2


def tier_of(walk: Walk) -> int:
    steps = walk.steps
    manual = [at for at, step in enumerate(steps) if tier_of_event(step) > 1]
    return 1 if not manual else 2 if all(is_isolated(steps, at) for at in manual) else 3


def is_isolated(steps: Sequence[Step], at: int) -> bool:
    """Return whether a step is a manual change that overlaps nothing, and is polled before the next step."""
    step = steps[at]
    have_ended = all(number + earlier.lasts < at for number, earlier in enumerate(steps[:at]))
    begins_alone = have_ended and (at == 0 or steps[at - 1].pace is Pace.HEALED)
    return tier_of_event(step) == 2 and begins_alone and (step.pace, step.lasts) == (Pace.HEALED, 0)


def with_manual_changes_isolated(steps: Sequence[Step]) -> tuple[Step, ...]:
    """Shorten and slow down the steps just enough for each manual change to be isolated."""
    manual = [at for at, step in enumerate(steps) if tier_of_event(step) > 1]

    def adjusted(at: int, step: Step) -> Step:
        distance = min((later - at for later in manual if later >= at), default=step.lasts + 2)
        if distance <= 1:
            return replace(step, lasts=0, pace=Pace.HEALED)
        return replace(step, lasts=min(step.lasts, distance - 1))

    return tuple(adjusted(at, step) for at, step in enumerate(steps))
