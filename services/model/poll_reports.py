"""The reports that a probe sends after a poll: either the full result, or the progress since the last one.

Most polls find no change, or only advancing positions. Reports are numbered, so that progress is applied only
to the state in which it was made.
"""

from __future__ import annotations

from enum import IntEnum
from operator import attrgetter

from msgspec import structs

from services.model.instance import Observation
from services.model.instance_fields import with_fields
from services.model.progress import Progress, differs_only_in_progress, progress_fields
from services.model.value import Value

_POLL_STATUS = attrgetter(
    "outcome", "error", "errno", "partial_success", "own_key", "detected_fields", "commit_wait"
)


class ChangeLevel(IntEnum):
    NOTHING = 0
    MOVED = 1
    """Only the `Progress` changed, which requires no immediate reaction."""
    STATE = 2


class QuietPoll(Value, frozen=True, gc=False):
    """A successful poll that differs from the earlier poll ``base`` only in these values."""

    base: Observation
    progress: Progress
    uptime_seconds: int
    latency_seconds: float

    def as_observation(self) -> Observation:
        assert self.base.instance is not None
        changes = progress_fields(self.base.instance, self.progress)
        return structs.replace(
            self.base,
            instance=with_fields(self.base.instance, changes | {"uptime_seconds": self.uptime_seconds}),
            age_seconds=self.latency_seconds,
            latency_seconds=self.latency_seconds,
            is_awaited=False,
        )


class FullReport(Value, frozen=True):
    """A full poll result, sent for the first poll of a server and whenever its state changes."""

    number: int
    observation: Observation


class DeltaReport(Value, frozen=True, array_like=True, gc=False):
    """A poll that found the state of report number ``base``. ``progress`` is None if that is the same too."""

    base: int
    number: int
    age_seconds: float
    latency_seconds: float
    uptime_seconds: int
    progress: Progress | None


Report = FullReport | DeltaReport


def shows_same_state(before: Observation, after: Observation) -> bool:
    """Return whether two polls are equal apart from their times, and the server's progress and uptime."""
    if _POLL_STATUS(before) != _POLL_STATUS(after):
        return False
    old, new = before.instance, after.instance
    return old is new or (old is not None and new is not None and differs_only_in_progress(old, new))
