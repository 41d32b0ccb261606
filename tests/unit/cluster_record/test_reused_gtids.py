"""Transactions whose GTIDs a restored server reuses stay known to the delete gate."""

from dataclasses import replace

import pytest

from services.cluster_record.reused_gtids import update_orphaned_gtids
from services.cluster_record.stored_format import decode_record, encode_record
from services.model.downtime_kinds import DowntimeKind
from services.model.gtid import GtidSet
from services.model.identity import identity_of
from services.model.instance import CheckOutcome, ThreadState
from services.model.rejoin_state import rejoin_advice
from services.planning.frozen_cluster import FrozenCluster
from services.planning.rejoin.delete_evidence import (
    gtids_reused_since_restore,
    why_commits_not_blocked,
    with_reused_gtids,
)
from services.planning.rejoin.delete_gate import Condition, DeleteFacts, delete_gate
from services.planning.rejoin.rejoin import extra_transactions
from tests.unit.planning import builders
from tests.unit.planning.builders import UUIDS, key, shorten_gtids, transactions
from tests.unit.planning.recorded_site import BOOTED, DETACHED, Site

REFUSED = {"receiver_state": ThreadState.STOPPED, "last_io_errno": 13114}


def delete_facts(site, name, master="m", frozen=None):
    server, top = site[name], site[master]
    facts = DeleteFacts(
        is_automatic=True,
        server=identity_of(server),
        master_executed=identity_of(top).executed,
        extra=extra_transactions(server, top),
    )
    return with_reused_gtids(facts, server, top, frozen)


def reused(site, name, master="m"):
    return shorten_gtids(str(delete_facts(site, name, master).reused))


def site_with_restored_master(executed="m:1-2", **facts):
    site = Site()
    site.kill("m")
    for name in "ab":
        site.set(name, **REFUSED)
    site.set("m", executed, **BOOTED | facts)
    return site


def promote(site, name):
    site.set(name, read_only=False, last_io_errno=0, **DETACHED)
    site.identify(name, "m")
    site.poll()


def test_reused_gtids_stay_known_after_the_restored_master_has_passed_them():
    site = site_with_restored_master()
    site.set("m", "m:1-9", read_only=False)
    assert reused(site, "a") == "m:3-5"
    assert {Condition.SAVED, Condition.UNACKNOWLEDGED} <= delete_gate(delete_facts(site, "a")).refused.keys()
    assert "-c rebuild" in rejoin_advice(site["a"], site["m"]) and extra_transactions(site["a"], site["m"])
    assert decode_record(encode_record(site["m"].cluster_record)) == site["m"].cluster_record


@pytest.mark.parametrize(
    ("changes", "left"),
    [
        ({"started_at": 6000, "receiver_state": ThreadState.RUNNING}, "m:3-5"),
        ({"executed": "m:1-2"}, ""),
        (
            {
                "executed": "m:1-9",
                "gtid_purged": transactions("m:1-9"),
                "receiver_state": ThreadState.RUNNING,
            },
            "",
        ),
    ],
    ids=["restarted", "restored too", "copied by hand"],
)
def test_reused_gtids_are_remembered_until_the_replicas_data_is_replaced(changes, left):
    site = site_with_restored_master()
    site.set("m", "m:1-9", read_only=False)
    site.set("a", **changes)
    assert reused(site, "a") == left


def test_empty_transactions_are_not_advised_for_gtids_that_the_master_has_reused():
    site = site_with_restored_master()
    site.set("m", "m:1-9", read_only=False)
    advice = rejoin_advice(replace(site["a"], **DETACHED), site["m"])
    assert "-c rebuild" in advice and "gtid-errant" not in advice


def test_a_rebuild_clears_the_record_of_reused_gtids():
    site = site_with_restored_master()
    site.set("m", "m:1-9", read_only=False)
    member = site["m"].cluster_record.member(key("a"))
    server = replace(site["a"], downtime_kind=DowntimeKind.REBUILD)
    assert not update_orphaned_gtids(member, server, site["m"], (), has_lost=False).orphaned_gtids


def test_promoting_a_replica_with_the_original_transactions_clears_reused_gtids():
    site = site_with_restored_master()
    promote(site, "a")
    assert reused(site, "b", "a") == ""


def test_after_promoting_the_original_history_the_restored_master_has_reused_gtids():
    site = site_with_restored_master()
    site.set("m", "m:1-9", read_only=False)
    site.set("m", read_only=True)
    promote(site, "a")
    assert (reused(site, "m", "a"), reused(site, "b", "a")) == ("m:3-5", "")


def test_a_restored_replica_that_is_promoted_later_reuses_gtids_too():
    site = Site()
    site.set("b", "m:1-5 a:1-2", gtid_errant=transactions("a:1-2"))
    site.kill("m")
    site.set("a", "m:1-5 a:1-7", read_only=False, **DETACHED)
    site.identify("a", "m")
    site.poll()
    assert reused(site, "b", "a") == "a:1-2"


def test_a_replica_that_was_polled_after_its_master_has_no_reused_gtids():
    site = Site()
    site.set("a", "m:1-7", **REFUSED)
    site.set("m", "m:1-9")
    assert reused(site, "a") == ""


def test_a_failed_mysql_master_that_is_promoted_again_hides_what_the_failover_lost():
    site = Site()
    frozen = FrozenCluster(
        cluster_id="c",
        failed=builders.master("m:1-3"),
        reachable=(builders.replica("b", "m:1-3"),),
        unreachable=(),
    )
    assert str(delete_facts(site, "a", frozen=frozen).reused) == f"{UUIDS['m']}:4-5"


@pytest.mark.parametrize(
    ("starts", "found"), [(["", "m:1-2", "m:1-8"], "m:3-5"), (["m:1-8"], "None")], ids=["found", "purged"]
)
def test_the_binary_logs_show_gtids_reused_before_the_first_poll(starts, found):
    site = site_with_restored_master("m:1-4", read_only=False)
    site.set("m", "m:1-9")
    assert reused(site, "a") == "m:5" and delete_facts(site, "a").may_hide_extra
    parsed = [GtidSet.parse(transactions(start)) for start in starts]
    assert shorten_gtids(str(gtids_reused_since_restore(site["a"], site["m"], parsed))) == found


@pytest.mark.parametrize("seen_at", [0.0, 99.0])
def test_a_master_that_failed_unobserved_may_have_confirmed_its_commits(seen_at):
    failed = builders.master(
        started_at=1000, seen_at=seen_at, last_check_outcome=CheckOutcome.REFUSED, **builders.LOSSLESS
    )
    frozen = FrozenCluster(cluster_id="c", failed=failed, reachable=(), unreachable=())
    assert bool(why_commits_not_blocked(frozen, replace(failed, **BOOTED))) is not bool(seen_at)
