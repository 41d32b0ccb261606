"""Which actions continue while recoveries are paused."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.model.durability_policy import DurabilityPolicy
from services.model.records.cluster_record import (
    NO_CLUSTER_RECORD,
)
from services.model.records.durability_record import DurabilityRecord, Protection
from services.planning.semi_sync.policy_changes import due_plans
from services.planning.semi_sync.transitions import Transition
from services.planning.step_kinds import StepKind
from tests.unit.planning import builders
from tests.unit.planning.builders import key
from tests.unit.planning.recorded_site import BOOTED, Site, makes_writable


@pytest.mark.parametrize("pause", ["switch", "master", "replica"])
def test_while_paused_semi_sync_is_restored_after_a_restart_but_not_if_a_dba_disabled_it(pause):
    site = Site(**builders.LOSSLESS, semi_sync_master_clients=1)
    record = DurabilityRecord(protection=Protection.PROTECTED, replicas=(key("a"), key("b")), started_at=1000)
    site.inventory.set_registered(key("m"), durability=record, is_downtimed=pause == "master")
    site.inventory.set_registered(key("a"), is_downtimed=pause == "replica")
    on, off = (
        {"semi_sync_replica_enabled": enabled, "semi_sync_replica_status": enabled}
        for enabled in (True, False)
    )

    def joins():
        policy = DurabilityPolicy(name="lossless", is_paused=pause == "switch")
        return any(plan.name == Transition.JOIN for plan in due_plans(site["m"], site.cluster[0], policy))

    site.set("b", **on)
    site.set("a", **on)
    site.set("a", **off, started_at=5000)
    assert joins()
    site.inventory.set_registered(key("a"), maintenance="dba: upgrade")
    assert not joins()
    site.inventory.set_registered(key("a"), maintenance="")
    site.set("a", **on)
    site.set("a", **off)
    assert not joins()


def test_a_pause_protects_a_restarted_master_but_does_not_make_it_writable():
    site = Site(**builders.LOSSLESS)
    record = DurabilityRecord(protection=Protection.PROTECTED, replicas=(key("a"),), started_at=1000)
    site.inventory.set_registered(key("m"), durability=record)
    site.set("a", semi_sync_replica_enabled=True, semi_sync_replica_status=True)
    site.set("m", **BOOTED, semi_sync_master_enabled=False)
    (plan,) = due_plans(site["m"], site.cluster[0], DurabilityPolicy(name="lossless", is_paused=True))
    assert plan.steps[-1].kind is StepKind.SEMI_SYNC_SOURCE
    assert makes_writable(next(due_plans(site["m"], site.cluster[0], DurabilityPolicy(name="lossless"))))


def test_the_downtime_of_a_lost_server_does_not_pause_its_protection_once_it_is_the_master():
    site = Site()
    site.inventory.set_registered(key("m"), is_downtimed=True, downtime_reason="lost-in-recovery")
    assert next(due_plans(site["m"], site.cluster[0], DurabilityPolicy(name="lossless")), None)


def test_a_read_only_root_that_is_not_the_recorded_master_is_left_alone():
    site = Site()
    root = replace(site["m"], read_only=True, cluster_record=NO_CLUSTER_RECORD)
    assert not list(due_plans(root, site.cluster[0], DurabilityPolicy(name="lossless")))


@pytest.mark.parametrize("pause", ["switch", "master", "replica"])
def test_while_paused_only_a_restart_that_enabled_the_source_side_of_a_replica_is_undone(pause):
    site = Site(**builders.LOSSLESS, semi_sync_master_clients=1)
    record = DurabilityRecord(protection=Protection.PROTECTED, replicas=(key("a"), key("b")), started_at=1000)
    site.inventory.set_registered(key("m"), durability=record, is_downtimed=pause == "master")
    site.inventory.set_registered(key("a"), is_downtimed=pause == "replica")
    site.set("b", **builders.SEMI_SYNC_REPLICA)

    def unblocks():
        policy = DurabilityPolicy(name="lossless", is_paused=pause == "switch")
        plans = due_plans(site["m"], site.cluster[0], policy)
        return any(plan.name == Transition.UNBLOCK_APPLIER for plan in plans)

    site.set("a", semi_sync_master_enabled=True)
    assert not unblocks()
    site.set("a", started_at=5000)
    assert unblocks()
    site.set("a", read_only=False)
    assert not unblocks()
    site.set("a", read_only=True)
    site.inventory.set_registered(key("a"), maintenance="dba: upgrade")
    assert not unblocks()
    site.inventory.set_registered(key("a"), maintenance="")
    assert unblocks()
    site.set("a", semi_sync_master_enabled=False)
    site.set("a", semi_sync_master_enabled=True)
    assert not unblocks()
