"""Why nothing is done: said once for each reason and change, with what ends it."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from services.changes.reasons import NoRecoveryReason, blocked_by, downtimed
from services.changes.wait_reports import WaitReporter
from services.model.keys import InstanceKey
from services.model.records.recoveries import AnalysisEntry, Recovery
from services.recovery.reason_events import ReasonEvents
from tests.support.mysql.servers import wait_until_async
from tests.unit.recovery.test_preconditions import MASTER, REPLICA, view_of

FILTER, DOWNTIME = (
    NoRecoveryReason("filter", "no filter matches", "add one"),
    NoRecoveryReason("downtime", "it is downtimed"),
)


def test_a_reason_is_said_once_and_again_when_it_changes_or_the_failure_is_a_new_one() -> None:
    said: list[str] = []
    events = ReasonEvents(lambda _kind, message, _key, _cluster: said.append(message))
    view = view_of()
    finding = view.findings[0]
    for why in (FILTER, FILTER, DOWNTIME, FILTER, replace(FILTER, is_news=False)):
        events.report(view, finding, why)
    filter_said = f"DeadMaster of {MASTER} is not recovered: no filter matches: add one"
    assert said == [filter_said, f"DeadMaster of {MASTER} is not recovered: it is downtimed", filter_said]
    events.healthy({MASTER})
    events.report(view, finding, FILTER)
    assert said[3:] == [filter_said]


def test_a_block_is_told_with_the_name_of_today_and_the_command_that_frees_it() -> None:
    """The cluster was called after the master that died first."""
    first = InstanceKey("db0", 3306)
    entry = AnalysisEntry(
        analyzed_instance_key=first, analysis="DeadMaster", cluster_name=str(first), cluster_id="c1"
    )
    blocking = Recovery(
        uid="1:x",
        analysis_entry=entry,
        recovery_start_timestamp="2026-12-17T10:00:00Z",
        recovery_end_timestamp="2026-12-17T10:00:01Z",
        successor_key=MASTER,
        blocked_until="2026-12-17T11:00:01Z",
        term=1,
    )
    said = str(blocked_by(blocking, view_of().cluster))
    assert said.startswith(f"cluster {MASTER} failed over from {first} to {MASTER} at 2026-12-17T10:00:01Z")
    assert "until 2026-12-17T11:00:01Z (RecoveryPeriodBlockSeconds)" in said
    assert said.endswith(f"unblock it now with `orchestray -c ack-cluster-recoveries -a {MASTER} -r REASON`")


def test_who_had_been_lost_and_is_the_master_again_is_watched_over() -> None:
    view = view_of()
    finding = replace(view.findings[0], skippable_due_to_downtime=True)
    lost = replace(view.instances[0], is_downtimed=True, downtime_reason="lost-in-recovery")
    assert lost.key == view.cluster.master_key
    assert downtimed(finding, lost, view.cluster) is None
    by_hand = replace(lost, downtime_reason="new disk", downtime_owner="me", downtime_end_timestamp="noon")
    why = downtimed(finding, by_hand, view.cluster)
    assert str(why) == (
        f"it is downtimed until noon by me (new disk): end it with `orchestray -c end-downtime -i {MASTER}`"
    )
    elsewhere = replace(view.cluster, master_key=REPLICA)
    assert downtimed(finding, lost, elsewhere) is not None


async def test_what_takes_long_is_told_while_it_lasts() -> None:
    told: list[str] = []
    waits = WaitReporter(told.append, after=(0.02, 0.05))
    with waits.waiting_for("a lock"):
        await wait_until_async(lambda: len(told) == 3)
    assert told[0] == "still waiting after 0 s: a lock"
    number = len(told)
    with waits.waiting_for("what is over at once"):
        pass
    await asyncio.sleep(0.1)
    assert len(told) == number
