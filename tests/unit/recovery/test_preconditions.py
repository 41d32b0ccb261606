"""The preconditions that a finding must meet before an automatic recovery starts."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.analysis import AnalysisCode
from services.analysis.no_recovery_reasons import downtimed
from services.changes.cluster_view import ClusterView
from services.config import from_mapping
from services.model.coordinates import BinlogCoordinates
from services.model.downtime_kinds import LOST_IN_RECOVERY
from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.model.records.registrations import RecoveriesDisabled
from services.recovery import preconditions as module
from services.recovery.preconditions import Preconditions
from tests.support.clock import FakeClock
from tests.unit.planning.builders import LOSSLESS, acknowledging, key, master
from tests.unit.recovery.builders import MASTER, REPLICA, checks_with, view_of, why_not


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> FakeClock:
    clock = FakeClock(1000.0)
    monkeypatch.setattr(module, "time", clock)
    return clock


def test_a_dead_master_is_recovered_if_the_filters_match_its_cluster(clock: FakeClock) -> None:
    assert why_not(checks_with(), view_of()) == ""


def test_without_filters_nothing_is_recovered(clock: FakeClock) -> None:
    assert "RecoverMasterClusterFilters" in why_not(checks_with(RecoverMasterClusterFilters=[]), view_of())


def test_no_recovery_starts_until_recoveries_are_known_to_be_enabled(clock: FakeClock) -> None:
    checks = checks_with()
    checks.recoveries_enabled = False
    assert why_not(checks, view_of()).endswith("`orchestray -c enable-global-recoveries`")
    checks.recoveries_enabled = None
    assert "has not been read yet" in why_not(checks, view_of())


def test_recoveries_may_be_off_for_one_cluster(clock: FakeClock) -> None:
    checks = checks_with()
    checks.recoveries_off = (RecoveriesDisabled(cluster_id="another", owner="ann"),)
    assert why_not(checks, view_of()) == ""
    checks.recoveries_off = (RecoveriesDisabled(cluster_id="c1", owner="ann", reason="disks"),)
    assert "are disabled by ann (disks): enable them with `orchestray -c enable-recoveries" in why_not(
        checks, view_of()
    )
    assert checks.why_not_prepare(view_of()) == "its recoveries are disabled"


def test_a_fragment_is_not_recovered(clock: FakeClock) -> None:
    view = view_of()
    fragment = replace(view, cluster=replace(view.cluster, is_fragment=True))
    assert "fragment" in why_not(checks_with(), fragment)


def rechecked_at(view: ClusterView, at: float) -> ClusterView:
    """Return the same view, as seen by checks that began at the given time."""
    instances = tuple(replace(instance, checked_at=at) for instance in view.instances)
    return replace(view, instances=instances)


def test_hold_down_counts_from_the_first_detection_of_the_current_failure(clock: FakeClock) -> None:
    checks = checks_with(FailureHoldDownMilliseconds=2000)
    assert "FailureHoldDownMilliseconds" in why_not(checks, view_of())
    clock.now += 1.9
    assert "has not lasted 20" in why_not(checks, rechecked_at(view_of(), clock.now))
    checks.healthy({MASTER})
    clock.now += 0.2
    assert "has not lasted 20" in why_not(checks, rechecked_at(view_of(), clock.now))
    clock.now += 2.0
    assert why_not(checks, rechecked_at(view_of(), clock.now)) == ""


def test_without_a_hold_down_no_newer_evidence_is_needed(clock: FakeClock) -> None:
    checks = checks_with()
    assert checks.hold_down_remaining(view_of(), view_of().findings[0]) is None
    assert why_not(checks, view_of()) == ""


def test_hold_down_ends_only_with_polls_made_after_it_elapsed(clock: FakeClock) -> None:
    checks = checks_with(FailureHoldDownMilliseconds=2000)
    view = rechecked_at(view_of(), clock.now)
    why_not(checks, view)
    assert checks.hold_down_remaining(view, view.findings[0]) == 2.0
    clock.now += 2.0
    assert "waiting for a new poll" in why_not(checks, view)
    assert checks.hold_down_remaining(view, view.findings[0]) == 0.0
    master, replica = view.instances
    only_master = replace(view, instances=(replace(master, checked_at=clock.now), replica))
    only_replica = replace(view, instances=(master, replace(replica, checked_at=clock.now)))
    assert "waiting for a new poll" in why_not(checks, only_master)
    assert "waiting for a new poll" in why_not(checks, only_replica)
    assert why_not(checks, rechecked_at(view, clock.now)) == ""


def test_hold_down_continues_when_the_code_changes_to_another_recoverable_one(clock: FakeClock) -> None:
    checks = checks_with(FailureHoldDownMilliseconds=2000)
    why_not(checks, view_of())
    clock.now += 1.0
    other = replace(view_of().findings[0], analysis=AnalysisCode.DEAD_MASTER_AND_SOME_REPLICAS)
    assert "has not lasted 20" in why_not(checks, replace(view_of(), findings=(other,)))
    clock.now += 1.0
    assert why_not(checks, rechecked_at(view_of(), clock.now)) == ""


def test_hold_down_restarts_after_a_gap_in_which_the_failure_may_have_ended(clock: FakeClock) -> None:
    checks = checks_with(FailureHoldDownMilliseconds=20_000)
    for _ in range(4):
        why_not(checks, view_of())
        clock.now += 4.9
    assert "has not lasted 20" in why_not(checks, view_of())
    clock.now += 5.1
    assert "has not lasted 20" in why_not(checks, rechecked_at(view_of(), clock.now))
    assert checks.hold_down_remaining(view_of(), view_of().findings[0]) == 20.0


def test_hold_down_restarts_with_a_new_term_but_not_on_acknowledgement(clock: FakeClock) -> None:
    checks = checks_with(FailureHoldDownMilliseconds=2000)
    why_not(checks, view_of())
    clock.now += 1.5
    checks.clear()
    assert checks.hold_down_remaining(view_of(), view_of().findings[0]) == 0.5
    checks.reset()
    assert checks.hold_down_remaining(view_of(), view_of().findings[0]) is None
    why_not(checks, view_of())
    assert checks.hold_down_remaining(view_of(), view_of().findings[0]) == 2.0


def test_a_clusters_hold_down_overrides_the_global_one(clock: FakeClock) -> None:
    by_cluster = {"db1:3306": 500, "*": 9000}
    checks = checks_with(FailureHoldDownMilliseconds=2000, FailureHoldDownMillisecondsByCluster=by_cluster)
    why_not(checks, view_of())
    assert checks.hold_down_remaining(view_of(), view_of().findings[0]) == 0.5


DOWNTIMED = (
    "all its replicas are downtimed: end one of the downtimes, or run `orchestray -c recover -i db1:3306`"
)


def test_a_downtimed_failure_is_recovered_once_the_downtime_ends(clock: FakeClock) -> None:
    checks = checks_with(FailureHoldDownMilliseconds=2000)
    down = replace(view_of().findings[0], skippable_due_to_downtime=True)
    assert why_not(checks, replace(view_of(), findings=(down,))) == DOWNTIMED
    clock.now += 2.0
    assert why_not(checks, replace(rechecked_at(view_of(), clock.now), findings=(down,))) == DOWNTIMED
    assert why_not(checks, rechecked_at(view_of(), clock.now)) == "", "the failure has lasted meanwhile"


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({}, ""),
        ({"is_downtimed": True}, "the master is unknown or downtimed"),
        ({"maintenance": "me: new disk"}, "the master is under maintenance"),
    ],
)
def test_no_witness_is_used_for_a_master_in_downtime_or_maintenance(
    changes: dict[str, object], reason: str
) -> None:
    view = view_of()
    instances = [replace(server, **changes) if server.key == MASTER else server for server in view.instances]  # type: ignore[arg-type]
    assert checks_with().why_not_prepare(replace(view, instances=tuple(instances))) == reason


def test_a_configuration_change_clears_an_earlier_refusal(clock: FakeClock) -> None:
    values = {"BackendDB": "sqlite", "SQLite3DataFile": "/tmp/x.db", "RecoverMasterClusterFilters": ["*"]}
    in_force = [from_mapping(values).settings]
    checks = Preconditions(lambda: in_force[-1])
    checks.recoveries_enabled = True
    checks.failed("c1")
    checks.refused(view_of())
    assert "the last attempt failed" in why_not(checks, view_of())
    in_force.append(from_mapping(values).settings)
    assert "the last attempt failed" in why_not(checks, view_of()), "read again, and nothing has changed"
    in_force.append(from_mapping({**values, "PromotionIgnoreHostnameFilters": ["db9"]}).settings)
    assert why_not(checks, view_of()) == ""
    in_force.append(from_mapping({**values, "RecoverMasterClusterFilters": ["alias=x"]}).settings)
    assert "RecoverMasterClusterFilters" in why_not(checks, view_of())


@pytest.mark.parametrize(
    ("filters", "matches"),
    [
        (["*"], True),
        (["db1:3306"], True),
        (["alias=shop"], True),
        (["alias=sho"], False),
        (["alias~=^sh"], True),
        (["alias~=^op"], False),
        (["shop"], True),
        (["^db1:"], True),
        (["db2"], False),
        (["other", "alias~=hop$"], True),
    ],
)
def test_each_form_of_cluster_filter_matches_by_name_or_alias(
    clock: FakeClock, filters: list[str], matches: bool
) -> None:
    view = view_of()
    shop = replace(view, cluster=replace(view.cluster, alias="shop"))
    why = why_not(checks_with(RecoverMasterClusterFilters=filters), shop)
    assert (why == "") is matches


def test_a_blocked_recovery_is_retried_when_the_block_ends(clock: FakeClock) -> None:
    checks = checks_with()
    for _ in range(4):
        checks.failed("c1")
    checks.failed("c1", within=3.0)
    clock.now += 2.99
    assert "the last attempt failed" in why_not(checks, view_of())
    clock.now += 0.01
    assert why_not(checks, view_of()) == ""


def test_retries_back_off_exponentially_up_to_the_maximum(clock: FakeClock) -> None:
    checks = checks_with(RecoveryRetryMaxSeconds=3)
    for pause in (1.0, 2.0, 3.0, 3.0):
        checks.failed("c1")
        clock.now += pause - 0.01
        assert "the last attempt failed" in why_not(checks, view_of())
        clock.now += 0.01
        assert why_not(checks, view_of()) == ""
    checks.succeeded("c1")
    checks.failed("c1")
    clock.now += 1.0
    assert why_not(checks, view_of()) == ""


def test_a_refusal_stands_until_something_changes(clock: FakeClock) -> None:
    checks = checks_with()
    checks.failed("c1")
    checks.refused(view_of())
    clock.now += 1000.0
    assert "nothing has changed" in why_not(checks, view_of())
    assert why_not(checks, view_of(executed_gtid_set="more")) == ""


def test_io_threads_restarted_by_a_refused_attempt_do_not_trigger_a_retry(clock: FakeClock) -> None:
    checks = checks_with()
    checks.failed("c1")
    checks.refused(view_of(promotion_rule="must_not"))
    clock.now += 1000.0
    restarted = BinlogCoordinates("binlog.000001", 4)
    assert "nothing has changed" in why_not(
        checks, view_of(promotion_rule="must_not", read_coordinates=restarted)
    )
    assert why_not(checks, view_of(read_coordinates=restarted)) == ""


def test_a_refusal_whose_advice_changes_is_updated_and_not_retried(clock: FakeClock) -> None:
    """A killed container resets its connections, and then its address stops responding."""

    def view_with(outcome: CheckOutcome) -> ClusterView:
        check = {"last_check_outcome": outcome, "is_last_check_valid": outcome is CheckOutcome.OK}
        replicas = acknowledging("a", relay_log_recovery=True, **check), acknowledging("b")
        dead = replace(master(**LOSSLESS), key=MASTER, replicas=(key("a"), key("b")))
        return replace(view_of(), instances=(dead, *(replace(one, master_key=MASTER) for one in replicas)))

    checks = checks_with()
    checks.failed("c1")
    checks.refused(view_with(CheckOutcome.LOST))
    clock.now += 1000.0
    why = why_not(checks, view_with(CheckOutcome.UNREACHABLE))
    assert "nothing has changed" in why
    assert "repair the network" in why
    assert why_not(checks, view_with(CheckOutcome.OK)) == ""


def test_the_downtime_of_a_lost_master_counts_in_its_fragment_only() -> None:
    lost = {"is_downtimed": True, "downtime_reason": LOST_IN_RECOVERY}
    view = view_of()
    failed = replace(view.instances[0], **lost)  # type: ignore[arg-type]
    finding = replace(view.findings[0], skippable_due_to_downtime=True)
    assert downtimed(finding, failed, view.cluster) is None
    fragment = replace(view.cluster, is_fragment=True)
    assert "lost-in-recovery" in str(downtimed(finding, failed, fragment))


def test_a_recovery_waits_for_servers_that_have_not_been_polled_yet() -> None:
    view = replace(view_of(), unread=(REPLICA,))
    assert why_not(checks_with(), view) == f"{REPLICA} has not been polled yet"


def test_a_replica_that_was_seen_ahead_is_given_time_to_come_back(clock: FakeClock) -> None:
    """After a power failure, the first replica to return may not be the most advanced one."""
    other = InstanceKey("db3", 3306)
    uuid = "00000001-0000-0000-0000-000000000000"
    view = view_of(executed_gtid_set=f"{uuid}:1-5", master_uuid=uuid)
    reachable = replace(view.instances[1], is_last_check_valid=True, checked_at=clock.now)
    unreachable = replace(reachable, key=other, executed_gtid_set=f"{uuid}:1-55", is_last_check_valid=False)
    view = replace(view, instances=(view.instances[0], reachable, unreachable))
    checks = checks_with(AheadReplicaWaitSeconds=20)
    stale = replace(reachable, checked_at=clock.now - 1)
    before = replace(view, instances=(view.instances[0], stale, unreachable))
    assert why_not(checks, before) == "waiting for its replicas to be polled"
    why = why_not(checks, view)
    assert f"{other} was last seen with 50 transactions that no reachable replica has" in why
    assert "waiting up to 20 s for it (AheadReplicaWaitSeconds)" in why
    assert why.endswith(f"start it, or recover without it: `orchestray -c recover -i {MASTER}`")
    back = replace(unreachable, is_last_check_valid=True)
    assert why_not(checks, replace(view, instances=(*view.instances[:2], back))) == ""
    for _ in range(5):
        clock.now += 4.0
        checks.seen(MASTER)
    assert why_not(checks, view) == "", "the wait has expired"
    assert why_not(checks_with(AheadReplicaWaitSeconds=0), view) == ""
