"""How problems are reported to the Leader actor, and how the Leader's reply is used."""

from __future__ import annotations

from services.model.instance import CheckOutcome, Observation, ThreadState
from tests.unit.actors.findings_harness import MASTER, FindingsHarness, inventory_with, replica


async def test_the_leaders_reason_for_not_recovering_is_shown_while_it_applies() -> None:
    harness = FindingsHarness(((MASTER, "no filter matches: add one"),))
    dead = Observation(key=MASTER, outcome=CheckOutcome.REFUSED, error="nothing listens there")
    inventory = inventory_with(dead, replica(receiver_state=ThreadState.OTHER, last_io_errno=2003))
    await harness.run_report(inventory)

    assert harness.handover.not_acted_upon == {MASTER: "no filter matches: add one"}
    harness.answer = ()
    harness.handover.forget_reported()
    await harness.run_report(inventory)
    assert harness.handover.not_acted_upon == {}
