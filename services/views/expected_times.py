"""How long the steps of a recovery are expected to take.

Medians of failovers on one host with idle disks (docs/performance.md has their parts). What a replica has to
execute first is added, as the time that it lags.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

__all__ = ["NOTICED_MS", "expected_ms", "until_open_ms"]

NOTICED_MS = 90
"""From the death of a server that closes its sockets until its recovery begins; a hang takes longer."""
_OTHERS_MS = 10
_MS = {
    StepKind.STOP_RECEIVER: 20,
    StepKind.DRAIN: 10,
    StepKind.COVER: 40,
    StepKind.DIAL_OLD_MASTER: 5,
    StepKind.SEMI_SYNC_SOURCE: 5,
    StepKind.FENCE: 50,
    StepKind.DEPOSE: 5,
    StepKind.OPEN: 10,
    StepKind.REPOINT: 20,
}
_EXECUTES = frozenset({StepKind.DRAIN, StepKind.COVER})
"""The replica executes all that it received."""


def expected_ms(step: Step, servers: Mapping[InstanceKey, Instance]) -> int:
    server = servers.get(step.instance)
    lag = server.replication_lag_seconds if server is not None and step.kind in _EXECUTES else 0
    return _MS.get(step.kind, _OTHERS_MS) + 1000 * (lag or 0)


def until_open_ms(steps: Sequence[Step], servers: Mapping[InstanceKey, Instance]) -> int:
    """From the death of the master until its successor takes writes. Steps of a stage run side by side."""
    opened = [step.stage for step in steps if step.kind is StepKind.OPEN]
    last = opened[0] if opened else max((step.stage for step in steps), default=0)
    longest: defaultdict[int, int] = defaultdict(int)
    for step in steps:
        if step.stage <= last:
            longest[step.stage] = max(longest[step.stage], expected_ms(step, servers))
    return NOTICED_MS + sum(longest.values())
