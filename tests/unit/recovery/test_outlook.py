"""The outlook: a prediction, from a topology snapshot, of what would happen if a master failed now."""

from __future__ import annotations

import pickle
from dataclasses import replace
from typing import Any

import pytest

from services.analysis import AnalysisCode
from services.config import Settings, from_mapping
from services.model.advice import Advice
from services.model.advice_kinds import AdviceKind
from services.model.coordinates import BinlogCoordinates
from services.model.downtime_kinds import LOST_IN_RECOVERY
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import NO_KEY
from services.model.records.recoveries import NOT_MASTER_RECOVERY, OPERATION, AnalysisEntry, Recovery
from services.model.topology.tree import ClusterIdentity, Topology, TreePolicy, derive
from services.planning.plan import FailoverPlan, Refusal
from services.planning.step_kinds import StepKind
from services.recovery.failover import outlooks as outlooks_module
from services.recovery.failover.outlook import (
    Effect,
    Outlook,
    RecoveryBlockers,
    build_outlook,
    simulate_master_failure,
)
from services.recovery.failover.outlooks import OutlookCache
from tests.unit.planning.builders import LOSSLESS, acknowledging, key, master, replica

NOW = 100.0
SEEN: dict[str, Any] = {"last_check_outcome": CheckOutcome.OK, "checked_at": 99.0, "seen_at": 99.0}
RUNNING: dict[str, Any] = {**SEEN, "receiver_state": ThreadState.RUNNING, "seconds_behind_master": 0}
NO_BLOCKERS = RecoveryBlockers(acting="node-1")


def settings(**values: object) -> Settings:
    base = {"BackendDB": "sqlite", "SQLite3DataFile": "/tmp/x.db", "RecoverMasterClusterFilters": ["*"]}
    return from_mapping({**base, **values}).settings


def snapshot(*instances: Instance) -> Topology:
    return derive(instances, [ClusterIdentity(id="c1", master_key=key("m"))], TreePolicy(), NOW)


def outlook_of(topology: Topology, blockers: RecoveryBlockers = NO_BLOCKERS, **values: object) -> Outlook:
    config = settings(**values)
    (cluster,) = topology.clusters
    return build_outlook(simulate_master_failure(cluster, topology, config), config, blockers)


def hindrances_of(outlook: Outlook) -> list[tuple[str, str]]:
    return [(hindrance.effect.value, hindrance.why.kind) for hindrance in outlook.hindrances]


def healthy(**facts: object) -> Topology:
    return snapshot(
        replace(master(**SEEN, **LOSSLESS), **facts),  # type: ignore[arg-type]
        acknowledging("a", **RUNNING),
        acknowledging("b", **RUNNING),
    )


def test_a_healthy_cluster_has_a_successor_and_a_complete_plan() -> None:
    outlook = outlook_of(healthy())
    assert hindrances_of(outlook) == []
    assert outlook.successor == key("a")
    supposed = outlook.supposed
    assert supposed.finding is not None
    assert supposed.finding.analysis is AnalysisCode.DEAD_MASTER
    assert supposed.rehearsal is not None
    kinds = [step.kind for step in supposed.rehearsal.steps]
    assert kinds[:2] == [StepKind.STOP_RECEIVER] * 2
    assert {StepKind.MAKE_WRITABLE, StepKind.REPOINT, StepKind.VERIFY} <= set(kinds)
    stages = [step.stage for step in supposed.rehearsal.steps]
    assert stages == sorted(stages)
    assert set(stages) == set(range(1, max(stages) + 1))


def test_the_failure_of_an_old_master_with_indirect_replicas_can_be_predicted() -> None:
    old = master(**SEEN, is_downtimed=True, downtime_reason=LOST_IN_RECOVERY)
    down = replica("a", **RUNNING | {"last_check_outcome": CheckOutcome.REFUSED})
    finding = outlook_of(snapshot(old, down, replica("b", **RUNNING, master_key=key("a")))).supposed.finding
    assert finding is not None and finding.analysis is AnalysisCode.DEAD_MASTER_AND_REPLICAS


def test_each_setting_or_registration_that_prevents_recovery_is_listed_with_its_fix() -> None:
    downtimed = healthy(is_downtimed=True, downtime_owner="ann")
    outlook = outlook_of(downtimed, RecoveryBlockers(enabled=False), RecoverMasterClusterFilters=[])
    assert hindrances_of(outlook) == [
        ("prevents", "no-acting-node"),
        ("prevents", "disabled"),
        ("prevents", "downtime"),
        ("prevents", "filter"),
    ]
    assert all(hindrance.why.fix for hindrance in outlook.hindrances)
    assert outlook.successor == key("a"), "who could take over is shown all the same"


def test_maintenance_prevents_a_recovery() -> None:
    (hindrance,) = outlook_of(healthy(maintenance="ann: disk")).hindrances
    assert hindrance.effect is Effect.PREVENTS
    assert "end-maintenance" in hindrance.why.fix


