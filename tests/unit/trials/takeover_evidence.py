"""The evidence of a clean takeover, which tests alter to provoke a violation."""

from __future__ import annotations

from tests.trials.evidence import State
from tests.trials.operations import OperationEvidence, Reply
from tests.trials.scenario import Condition, Fault, Replica, Scenario

MASTER, RUNNING = State(writable=True), {"io_running": True, "sql_running": True}
BEFORE = {"m": MASTER, "a": State(source="m", **RUNNING), "b": State(source="m", io_running=True)}
AFTER = {"m": State(source="a", **RUNNING), "a": MASTER, "b": State(source="a", io_running=True)}
REFUSAL = Reply(False, "no")
CLEAN = OperationEvidence(
    scenario=Scenario(
        name="x",
        flavour="mysql",
        durability="async",
        replicas=(Replica("a"), Replica("b", Condition.SQL_STOPPED)),
        fault=Fault.KILL,
        operation=("graceful-master-takeover-auto", "m", "a"),
    ),
    before=BEFORE,
    dry_run=Reply(True, "the SQL thread of <b> is stopped", "a"),
    after_dry_run=BEFORE,
    reply=Reply(True, "done", "a"),
    after=AFTER,
    commits=[(0, "m"), (0.5, "a")],
    watched_until=0.6,
)
