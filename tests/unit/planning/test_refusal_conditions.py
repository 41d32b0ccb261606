"""Each condition of a failover's refusals on its own, and the way out that each names."""

from dataclasses import replace

import pytest

from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.records.cluster_record import SEMI_SYNC_FIELDS, ClusterRecord, Member, Role, WriteState
from services.model.records.departure import Departure, DepartureCause, Position
from services.model.records.durability_record import DurabilityRecord, Protection
from services.planning.candidates import assess
from services.planning.failover import refusals
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import Cause, RefusalCode
from services.planning.ranking import rank
from tests.unit.planning.builders import (
    DEFAULT_POLICY,
    LOSSLESS,
    acknowledging,
    key,
    master,
    replica,
    transactions,
)

DOWN = {"is_last_check_valid": False, "last_check_outcome": CheckOutcome.REFUSED}
MAY_LOSE = RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES


def situation(failed, *reachable, gone=(), strays=()):
    """Return the frozen cluster, its candidates, and the best option."""
    frozen = FrozenCluster(
        cluster_id="c", failed=failed, reachable=reachable, unreachable=gone, strays=strays
    )
    candidates = assess(failed, reachable, DEFAULT_POLICY, gone)
    return frozen, candidates, rank(failed, candidates, DEFAULT_POLICY)[0]


def left(name, up_to=None, **facts):
    bound = {} if up_to is None else {"bound": Position(transactions(up_to))}
    return Departure(key=key(name), **bound, **facts)


def record(*members, **more):
    own = Member(key=key("m"), role=Role.MASTER)
    return ClusterRecord(master=key("m"), members=(own, *members), writes=WriteState.WRITABLE, **more)


LOSSLESS_BEFORE = tuple(getattr(master(**LOSSLESS), name) for name in SEMI_SYNC_FIELDS)
CONNECTED = {"master_server_id": 1, "started_at": 1000}


@pytest.mark.parametrize(
    ("facts", "gone", "departure", "is_refused"),
    [
        ({}, None, None, False),
        ({"started_at": 5000}, None, None, True),
        ({"master_server_id": 0}, None, None, True),
        ({"started_at": 5000, "semi_sync_replica_enabled": False}, None, None, False),
        ({}, acknowledging("b", **DOWN), None, True),
        ({}, replica("b", **DOWN), None, False),
        ({}, acknowledging("b", **DOWN), left("b", "m:1-5", is_released=True), False),
        ({}, None, left("b", "m:1-6", cause=DepartureCause.RECONFIGURED), True),
        ({}, None, left("b", "m:1-5", cause=DepartureCause.RECONFIGURED), False),
    ],
)
def test_the_last_commits_of_a_restarted_master_count_only_if_a_replica_may_have_lost_them(
    facts, gone, departure, is_refused
):
    stored = record(semi_sync=LOSSLESS_BEFORE, started_at=1000)
    failed = master(
        "m:1-7",
        read_only=True,
        started_at=5000,
        cluster_record=stored,
        departures=(departure,) * bool(departure),
    )
    frozen, _, option = situation(failed, acknowledging("a", **CONNECTED | facts), gone=(gone,) * bool(gone))
    cause = refusals.check_required_gtids(frozen, option)
    assert bool(cause) is is_refused
    assert not cause or ("still has" in cause.text and "before lossless semi-sync ended" in cause.text)


def test_a_required_transaction_that_a_replica_cannot_supply_is_named_as_such():
    failed = master("m:1-7", **LOSSLESS, cluster_record=record(required_gtids=transactions("m:1-7")))
    holder = acknowledging("b", "m:1-7", log_bin_enabled=False, promotion_rule="must_not")
    frozen, _, option = situation(failed, acknowledging("a"), holder)
    text = refusals.check_required_gtids(frozen, option).text
    assert "can supply" in text and "before lossless" not in text


@pytest.mark.parametrize(
    ("is_seen", "protection", "is_refused"),
    [
        (True, Protection.PROTECTED, True),
        (False, Protection.PROTECTED, False),
        (False, Protection.SUSPENDED, True),
    ],
)
def test_a_master_without_semi_sync_counts_as_unprotected_only_if_that_is_known(
    is_seen, protection, is_refused
):
    failed = replace(
        master() if is_seen else Instance(key=key("m")), durability=DurabilityRecord(protection=protection)
    )
    cause = refusals.check_acknowledged_writes(*situation(failed, acknowledging("a")))
    assert (cause is not None and "was unprotected" in cause.text) is is_refused


def test_only_a_standby_may_be_replaced_while_it_is_unprotected():
    failed = master(durability=DurabilityRecord(protection=Protection.SUSPENDED))
    assert failed.cluster_record.writes is WriteState.NEVER
    assert refusals.check_acknowledged_writes(*situation(failed, acknowledging("a"))) is not None


@pytest.mark.parametrize(
    ("facts", "is_refused"),
    [
        ({}, True),
        ({"semi_sync_master_status": False}, False),
        ({"semi_sync_master_enabled": False}, False),
        (LOSSLESS, False),  # another check covers it
        ({"departures": (left("b", "m:1-5", is_released=True),)}, False),
        ({"departures": (left("b", "m:1-6", is_released=True),)}, True),
        ({"departures": (left("b", "m:1-5"),)}, True),
    ],
)
def test_under_a_timeout_an_absent_replica_counts_until_it_is_released(facts, is_refused):
    failed = master(**LOSSLESS | {"semi_sync_master_timeout_ms": 10_000} | facts)
    frozen, _, option = situation(failed, acknowledging("a"), gone=(acknowledging("b", **DOWN),))
    assert bool(refusals.check_unreachable_acknowledgers(frozen, option)) is is_refused