def recovery(**facts: Any) -> Recovery:
    entry = AnalysisEntry(
        analyzed_instance_key=key("x"), analysis="DeadMaster", cluster_name="x:3306", cluster_id="c1"
    )
    began = {"uid": "1:a", "recovery_start_timestamp": "2026-11-22T20:46:24Z", "term": 1}
    return Recovery(analysis_entry=entry, **{**began, **facts})


def test_blocks_and_running_operations_hold_back_their_own_cluster_only() -> None:
    ended = "2026-11-22T20:46:25Z"
    blocking = recovery(
        recovery_end_timestamp=ended, blocked_until="2099-01-01T00:00:00Z", successor_key=key("m")
    )
    running = recovery(type="graceful-master-takeover", recovery_type=OPERATION)
    outlook = outlook_of(healthy(), replace(NO_BLOCKERS, recoveries=(blocking, running)))
    assert hindrances_of(outlook) == [("prevents", "blocked"), ("delays", "busy")]
    assert outlook.hindrances[0].until == "2099-01-01T00:00:00Z"
    assert "graceful-master-takeover" in outlook.hindrances[1].why.cause
    elsewhere = replace(running, analysis_entry=replace(running.analysis_entry, cluster_id="c2"))
    assert hindrances_of(outlook_of(healthy(), replace(NO_BLOCKERS, recoveries=(elsewhere,)))) == []


def test_the_block_of_an_intermediate_master_recovery_does_not_hinder_a_failover() -> None:
    moved = recovery(
        type="IntermediateMasterRecovery",
        recovery_type=NOT_MASTER_RECOVERY,
        recovery_end_timestamp="2026-11-22T20:46:25Z",
        blocked_until="2099-01-01T00:00:00Z",
        successor_key=key("a"),
    )
    assert hindrances_of(outlook_of(healthy(), replace(NO_BLOCKERS, recoveries=(moved,)))) == []


def test_a_co_master_is_replaced_by_its_peer() -> None:
    pair = snapshot(
        replace(master(**RUNNING), master_key=key("b"), using_oracle_gtid=True),
        replica("a", **RUNNING, promotion_rule="prefer"),
        replica("b", **RUNNING),
    )
    assert outlook_of(pair).successor == key("b")
    assert hindrances_of(outlook_of(pair)) == []
    assert outlook_of(pair, CoMasterRecoveryMustPromoteOtherCoMaster=False).successor == key("a")


def test_a_hold_down_and_a_missing_privilege_do_not_prevent_a_recovery() -> None:
    lacking = acknowledging("a", **RUNNING, lacking_privileges="RELOAD: GRANT RELOAD ON *.* TO o")
    topology = snapshot(master(**SEEN, **LOSSLESS), lacking)
    outlook = outlook_of(topology, FailureHoldDownMillisecondsByCluster={"*": 2000})
    assert hindrances_of(outlook) == [("delays", "hold-down"), ("endangers", "privileges")]
    assert outlook.prevented_by == ()


def test_cluster_settings_override_global_settings() -> None:
    held = {"FailureHoldDownMilliseconds": 500, "PromotionIgnoreHostnameFilters": ["^a"]}
    assert hindrances_of(outlook_of(healthy(), ClusterSettings={"another": held})) == []
    outlook = outlook_of(healthy(), ClusterSettings={"m:3306": held})
    assert hindrances_of(outlook) == [("delays", "hold-down")]
    assert outlook.successor == key("b")


def test_without_an_eligible_replica_the_outlook_is_a_refusal_with_the_reason() -> None:
    outlook = outlook_of(snapshot(master(**SEEN), replica("a", **RUNNING, promotion_rule="must_not")))
    assert outlook.successor == NO_KEY
    rehearsal = outlook.supposed.rehearsal
    assert rehearsal is not None
    assert isinstance(rehearsal.decided, Refusal)
    assert "must_not" in rehearsal.decided.reason


def test_stopped_io_threads_prevent_a_recovery_for_lack_of_evidence() -> None:
    outlook = outlook_of(snapshot(master(**SEEN), replica("a", **SEEN)))
    assert ("prevents", "evidence") in hindrances_of(outlook)


def test_a_master_without_replicas_or_an_unknown_master_cannot_be_recovered() -> None:
    assert hindrances_of(outlook_of(snapshot(master(**SEEN)))) == [("prevents", "replicas")]
    assert hindrances_of(outlook_of(snapshot(replica("a", **RUNNING), replica("b", **RUNNING)))) == [
        ("prevents", "unknown")
    ]


