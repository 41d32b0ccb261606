"""Events that explain why a failure is not recovered: one per change of reason, each with its fix."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from services.analysis.no_recovery_reasons import blocked_by, downtimed
from services.changes.wait_reports import WaitReporter
from services.model.advice import Advice
from services.model.advice_kinds import AdviceKind
from services.model.keys import InstanceKey
from services.model.records.recoveries import NOT_MASTER_RECOVERY, AnalysisEntry, Recovery
from services.recovery.reason_events import ReasonEvents
from tests.support.waiting import wait_until_async
from tests.unit.recovery.builders import MASTER, REPLICA, view_of

FILTER, DOWNTIME = (
    Advice("no filter matches", "add one", kind=AdviceKind.FILTER),
    Advice("it is downtimed", kind=AdviceKind.DOWNTIME),
)


def test_a_reason_is_reported_once_and_again_after_a_change_or_a_new_failure() -> None:
    messages: list[str] = []
    events = ReasonEvents(lambda _kind, message, _key, _cluster: messages.append(message))
    view = view_of()
    finding = view.findings[0]
    for why in (FILTER, FILTER, DOWNTIME, FILTER, Advice(FILTER.cause, kind=FILTER.kind, is_news=False)):
        events.report(view, finding, why)
    filter_message = f"DeadMaster of {MASTER} is not recovered: no filter matches: add one"
    assert messages == [
        filter_message,
        f"DeadMaster of {MASTER} is not recovered: it is downtimed",
        filter_message,
    ]
    events.healthy({MASTER})
    events.report(view, finding, FILTER)
    assert messages[3:] == [filter_message]


def test_a_block_is_reported_with_the_current_cluster_name_and_the_ack_command() -> None:
    """At the time of the recovery, the cluster was named after the master that failed."""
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
    message = str(blocked_by(blocking, view_of().cluster))
    assert message.startswith(
        f"cluster {MASTER} failed over from {first} to {MASTER} at 2026-12-17T10:00:01Z"
    )
    assert "until 2026-12-17T11:00:01Z (RecoveryPeriodBlockSeconds)" in message
    after_repair = str(blocked_by(replace(blocking, recovery_type=NOT_MASTER_RECOVERY), view_of().cluster))
    assert f"of {first} was repaired at" in after_repair and "failed over" not in after_repair
    assert message.endswith(
        f"unblock it now with `orchestray -c ack-cluster-recoveries -a {MASTER} -r REASON`"
    )


def test_a_lost_in_recovery_downtime_is_ignored_once_the_server_is_master_again() -> None:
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


async def test_a_long_wait_is_reported_repeatedly_and_a_short_one_is_not() -> None:
    messages: list[str] = []
    waits = WaitReporter(messages.append, after=(0.02, 0.05))
    with waits.waiting_for("a lock"):
        await wait_until_async(lambda: len(messages) >= 3)
    assert messages[0] == "still waiting after 0 s: a lock"
    number = len(messages)
    with waits.waiting_for("what is over at once"):
        pass
    await asyncio.sleep(0.1)
    assert len(messages) == number