def test_a_stored_poll_does_not_prove_that_semi_sync_is_still_disabled():
    stored = LOSSLESS | {"semi_sync_master_enabled": False, "semi_sync_master_wait_no_replica": False}
    gone = (acknowledging("b", **DOWN),)
    assert refusals.check_acknowledged_writes(
        *situation(master(**stored, seen_at=0.0), replica("a"), gone=gone)
    )
    assert not refusals.check_acknowledged_writes(*situation(master(**stored), replica("a"), gone=gone))


PROMOTED = left("m", "m:1-5", cause=DepartureCause.PROMOTED, since=100.0)


@pytest.mark.parametrize(
    ("facts", "stray", "is_refused"),
    [
        ({}, {}, True),
        ({"departures": (replace(PROMOTED, since=1.0),)}, {}, False),
        ({"departures": (replace(PROMOTED, cause=DepartureCause.UNREACHABLE),)}, {}, False),
        ({"cluster_record": record()}, {}, False),
        ({}, {"semi_sync_replica_enabled": False}, False),
        ({}, {"is_last_check_valid": True}, False),
        ({"departures": (), "durability": DurabilityRecord(replicas=(key("b"),))}, {}, True),
    ],
)
def test_a_lost_member_that_a_promotion_may_have_repointed_counts_as_a_replica(facts, stray, is_refused):
    usual = {"departures": (PROMOTED,), "cluster_record": record(Member(key=key("b")))}
    lost = acknowledging("b", master_key=key("x"), **DOWN | stray)
    found = situation(master(**LOSSLESS | usual | facts), acknowledging("a"), strays=(lost,))
    assert bool(refusals.check_acknowledged_writes(*found)) is is_refused


@pytest.mark.parametrize(
    ("holder", "departures", "advice"),
    [
        ({}, (), "start b:3306 or the master m:3306"),
        ({"relay_log_recovery": True}, (), "because a restart discards the relay log; start the master"),
        ({"sync_relay_log": 10_000}, (), "because sync_relay_log is not 1; start the master"),
        ({"relay_log_recovery": True}, (left("b", "m:1-6"),), "start b:3306 or the master m:3306"),
        (None, (left("b", cause=DepartureCause.RELAY_LOG_LOST),), "start the master m:3306, or"),
        (None, (left("b"),), "remove the cause"),
    ],
)
def test_the_advice_names_a_replica_only_if_its_start_can_help(holder, departures, advice):
    gone = (acknowledging("b", **DOWN | (holder or {})), acknowledging("c", **DOWN))
    frozen, *_ = situation(master(**LOSSLESS, departures=departures), acknowledging("a"), gone=gone)
    risk = Cause(MAY_LOSE, "a risk", () if holder is None else (key("b"),))
    assert advice in refusals.refused_loss_advice(frozen, risk)
    for other in (None, replace(risk, code=RefusalCode.ACKNOWLEDGED_WRITES_MISSING)):
        assert refusals.refused_loss_advice(frozen, other).startswith("remove the cause")


@pytest.mark.parametrize(
    ("facts", "is_advised"),
    [({}, True), ({"last_sql_errno": 1594}, False), ({"gtid_io_pos": "0-1-5"}, False)],
)
def test_a_stopped_mariadb_replica_is_to_be_started_first_if_it_can_apply_more(facts, is_advised):
    flavour = {"version": "10.11.8-MariaDB", "flavor": "MariaDB", "gtid_binlog_state": "0-1-5"}
    stopped = {"applier_state": ThreadState.STOPPED, "receiver_state": ThreadState.RUNNING}
    position = {
        "using_oracle_gtid": False,
        "using_mariadb_gtid": True,
        "gtid_slave_pos": "0-1-5",
        "gtid_io_pos": "0-1-7",
    }
    own = replica("a", "", **flavour | stopped | position | facts)
    _, candidates, _ = situation(master("", server_id=1, **flavour), own)
    assert ("start-replica" in refusals.with_relay_log_advice("force it", candidates)) is is_advised


def advice_for(*replicas, forced=False):
    frozen = FrozenCluster(cluster_id="c", failed=master(), reachable=replicas, unreachable=())
    return refusals.no_candidate_advice(frozen, replace(DEFAULT_POLICY, forced=forced))


def test_a_replica_that_lacks_data_is_promoted_only_by_name_and_an_allowed_one_first():
    filtered = {"has_replication_filters": True, "replication_filters": "Replicate_Do_DB=x"}
    banned, allowed = replica("a", promotion_rule="must_not", **filtered), replica("b", **filtered)
    assert advice_for(banned, allowed).startswith("promote it even if") and "-d b:3306" in advice_for(
        banned, allowed
    )
    assert "register-candidate" in advice_for(banned) and "force-master-takeover" in advice_for(banned)


def test_without_any_replica_the_advice_repeats_the_kind_of_attempt():
    assert "-c recover" in advice_for() and "force-master-failover" in advice_for(forced=True)