def test_different_poll_times_do_not_decide_the_successor() -> None:
    """Replica b was polled 3 s after a, so a is assumed to have received the same transactions since."""
    topology = snapshot(
        master("m:1-50", **SEEN),
        replica("a", "m:1-20", **{**RUNNING, "checked_at": 96.0}),
        replica("b", "m:1-50", **RUNNING),
    )
    outlook = outlook_of(topology)
    assert outlook.successor == key("a")
    assert outlook.supposed.rehearsal is not None
    assert outlook.supposed.rehearsal.loss.at_least == 0


@pytest.mark.parametrize("receiver", [ThreadState.RUNNING, ThreadState.STOPPED])
def test_transactions_that_a_replica_lacked_seconds_later_count_as_a_loss(receiver: ThreadState) -> None:
    behind = replica("a", "m:1-20", **{**RUNNING, "receiver_state": receiver})
    topology = snapshot(master("m:1-50", **{**SEEN, "checked_at": 95.0, "seen_at": 95.0}), behind)
    rehearsal = outlook_of(topology).supposed.rehearsal
    assert rehearsal is not None
    assert rehearsal.loss.at_least == 30


def test_the_obstacles_to_recovering_a_current_failure_are_listed_once() -> None:
    silent = {"last_check_outcome": CheckOutcome.REFUSED, "checked_at": 99.5, "seen_at": 98.0}
    still = snapshot(master(**silent), replica("a", **RUNNING))
    now = {key("m"): [Advice("a:3306 still receives")], key("a"): ["of no interest"]}
    assert hindrances_of(outlook_of(still, replace(NO_BLOCKERS, not_acted_upon=now))) == [("delays", "now")]
    reworded = Advice("in other words", kind=AdviceKind.DOWNTIME)
    downtimed = {key("m"): [pickle.loads(pickle.dumps(reworded))]}  # as between actors
    outlook = outlook_of(healthy(is_downtimed=True), replace(NO_BLOCKERS, not_acted_upon=downtimed))
    assert hindrances_of(outlook) == [("prevents", "downtime")], "the same reason is listed once"
    failing = {**RUNNING, "receiver_state": ThreadState.OTHER, "last_io_errno": 2003}
    assert hindrances_of(outlook_of(snapshot(master(**silent), replica("a", **failing)))) == []


async def test_an_outlook_is_cached_until_the_cluster_or_settings_change_or_it_expires(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    clock, simulations = [1000.0], []

    def counting_simulation(*arguments: Any) -> Any:
        simulations.append(arguments)
        return simulate_master_failure(*arguments)

    monkeypatch.setattr(outlooks_module, "simulate_master_failure", counting_simulation)
    monkeypatch.setattr(outlooks_module.time, "monotonic", lambda: clock[0])
    outlooks, config, before = OutlookCache(), settings(), healthy()
    await outlooks.predict_all(before, config)
    await outlooks.predict_all(before, config)
    assert len(simulations) == 1
    await outlooks.predict_all(healthy(executed_gtid_set=f"{master().server_uuid}:1-9"), config)
    assert len(simulations) == 1, "it only writes"
    await outlooks.predict_all(healthy(is_downtimed=True), config)
    assert len(simulations) == 2
    clock[0] += 31.0
    await outlooks.predict_all(healthy(is_downtimed=True), config)
    assert len(simulations) == 3
    (supposed,) = await outlooks.predict_all(healthy(), settings(PreventCrossRegionMasterFailover=True))
    decided = supposed.rehearsal
    assert len(simulations) == 4
    assert decided is not None
    assert isinstance(decided.decided, FailoverPlan)


def in_step(position=4, lag=0, behind=0, **facts):
    at = BinlogCoordinates("binlog.000001", position)
    progress = {"seconds_behind_master": lag, "read_coordinates": replace(at, log_pos=position - behind)}
    polled_later = {"checked_at": SEEN["checked_at"] + 2, "seen_at": SEEN["seen_at"] + 2}
    return snapshot(
        replace(master(**SEEN, **LOSSLESS), self_coordinates=at),
        replace(acknowledging("a", **RUNNING), **{**progress, **polled_later, **facts}),
    )


@pytest.mark.parametrize(
    ("changes", "is_kept"),
    [
        ({}, True),
        ({"lag": 1}, False),
        ({"behind": 10}, False),
        ({"gtid_purged": "u:1"}, False),
        ({"gtid_binlog_state": "0-77-1"}, False),
        ({"promotion_rule": "must_not"}, False),
    ],
)
async def test_a_decision_is_kept_while_the_replicas_are_in_step(monkeypatch, changes, is_kept):
    outlooks, config, clock = OutlookCache(shows_positions=False), settings(), [0.0]
    monkeypatch.setattr(outlooks_module.time, "monotonic", lambda: clock[0])
    (first,) = await outlooks.predict_all(in_step(), config)
    clock[0] += 31.0
    (second,) = await outlooks.predict_all(in_step(position=900, **changes), config)
    assert (second is first) is is_kept
