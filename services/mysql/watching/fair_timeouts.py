"""Tells a timeout that a server has caused from one that this process's own backlog may have caused."""

from __future__ import annotations

from services.model.instance import Observation
from services.mysql.watching.pacer import Pacer

_FACTOR_MAX = 8
_ATTENTIVE_SHARE = 0.75


class FairTimeouts:
    """Lengthens one server's timeouts by ``factor``, until the process has listened for long enough."""

    __slots__ = ("_pacer", "factor")

    def __init__(self, pacer: Pacer) -> None:
        self._pacer = pacer
        self.factor = 1

    def is_evidence(self, seen: Observation, late_before: float) -> bool:
        """Return whether to report a check. ``late_before`` is `Pacer.late_seconds` at its start."""
        if not seen.outcome.is_timeout:
            self.factor = 1
            return True
        attentive_seconds = seen.latency_seconds - (self._pacer.late_seconds - late_before)
        is_fair = attentive_seconds >= _ATTENTIVE_SHARE * seen.latency_seconds / self.factor
        if is_fair or self.factor == _FACTOR_MAX:
            return True
        self.factor *= 2
        return False
