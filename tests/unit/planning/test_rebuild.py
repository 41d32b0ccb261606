"""The guards of a rebuild, its donor, and the proof that extra transactions were never acknowledged."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.planning.compatibility import ReplicationPolicy
from services.planning.eligibility import PromotionPolicy
from services.planning.frozen import Frozen
from services.planning.move_checks import Servers
from services.planning.operation import OperationRefusal
from services.planning.plan import StepKind
from services.planning.rebuild import RebuildRequest, plan_rebuild
from services.planning.rejoin import RejoinRules
from services.planning.unacknowledged import why_unproven
from services.topology.instance import CheckOutcome, ThreadState
from tests.unit.planning.stories import LOSSLESS, acknowledging, key, master, replica, transactions


def running(name, **facts):
    return replica(name, **{"receiver_state": ThreadState.RUNNING, **facts})


def planned(*servers, target="a", **request):
    asked = RebuildRequest(target=key(target), master=key("m"), **request)
    return plan_rebuild(asked, Servers(servers, ReplicationPolicy()), RejoinRules(queries_account=True))


@pytest.mark.parametrize(
    ("servers", "reason"),
    [
        ([running("a"), running("b", master_key=key("a"))], "has replicas (b:3306)"),
        ([running("a", is_co_master=True)], "is a master"),
        ([running("a", master_key=key("x"), cluster_id="other")], "belongs to another cluster"),
        ([running("a", version="9.7.1-x"), running("b")], None),
        ([running("a", version="10.0.0")], "CLONE needs 10.0.0"),
        ([running("a", gtid_mode="OFF")], "GTID"),
    ],
)
def test_guards(servers, reason):
    plan = planned(master(), *servers)
    assert isinstance(plan, OperationRefusal) == (reason is not None), plan
    assert reason is None or reason in plan.reason


def test_the_master_is_never_rebuilt():
    assert "is a master" in planned(master(), running("a"), target="m").reason


def test_the_only_semi_sync_replica_is_not_taken_away():
    needed = running("a", semi_sync_replica_enabled=True, semi_sync_replica_status=True)
    assert isinstance(planned(master(semi_sync_master_clients=1, **LOSSLESS), needed), OperationRefusal)


def test_without_clone_it_needs_the_hook():
    old = master(version="5.7.44"), running("a", version="5.7.44")
    assert "set RebuildProcesses" in planned(*old).reason
    assert planned(*old, has_hook=True).successor == key("m")


@pytest.mark.parametrize(
    "unfit",
    [
        {"sql_delay_seconds": 60},
        {"has_replication_filters": True},
        {"gtid_errant": transactions("b:1")},
        {"is_last_check_valid": False},
        {"applier_state": ThreadState.STOPPED},
    ],
)
def test_a_sound_replica_is_the_donor_and_otherwise_the_master(unfit):
    assert planned(master(), running("a"), running("b")).successor == key("b")
    assert planned(master(), running("a"), running("b", **unfit)).successor == key("m")
    assert "no donor" in planned(master(), running("a"), running("b", **unfit), donor=key("b")).reason


def test_an_automatic_rebuild_compares_again_once_the_server_is_read_only():
    kinds = [one.kind for one in planned(master(), running("a"), expendable=transactions("m:1-6")).steps]
    assert (
        kinds.index(StepKind.CLOSE) < kinds.index(StepKind.CHECK_NO_EXTRA) < kinds.index(StepKind.COPY_DATA)
    )


CRASHED = master(started_at=1000, last_check_outcome=CheckOutcome.REFUSED, **LOSSLESS)
SILENT = replace(CRASHED, last_check_outcome=CheckOutcome.UNREACHABLE)
RESTARTED = master(started_at=2000)


@pytest.mark.parametrize(
    ("failed", "unreachable", "forced", "returned", "why"),
    [
        (CRASHED, (), False, RESTARTED, ""),
        (SILENT, (), False, SILENT, ""),
        (CRASHED, (), True, RESTARTED, "was forced"),
        (replace(CRASHED, semi_sync_master_timeout_ms=10_000), (), False, RESTARTED, "not lossless"),
        (SILENT, (acknowledging("b"),), False, RESTARTED, "b:3306 may have acknowledged"),
        (SILENT, (), False, replace(SILENT, semi_sync_master_enabled=False), "semi-sync was disabled"),
        (SILENT, (), False, replace(SILENT, semi_sync_master_no_tx=1), "semi-sync was disabled"),
    ],
)
def test_the_proof(failed, unreachable, forced, returned, why):
    frozen = Frozen(cluster_id="c", failed=failed, reachable=(acknowledging("a"),), unreachable=unreachable)
    found = why_unproven(frozen, PromotionPolicy(forced=forced), returned)
    assert why in found and bool(found) == bool(why)
