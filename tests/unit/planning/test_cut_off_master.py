"""What a durability policy does while only some replicas reach the master."""

from dataclasses import replace

import pytest

from services.model.coordinates import BinlogCoordinates
from services.model.durability_policy import DurabilityPolicy
from services.model.instance import CheckOutcome
from services.model.records.durability_record import DurabilityRecord, Protection
from services.planning.semi_sync.policy_changes import due_plans
from services.planning.step_kinds import StepKind
from tests.unit.planning.recorded_site import DETACHED, Site
from tests.unit.planning.stories import LOSSLESS, key

CONTINUE = DurabilityPolicy(name="cross-zone", may_continue=True)


def at(position):
    return BinlogCoordinates.parse(f"binlog.000001:{position}")


@pytest.fixture
def site():
    """The remote replica b acknowledges, but has not received the last commit, which the local a has."""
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


def plans(site, policy=CONTINUE, silent_seconds=10):
    master = replace(
        site["m"],
        is_last_check_valid=False,
        last_check_outcome=CheckOutcome.UNREACHABLE,
        seen_at=site.now - silent_seconds,
    )
    return list(due_plans(master, site.cluster[0], policy))


def test_a_connected_replica_is_recorded_and_then_made_to_acknowledge(site):
    (plan,) = plans(site)

    record, *others = plan.steps
    assert record.options.record.replicas == (key("a"), key("b"))
    assert {step.instance for step in others} == {key("a")}
    assert others[-1].kind is StepKind.ACKNOWLEDGE_RECEIVED


@pytest.mark.parametrize(
    "policy", [replace(CONTINUE, may_continue=False), replace(CONTINUE, is_paused=True), DurabilityPolicy()]
)
def test_nothing_is_changed_unless_the_policy_allows_it(site, policy):
    assert plans(site, policy) == []


def test_nothing_is_changed_while_a_failover_may_be_due(site):
    assert plans(site, silent_seconds=9) == []


def test_a_replica_that_is_behind_but_receiving_is_not_replaced(site):
    site.set("b", read_coordinates=at(150))
    assert plans(site) == []


def test_a_replica_of_an_idle_master_is_not_replaced(site):
    site.set("b", read_coordinates=at(200))
    site.wait(60)
    assert plans(site) == []


def test_commits_are_not_released_beside_another_writer(site):
    site.set("c", read_only=False, receiver_state=DETACHED["receiver_state"])
    assert plans(site) == []
