"""Estimates the duration of recovery steps.

The figures are medians of failovers on a single host with idle disks.
If a replica must apply its relay log first, its replication lag is added.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

_NOTICED_MS = 90
"""The time from a crash that closes the server's sockets to the start of recovery. A hang takes longer."""
_DEFAULT_STEP_MS = 10
_STEP_MS = {
    StepKind.STOP_RECEIVER: 20,
    StepKind.DRAIN: 10,
    StepKind.FETCH_MISSING: 40,
    StepKind.RECHECK_OLD_MASTER: 5,
    StepKind.SEMI_SYNC_SOURCE: 5,
    StepKind.FENCE: 50,
    StepKind.DEPOSE: 5,
    StepKind.MAKE_WRITABLE: 10,
    StepKind.REPOINT: 20,
}
_APPLY_STEPS = frozenset({StepKind.DRAIN, StepKind.FETCH_MISSING})
"""The steps in which a replica applies its whole relay log."""


def expected_ms(step: Step, servers: Mapping[InstanceKey, Instance]) -> int:
    server = servers.get(step.instance)
    lag = server.replication_lag_seconds if server is not None and step.kind in _APPLY_STEPS else 0
    return _STEP_MS.get(step.kind, _DEFAULT_STEP_MS) + 1000 * (lag or 0)


def estimate_failover_ms(steps: Sequence[Step], servers: Mapping[InstanceKey, Instance]) -> int:
    """Estimate the time from master failure to a writable successor. A stage's steps run in parallel."""
    opened = [step.stage for step in steps if step.kind is StepKind.MAKE_WRITABLE]
    last = opened[0] if opened else max((step.stage for step in steps), default=0)
    longest: defaultdict[int, int] = defaultdict(int)
    for step in steps:
        if step.stage <= last:
            longest[step.stage] = max(longest[step.stage], expected_ms(step, servers))
    return _NOTICED_MS + sum(longest.values())
