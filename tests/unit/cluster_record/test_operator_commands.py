"""An operator's command decides whether a cluster is writable, whatever the polls suggest."""

import pytest

from services.cluster_record.members import SETTLED_SECONDS
from services.model.advice_kinds import AdviceKind
from services.model.commit_wait import CommitWait, WaitCause
from services.model.external_channel import ExternalChannel
from services.model.instance import CheckOutcome, Observation, ThreadState
from services.model.records.cluster_record import ClusterKind, WriteState
from tests.unit.planning.builders import LOSSLESS, key
from tests.unit.planning.recorded_site import BOOTED, DETACHED, Site, makes_writable


def site_with_dead_read_only_master():
    site = Site()
    site.set("m", read_only=True)
    site.wait(SETTLED_SECONDS + 10)
    site.kill("m")
    return site


@pytest.mark.parametrize("force", [{"reopens": True}, {"forced": True}], ids=["forced", "accepting loss"])
def test_a_forced_failover_makes_the_successor_of_a_read_only_master_writable(force):
    plan = site_with_dead_read_only_master().failover(**force)
    assert makes_writable(plan) and "m:3306 had been set read-only" in plan.consequences[-1]
    assert plan.consequences[-1] in plan.notes


def test_a_forced_failover_says_why_the_configuration_leaves_the_successor_read_only():
    plan = site_with_dead_read_only_master().failover(reopens=True, apply_promotion=False)
    assert not makes_writable(plan) and "ApplyMySQLPromotionAfterMasterFailover" in plan.consequences[-1]


def test_a_forced_failover_leaves_a_cluster_read_only_that_was_never_writable():
    site = Site(read_only=True)
    site.kill("m")
    plan = site.failover(reopens=True, forced=True)
    assert not makes_writable(plan) and "set-writeable -i a:3306" in plan.consequences[-1]


def test_a_forced_failover_leaves_a_standby_with_an_external_source_read_only():
    site = Site()
    site.set("m", read_only=True, external_channels=(ExternalChannel(name="", source=key("x")),))
    site.kill("m")
    plan = site.failover(reopens=True, forced=True)
    assert not makes_writable(plan) and "promote-standby -i a:3306" in plan.consequences[-1]


def test_a_takeover_says_that_the_master_had_been_set_read_only():
    site = Site("a")
    site.set("a", replication_lag_seconds=0, receiver_state=ThreadState.RUNNING)
    site.set("m", read_only=True)
    assert "had been set read-only" in site.request("force-master-failover").warning


def test_the_record_is_writable_even_if_the_successor_dies_before_its_first_poll():
    site = site_with_dead_read_only_master()
    site.set("b", master_key=key("a"))
    site.inventory.promoted(key("a"), key("m"))
    site.identify("a", "m")
    site.inventory.set_write_state(key("a"), site.now, is_writable=True)
    site.kill("a")
    record = site["a"].cluster_record
    assert (record.kind, record.writes) == (ClusterKind.ASYNCHRONOUS, WriteState.WRITABLE)
    assert makes_writable(site.failover("a"))


def test_set_read_only_keeps_a_restarted_master_read_only():
    site = Site()
    site.set("m", **BOOTED)
    assert site.failed_conditions() == set()
    site.inventory.set_write_state(key("m"), site.now, is_writable=False)
    site.wait(5)
    assert site.failed_conditions() == {AdviceKind.ROLE}


@pytest.mark.parametrize(("age", "is_read_only"), [(2.0, True), (0.5, False)])
def test_only_a_sample_after_set_read_only_shows_a_writable_master(age, is_read_only):
    site = Site()
    site.set("m", **LOSSLESS)
    site.inventory.set_write_state(key("m"), site.now, is_writable=False)
    wait = CommitWait(WaitCause.ACKNOWLEDGEMENT, sessions=1, seconds=2)
    seen = Observation(
        key=key("m"), outcome=CheckOutcome.FAILED, commit_wait=wait, is_writable=True, age_seconds=age
    )
    site.inventory.observe([seen], now=site.now + 1, utc="")
    assert site["m"].read_only is is_read_only


def test_a_command_on_a_detached_replica_leaves_the_record_of_its_master_alone():
    site = Site()
    site.set("a", **DETACHED)
    site.inventory.set_write_state(key("a"), site.now, is_writable=False)
    assert site["m"].cluster_record.writes is WriteState.WRITABLE
