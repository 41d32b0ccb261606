"""Which of a DBA's manual promotions the cluster record follows."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.analysis.lone_dead_masters import continuation_advice
from services.cluster_record.outside_promotions import why_cannot_follow_promotion
from services.cluster_record.updates import stray_members
from services.model.advice_kinds import AdviceKind
from services.model.instance import CheckOutcome, Observation, ThreadState
from services.model.records.cluster_record import MemberState
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.rehearsal import rehearse
from services.planning.failover.succession import SuccessionCheck
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import RefusalCode
from tests.support.messages import mentions
from tests.unit.planning import builders
from tests.unit.planning.builders import UUIDS, key
from tests.unit.planning.recorded_site import BOOTED, DETACHED, Site


def test_a_detached_read_only_member_does_not_prevent_following_a_promotion():
    site = Site()
    site.set("b", **DETACHED)
    site.kill("m")
    site.set("a", **DETACHED, read_only=False)
    assert site.successor() == key("a")


def test_a_master_repointed_to_a_writable_member_is_replaced_even_if_not_replicating():
    site = Site("a")
    site.set("a", **DETACHED, read_only=False)
    site.set("m", read_only=True, master_key=key("a"), receiver_state=ThreadState.STOPPED)
    assert site.successor() == key("a")


@pytest.mark.parametrize("is_master_below", [True, False])
@pytest.mark.parametrize(("executed", "successor"), [("m:1-5 c:1", key("a")), ("c:1-9", None)])
def test_an_unrelated_server_at_a_members_address_does_not_succeed_the_master(
    executed, successor, is_master_below
):
    site = Site()
    site.set("m", **BOOTED)
    site.set("a", executed, **DETACHED, read_only=False, server_uuid=UUIDS["c"], started_at=5000)
    site.set("b", master_key=key("a"))
    if is_master_below:
        site.set("m", master_key=key("a"), receiver_state=ThreadState.STOPPED)
    else:
        site.kill("m")
    assert site.successor() == successor


@pytest.mark.parametrize(("delayed", "named"), [("a", "b"), ("b", "a")])
def test_the_advice_for_a_lone_dead_master_prefers_an_undelayed_member(delayed, named):
    site = Site()
    site.set(delayed, sql_delay_seconds=3600)
    site.kill("m")
    for name in "ab":
        site.set(name, master_key=replace(key("m"), hostname="//m"), receiver_state=ThreadState.STOPPED)
    assert f"reset-replica -i {key(named)}" in continuation_advice(site["m"], site.topology)


def test_the_master_that_takes_back_a_replica_does_not_succeed_a_split_off_server():
    site = Site()
    site.set("b", master_key=key("a"))
    site.set("a", **DETACHED)
    site.identify("a")
    site.poll()
    site.set("b", master_key=key("m"))
    assert site.successor("a") is None


@pytest.mark.parametrize(("executed", "successor"), [("m:1-5 c:1", key("c")), ("c:1-9", None)])
def test_a_server_outside_the_record_succeeds_the_master_only_with_its_data(executed, successor):
    site = Site("a")
    site.servers["c"] = replace(site.servers["m"], key=key("c"), server_uuid=UUIDS["c"], server_id=99)
    site.inventory.add(key("c"), site.now)
    site.set("c", executed)
    site.kill("m")
    site.set("a", master_key=key("c"))
    assert site.successor() == successor


def test_an_operator_can_declare_a_promotion_once_the_old_master_takes_no_writes():
    site = Site()

    def why_not(old="m", new="a"):
        return why_cannot_follow_promotion(site[old], site[new], site.topology)

    assert "set-read-only" in why_not()
    site.set("m", **BOOTED)
    assert "is a replica" in why_not()
    site.set("a", **DETACHED, read_only=False)
    assert site.successor() is None  # b still follows m
    assert f"follow-promotion -i {key('m')} -d {key('a')}" in " ".join(site.finding().reasons)
    assert why_not() == ""
    assert mentions(why_not(old="b"), "b:3306", "not the recorded")
    assert "already" in why_not(new="m")
    site.kill("a")
    assert "unreachable" in why_not()


def test_the_finding_for_a_read_only_ring_advises_reset_replica():
    site = Site()
    site.set("b", master_key=key("a"))
    site.set("m", read_only=True, master_key=key("b"), receiver_state=ThreadState.RUNNING)
    assert f"reset-replica -i {key('m')}" in " ".join(site.finding().reasons)


def test_a_master_that_a_restore_has_made_a_replica_again_is_not_promoted():
    site = Site("a")
    site.set("a", "m:1-5 a:1-9", **DETACHED, read_only=False)
    site.identify("a")
    site.poll()
    site.kill("m")
    connecting = {"master_key": key("m"), "using_oracle_gtid": True, "applier_state": ThreadState.RUNNING}
    site.set("a", "m:1-5", **BOOTED, **connecting, master_server_id=0)
    frozen = FrozenCluster(cluster_id="m", failed=site["m"], reachable=(site["a"],), unreachable=())
    assert key("a") in SuccessionCheck(frozen, PromotionPolicy()).policy.unfit


def test_a_replica_that_a_promotion_may_have_repointed_counts_in_the_next_failover():
    site = Site("abc", **builders.LOSSLESS)
    for name in "abc":
        site.set(name, semi_sync_replica_enabled=True, master_key=key("a" if name == "c" else "m"))
    site.down |= {"m", "a", "b"}
    site.inventory.promoted(key("a"), key("m"))
    site.identify("a", "m")
    site.poll()
    cluster, replicas = site.topology.cluster_of(key("a")), site.topology.replicas_of(key("a"))
    strays = stray_members(cluster, site.topology)
    refusal = rehearse("m", site["a"], replicas, PromotionPolicy(), replicas, strays=strays).decided
    assert refusal.cause.code is RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES and str(key("b")) in refusal.reason


@pytest.mark.parametrize("replicas", ["a", "ab"])
def test_trial_writes_on_a_detached_replica_of_a_standby_are_not_a_promotion(replicas):
    site = Site(replicas, read_only=True)
    site.set("a", "m:1-5 a:1", **DETACHED, read_only=False)
    site.kill("b")
    assert site.successor() is None


def test_the_replica_of_a_restored_member_reveals_its_promotion():
    site = Site()
    site.kill("m")
    site.set("b", "m:1-5 a:1-2", master_key=key("a"))
    site.set("m", **BOOTED)
    assert site.failed_conditions() == {AdviceKind.EXCLUSIVITY}


def test_a_poll_from_before_a_takeover_does_not_mark_the_old_master_as_promoted():
    site = Site()
    site.set("m", "m:1-9")
    site.inventory.promoted(key("a"), key("m"))
    site.identify("a", "m")
    site.inventory.findings(site.now)
    site.now += 1
    refused = Observation(key=key("a"), outcome=CheckOutcome.REFUSED)
    site.inventory.observe([refused], now=site.now, utc="2026-11-23T08:00:00Z")
    site.inventory.findings(site.now)
    assert site["a"].cluster_record.member(key("m")).state is MemberState.FOLLOWING


def test_a_master_with_a_detached_channel_is_told_to_remove_it_and_not_to_stop_writes():
    site = Site()
    policy = site.inventory.policy
    site.inventory.policy = replace(
        policy, analysis=replace(policy.analysis, recovers_master=lambda *_: True)
    )
    site.set("m", master_key=key("//gone"), receiver_state=ThreadState.OTHER, using_oracle_gtid=True)
    assert "reset-replica" in str(site.finding()) and "set-read-only" not in str(site.finding())
