"""Servers left behind by a failover or a failed rebuild get working advice on how to rejoin the cluster."""

from dataclasses import replace

import pytest

from services.analysis.stranded_servers import lost_replica_warning
from services.model.downtime_kinds import DowntimeKind
from services.model.instance import ThreadState
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.rejoin_state import rejoin_advice, why_gtid_state_incomplete
from services.planning.rejoin.rebuild import is_master_again
from services.planning.step_options import RepointOptions
from tests.unit.planning import builders
from tests.unit.planning.builders import LOSSLESS, key, transactions
from tests.unit.planning.recorded_site import BOOTED, Site

UNFINISHED = {"is_downtimed": True, "downtime_kind": DowntimeKind.REBUILD}


@pytest.mark.parametrize(
    ("master", "replica", "is_master"),
    [
        ({}, {}, True),
        ({"downtime_kind": DowntimeKind.OPERATOR}, {}, False),
        ({"read_only": True}, {}, False),
        ({}, {"receiver_state": ThreadState.STOPPED}, False),
        ({}, {"executed_gtid_set": transactions("m:1-5 b:1")}, False),
    ],
)
def test_a_failed_rebuild_is_cleared_only_for_a_server_that_is_a_working_master(master, replica, is_master):
    site = Site("a")
    servers = replace(site["m"], **UNFINISHED | master), replace(site["a"], **replica)
    assert is_master_again(servers[0], servers) is is_master


def test_a_master_is_not_told_to_rebuild_itself():
    site = Site()
    of_master, of_replica = (
        lost_replica_warning(replace(site[name], **UNFINISHED), site.topology) for name in "ma"
    )
    assert "-c end-downtime -i m:3306" in of_master and "-c rebuild" not in of_master
    assert "-c rebuild -i a:3306 --confirm`" in of_replica


def test_a_replica_with_an_incomplete_copy_is_reported_although_it_replicates():
    site = Site()
    finding = lost_replica_warning(replace(site["a"], has_incomplete_copy=True), site.topology)
    assert "-c rebuild -i a:3306" in finding and "-c untag -i a:3306 --tag incomplete-copy" in finding


def test_a_master_with_an_incomplete_copy_is_reported_after_its_downtime_has_ended():
    site = Site()
    finding = lost_replica_warning(replace(site["m"], has_incomplete_copy=True), site.topology)
    assert finding.endswith("`orchestray -c untag -i m:3306 --tag incomplete-copy`")


@pytest.mark.parametrize(
    ("had", "theirs", "is_refused"), [("", "", False), ("0-1-5", "", True), ("", "0-1-5", True)]
)
def test_an_empty_server_may_follow_an_empty_master(had, theirs, is_refused):
    assert bool(why_gtid_state_incomplete(*map(MariadbGtidSet.parse, (had, "", theirs)))) is is_refused


@pytest.mark.parametrize("is_needed", [False, True])
def test_the_advice_has_accept_loss_if_the_gate_needs_it(is_needed):
    advice = rejoin_advice(builders.replica("a", "m:1-6", needs_accept_loss=is_needed), builders.master())
    assert ("-c rebuild -i a:3306 --confirm --accept-loss`" in advice) is is_needed


@pytest.mark.parametrize("has_lost_data", [False, True])
def test_a_replicas_extra_transactions_are_kept_if_the_master_has_lost_its_copy(has_lost_data):
    site = Site(**LOSSLESS, semi_sync_master_clients=1)
    site.set("a", semi_sync_replica_enabled=True, semi_sync_replica_status=True)
    site.wait(2)
    site.kill("m")
    site.set("b", sql_delay_seconds=3600, retrieved_gtid_set=transactions("m:1-6"))
    if has_lost_data:
        site.set("m", "m:1-2", **BOOTED)
    plan = builders.plan_of(
        site["m"], *(replace(site[name], receiver_state=ThreadState.STOPPED) for name in "ab")
    )
    assert (
        any(step.options == RepointOptions(discards_surplus=True) for step in plan.steps) is not has_lost_data
    )
    assert (key("b") in plan.left_out) is has_lost_data
