"""The evidence of a clean failover, which tests alter to provoke a violation."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from tests.trials.evidence import Evidence, Recovery, Rehearsal, State, Write
from tests.trials.scenario import Condition, Fault, Replica, Scenario

WRITABLE = State(writable=True, lossless=True)
REPLICA_OF_M = State(source="m", io_running=True, sql_running=True, acknowledges=True)
REPLICA_OF_A = replace(REPLICA_OF_M, source="a")
BEFORE = {"m": WRITABLE, "a": REPLICA_OF_M, "b": REPLICA_OF_M, "c": REPLICA_OF_M}
AFTER = {"a": WRITABLE, "b": REPLICA_OF_A, "c": REPLICA_OF_A}

WRITES = [Write("m", 1, -1, -0.9), Write("a", 2, 6, 6.1), Write("a", 3, 8, 8.1)]
PROMOTION = Recovery(failed="m", successor="a", successful=True)


def scenario(c: Condition = Condition.HEALTHY, fault: Fault = Fault.KILL, **more: Any) -> Scenario:
    replicas = (Replica("a"), Replica("b"), Replica("c", c))
    return Scenario(name="t", flavour="mysql", durability="lossless", replicas=replicas, fault=fault, **more)


FAILOVER = Evidence(
    scenario=scenario(idle=True),
    rehearsal=Rehearsal(successor="a", lossless=True),
    before=BEFORE,
    unaided=AFTER,
    after=AFTER,
    master="a",
    writes=WRITES,
    recoveries=[PROMOTION],
)
