"""The report at the end of a run."""

from __future__ import annotations

from tests.chaos.checker import Violation
from tests.chaos.faults import InjectedFault
from tests.chaos.history import Healing, History
from tests.chaos.report import as_text, summary


def test_the_report_counts_faults_and_lists_manual_repairs_and_violations() -> None:
    history = History(lossless=True, healings=[Healing(1, 2.0), Healing(9, 4.0)], writes=7)
    done = [
        InjectedFault("master-kill", "a:1"),
        InjectedFault("master-kill", "b:2"),
        InjectedFault("actor-kill probe", ""),
    ]
    manual_repairs = [
        "a:1 was re-pointed to b:2",
        "b:2 was re-pointed to a:1",
        "a:1 was rebuilt: it alone had x:7",
    ]
    found = summary(history, done, manual_repairs, [Violation("V", "1 acknowledged writes are lost: 7")])
    assert found["faults"] == {"master-kill": 2}
    assert (found["faults_total"], found["faults_without_victim"], found["rounds"]) == (2, 1, 2)
    assert found["healed_after_seconds"] == {"median": 4.0, "longest": 4.0}
    text = as_text(found)
    assert "by hand: 2 × was re-pointed to" in text
    assert "by hand: 1 × was rebuilt" in text
    assert "VIOLATION of V: 1 acknowledged writes are lost: 7" in text
