"""Replicas are reconnected early when the master would otherwise wait a minute for their next retry."""

import pytest

from services.model.durability_policy import UNMANAGED, DurabilityPolicy
from services.model.instance import ThreadState
from services.model.records.durability_record import DurabilityRecord, Protection
from services.planning.semi_sync.policy_changes import due_plans
from tests.unit.planning.builders import LOSSLESS, key
from tests.unit.planning.recorded_site import BOOTED, Site

RETRYING = {"receiver_state": ThreadState.OTHER, "last_io_errno": 2003}


def reconnected_replicas(site, policy=UNMANAGED, *, repairs=True):
    plans = due_plans(site["m"], site.cluster[0], policy, repairs_read_only=repairs)
    return [
        [step.instance.hostname for step in plan.steps] for plan in plans if plan.name == "reconnect-replica"
    ]


def site_with_restarted_master(**facts):
    site = Site("abc")
    site.kill("m")
    site.set("a", **RETRYING)
    site.set("b", **RETRYING)
    site.set("c", receiver_state=ThreadState.STOPPED)
    site.set("m", **BOOTED | facts)
    return site


def test_a_mariadb_replica_that_was_stopped_during_the_outage_stays_stopped():
    site, stopped = site_with_restarted_master(), ThreadState.STOPPED
    site.set("b", using_mariadb_gtid=True, receiver_state=stopped, applier_state=stopped)
    assert reconnected_replicas(site) == [["a"]]


def test_the_waiting_replicas_of_a_restarted_master_reconnect_together():
    assert reconnected_replicas(site_with_restarted_master()) == [["a", "b"]]


@pytest.mark.parametrize(
    "facts", [{"read_only": False}, {"executed": "m:1-2"}], ids=["writable", "lost data"]
)
def test_no_replica_is_changed_for_a_master_that_will_not_be_repaired(facts):
    assert not reconnected_replicas(site_with_restarted_master(**facts))


def test_no_replica_is_changed_without_the_setting_or_during_a_pause():
    assert not reconnected_replicas(site_with_restarted_master(), repairs=False)
    assert not reconnected_replicas(site_with_restarted_master(), DurabilityPolicy(is_paused=True))


def test_a_policy_reconnects_the_replicas_once_the_master_has_left_offline_mode():
    site, policy = Site("a", **LOSSLESS), DurabilityPolicy(name="lossless")
    site.inventory.set_registered(
        key("m"), durability=DurabilityRecord(protection=Protection.PROTECTED, started_at=1000)
    )
    site.set("a", receiver_state=ThreadState.OTHER, last_io_errno=3032)
    site.set("m", master_settings=(("offline_mode", "ON"),))
    assert not reconnected_replicas(site, policy)
    site.set("m", master_settings=())
    assert reconnected_replicas(site, policy) == [["a"]]
