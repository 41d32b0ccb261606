"""What a durability policy does while only some replicas reach the master."""

from dataclasses import replace

import pytest

from services.analysis import AnalysisPolicy
from services.analysis.facts import collect_facts
from services.analysis.semi_sync import blocked_commits_warning
from services.model.coordinates import BinlogCoordinates
from services.model.durability_policy import DurabilityPolicy
from services.model.instance import CheckOutcome
from services.model.records.durability_record import DurabilityRecord, Protection
from services.planning.semi_sync.policy_changes import due_plans
from services.planning.step_kinds import StepKind
from tests.unit.planning.builders import LOSSLESS, key
from tests.unit.planning.recorded_site import DETACHED, Site

CONTINUE = DurabilityPolicy(name="cross-zone", may_continue=True)


def at(position):
    return BinlogCoordinates.parse(f"binlog.000001:{position}")


@pytest.fixture
def site():
    """Build a cluster whose remote semi-sync replica b lacks the last commit, which local replica a has."""
    site = Site("abc", **LOSSLESS, semi_sync_master_clients=1, data_center="east", semi_sync_available=True)
    record = DurabilityRecord(
        protection=Protection.PROTECTED, replicas=(key("b"),), started_at=1000, is_cross_zone=True
    )
    site.inventory.set_registered(key("m"), durability=record)
    site.set("a", data_center="east", read_coordinates=at(200), semi_sync_available=True)
    acknowledging = {"semi_sync_replica_enabled": True, "semi_sync_replica_status": True}
    site.set("b", data_center="west", read_coordinates=at(100), semi_sync_available=True, **acknowledging)
    site.set("c", read_coordinates=at(100), semi_sync_available=False)
    site.wait(5)
    return site


def cut_off(site, silent_seconds, unreachable):
    silent = {"is_last_check_valid": False, "last_check_outcome": CheckOutcome.UNREACHABLE}
    master = replace(site["m"], **silent, seen_at=site.now - silent_seconds)
    cluster = [
        replace(server, **silent) if server.key == key(unreachable) else server for server in site.cluster[0]
    ]
    return master, cluster


def plans(site, policy=CONTINUE, silent_seconds=10, unreachable="m"):
    return list(due_plans(*cut_off(site, silent_seconds, unreachable), policy))


def enable_semi_sync_on_a(site):
    record = replace(site["m"].durability, replicas=(key("a"), key("b")), releasing=(key("a"),))
    site.inventory.set_registered(key("m"), durability=record)
    site.set("a", semi_sync_replica_enabled=True, semi_sync_replica_status=True)


def test_a_connected_replica_is_recorded_before_its_semi_sync_is_enabled(site):
    (plan,) = plans(site)

    record, *others = plan.steps
    assert record.options.record.replicas == (key("a"), key("b"))
    assert {step.instance for step in others} == {key("a")}
    assert record.options.record.releasing == (key("a"),)


def test_the_release_of_commits_is_recorded_last_and_waits_for_the_sql_thread(site):
    enable_semi_sync_on_a(site)
    (plan,) = plans(site)
    release, record = plan.steps
    assert (release.kind, release.instance) == (StepKind.ACKNOWLEDGE_RECEIVED, key("a"))
    assert record.options.record.releasing == ()

    site.set("a", seconds_behind_master=5)
    assert plans(site) == []


@pytest.mark.parametrize("by_gtid", [True, False])
def test_once_the_master_is_reachable_only_a_replica_without_gtid_is_reconnected(site, by_gtid):
    enable_semi_sync_on_a(site)
    site.set("a", using_oracle_gtid=by_gtid)

    steps = [step for plan in due_plans(site["m"], site.cluster[0], CONTINUE) for step in plan.steps]

    assert any(step.kind is StepKind.ACKNOWLEDGE_RECEIVED for step in steps) != by_gtid


@pytest.mark.parametrize(("unreachable", "is_reported"), [("m", True), ("b", False)])
def test_blocked_commits_are_reported_only_if_the_semi_sync_replica_is_seen_to_be_cut_off(
    site, unreachable, is_reported
):
    master, cluster = cut_off(site, 10, unreachable)
    replicas = tuple(server for server in cluster if server.is_replica)

    warning = blocked_commits_warning(collect_facts(master, replicas, AnalysisPolicy()), CONTINUE)

    assert ("probably blocked" in warning) is is_reported


def test_the_record_stores_a_pending_release(site):
    enable_semi_sync_on_a(site)
    assert DurabilityRecord.from_json(site["m"].durability.to_json()) == site["m"].durability


@pytest.mark.parametrize(
    "policy", [replace(CONTINUE, may_continue=False), replace(CONTINUE, is_paused=True), DurabilityPolicy()]
)
def test_nothing_is_changed_unless_the_policy_allows_it(site, policy):
    assert plans(site, policy) == []


def test_nothing_is_changed_while_a_failover_may_be_due(site):
    assert plans(site, silent_seconds=9) == []
    assert plans(site, replace(CONTINUE, unresponsive_seconds=30), silent_seconds=36) == []


def test_a_node_that_has_never_reached_the_master_only_completes_a_release(site):
    assert plans(site, silent_seconds=site.now) == []
    enable_semi_sync_on_a(site)
    assert [plan.name for plan in plans(site, silent_seconds=site.now)] == ["release-commits"]


def test_a_replica_that_is_behind_but_receiving_is_not_replaced(site):
    site.set("b", read_coordinates=at(150))
    assert plans(site) == []


def test_nothing_is_changed_while_the_master_is_idle(site):
    site.set("b", read_coordinates=at(200))
    site.wait(60)
    assert plans(site) == plans(site, unreachable="b") == []


@pytest.mark.parametrize(("position", "count"), [(200, 1), (300, 0)])
def test_an_unreachable_replica_counts_only_while_its_sibling_receives_events(site, position, count):
    site.set("a", read_coordinates=at(position))
    assert len(plans(site, unreachable="b")) == count


def test_commits_are_not_released_while_another_server_is_writable(site):
    site.set("c", read_only=False, receiver_state=DETACHED["receiver_state"])
    assert plans(site) == []
