"""The outcome of losing each server and each data center, and the fix that is offered."""

from __future__ import annotations

import pytest

from services.model.durability_policy import DurabilityPolicy
from services.model.instance import ThreadState
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.rehearsal import rehearse
from services.planning.failover.survival import predict_outages
from tests.support.messages import mentions
from tests.unit.planning.builders import LOSSLESS, master, replica


def outcomes(zones, acknowledging, **durability):
    """Predict the outcome of each outage. ``zones`` has one letter per server, in the order m, a, b, c."""
    old = master(data_center=zones[0], semi_sync_master_clients=len(acknowledging), **LOSSLESS)
    replicas = [
        replica(
            name,
            data_center=zone,
            receiver_state=ThreadState.RUNNING,
            semi_sync_replica_enabled=name in acknowledging,
            semi_sync_replica_status=name in acknowledging,
        )
        for name, zone in zip("abc", zones[1:], strict=False)
    ]
    policy = PromotionPolicy(durability=DurabilityPolicy(**durability))
    failover = rehearse("c", old, replicas, policy).decided
    found = predict_outages(old, [old, *replicas], policy, failover)
    return {outage.lost.removesuffix(":3306"): (outage.outcome.value, outage.fix) for outage in found}


def test_three_zones_survive_any_single_loss():
    found = outcomes("XYZ", "ab")
    assert {lost: outcome for lost, (outcome, _) in found.items()} == {
        **dict.fromkeys("mX", "automatic-failover"),
        **dict.fromkeys("abYZ", "writes-continue"),
    }
    assert not any(fix for _, fix in found.values())


def test_a_local_semi_sync_replica_makes_the_loss_of_the_masters_zone_need_a_human():
    outcome, fix = outcomes("XXYZ", "abc")["X"]
    assert outcome == "needs-human"
    assert mentions(fix, "DurabilityPolicy", "cross-zone") and "OnLastReplicaLost" not in fix
    assert outcomes("XXYZ", "bc", name="cross-zone")["X"] == ("automatic-failover", "")


def test_a_single_zone_cluster_is_advised_to_add_a_data_center():
    outcome, fix = outcomes("XXX", "ab")["X"]
    assert outcome == "needs-human"
    assert "another data center" in fix


@pytest.mark.parametrize("lost", ["m", "a"])
def test_the_advised_policy_lets_a_pair_survive_the_loss_of_either_server(lost):
    outcome, fix = outcomes("XY", "a")[lost]
    assert outcome == "needs-human"
    assert mentions(fix, "DurabilityPolicy", "lossless", "OnLastReplicaLost", "continue")
    assert outcomes("XY", "a", name="lossless", may_continue=True)[lost][0] != "needs-human"


def test_only_a_policy_replaces_the_last_semi_sync_replica():
    outcome, fix = outcomes("XYZ", "a")["a"]
    assert outcome == "needs-human"
    assert mentions(fix, "DurabilityPolicy", "lossless") and "OnLastReplicaLost" not in fix
    assert outcomes("XYZ", "a", name="lossless")["a"] == ("writes-continue", "")
