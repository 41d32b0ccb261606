"""Polls a failed server during its hold-down period, to check whether the failure persists."""

from __future__ import annotations

import asyncio

from services.analysis import ReplicationAnalysis
from services.changes.cluster_states import Hold, State, cluster_state_key
from services.changes.cluster_view import ClusterView
from services.model.advice import Advice
from services.recovery.preconditions import AWAITS_POLL
from services.recovery.recovery_change import RecoveryContext

_POLL_PAUSE_SECONDS = (0.02, 1.0)
"""The minimum and maximum interval between polls during a hold-down period."""


class ScheduledPolls:
    """Holds the timers for the extra polls. Runs on the leader's event loop."""

    def __init__(self, context: RecoveryContext) -> None:
        self._preconditions, self._states = context.preconditions, context.runner.states
        self._observer = context.runner.observer
        self._timers: dict[Hold, asyncio.TimerHandle] = {}

    def schedule(self, view: ClusterView, finding: ReplicationAnalysis, why: Advice) -> None:
        """Schedule the next poll. Polls run periodically during the hold-down period, and at its end."""
        held_for = 0.0 if why is AWAITS_POLL else self._preconditions.hold_down_remaining(view, finding)
        key, cluster = finding.analyzed_instance_key, cluster_state_key(view.cluster)
        if held_for is None or not self._states.may_enter(cluster, State.HELD_DOWN):
            return
        hold = self._states.enter(cluster, State.HELD_DOWN)

        def on_timer() -> None:
            del self._timers[hold]
            hold.end()
            self._observer.poll_again(key)

        pause = min(max(held_for, _POLL_PAUSE_SECONDS[0]), _POLL_PAUSE_SECONDS[1])
        self._timers[hold] = asyncio.get_running_loop().call_later(pause, on_timer)

    def stop(self) -> None:
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
