"""No plan restarts an IO thread that would forget its login, and optional restarts wait after a failure."""

from dataclasses import replace

import pytest

from services.model.durability_policy import DurabilityPolicy
from services.model.instance import ThreadState
from services.model.records.durability_record import DurabilityRecord, Protection
from services.model.records.replication_logins import LoginTest
from services.planning.failover.witness import choose_witnesses
from services.planning.plan import Refusal
from services.planning.semi_sync.policy_changes import due_plans
from services.planning.semi_sync.repair import plan_semi_sync
from services.planning.step_kinds import StepKind
from tests.unit.planning.builders import LOSSLESS, SEMI_SYNC_REPLICA, key, servers_of
from tests.unit.planning.recorded_site import BOOTED, Site

POLICY = DurabilityPolicy(name="lossless")
STORED = {"replication_user": "repl", "stored_user": "repl", "has_stored_password": True}
NO_USER = STORED | {"stored_user": "", "has_stored_password": False}
NO_PASSWORD = STORED | {"has_stored_password": False}
UNSTORED = pytest.mark.parametrize("login", [NO_USER, NO_PASSWORD, STORED | {"stored_user": "old"}])
RETRYING = {"receiver_state": ThreadState.OTHER, "last_io_errno": 2003}


def site_with(record=Protection.PENDING, acknowledging="", **master):
    site = Site("ab", **{"semi_sync_available": True, **master})
    for name in "ab":
        site.set(name, semi_sync_available=True, **STORED)
    for name in acknowledging:
        site.set(name, **SEMI_SYNC_REPLICA)
    recorded = DurabilityRecord(protection=record, replicas=tuple(map(key, acknowledging)), started_at=1000)
    site.inventory.set_registered(key("m"), durability=recorded)
    return site


def restarted(*plans):
    steps = (step for plan in plans for step in plan.steps)
    return {step.instance.hostname for step in steps if step.kind is StepKind.RESTART_RECEIVER}


def by_policy(site, policy=POLICY):
    return restarted(*due_plans(site["m"], site.cluster[0], policy, repairs_read_only=True))


def by_repair(site, *, exact=False):
    servers = servers_of(*(replace(server, semi_sync_priority=1) for server in site.cluster[0]))
    return restarted(plan_semi_sync(key("m"), servers, exact=exact))


def fail_reconnect(site, name):
    site.set(name, receiver_state=ThreadState.OTHER, last_io_errno=1045)
    site.inventory.set_registered(key(name), has_failed_reconnect=True)


@UNSTORED
def test_semi_sync_is_enabled_on_other_replicas_even_if_commits_wait(login):
    site = site_with(Protection.PROTECTED, **LOSSLESS | {"semi_sync_master_clients": 0})
    site.set("a", **login)
    assert by_policy(site) == by_repair(site) == {"b"}


@UNSTORED
def test_semi_sync_is_not_disabled_by_a_restart(login):
    site = site_with(Protection.PROTECTED, "ab", **LOSSLESS | {"semi_sync_master_clients": 2})
    exact = DurabilityPolicy(name="lossless", is_exact=True)
    assert by_policy(site, exact) == by_repair(site, exact=True) == {"b"}
    site.set("b", **login)
    assert by_policy(site, exact) == by_repair(site, exact=True) == set()


@UNSTORED
@pytest.mark.parametrize("policy", [POLICY, DurabilityPolicy()], ids=["managed", "unmanaged"])
def test_it_reconnects_to_a_restarted_master_by_itself(login, policy):
    site = site_with() if policy.is_managed else Site("ab")
    site.kill("m")
    site.set("a", **RETRYING, **login)
    site.set("b", **RETRYING)
    site.set("m", **BOOTED)
    assert by_policy(site, policy) == {"b"}


@UNSTORED
def test_a_witness_is_only_observed(login):
    site = site_with()
    site.set("a", **login)
    witnesses = choose_witnesses(site["m"], [site["a"], site["b"]])
    assert {witness.replica.key: bool(witness.obstacle) for witness in witnesses} == {
        key("a"): True,
        key("b"): False,
    }


def test_an_empty_password_counts_as_stored_once_it_has_worked():
    site = site_with()
    site.set("a", **NO_PASSWORD)
    assert by_policy(site) == {"b"}
    site.inventory.set_registered(key("m"), login_test=LoginTest(master=key("m"), passwordless=("repl",)))
    assert by_policy(site) == {"a", "b"}


def test_a_move_is_refused_a_stop_warns_and_a_failover_predicts_the_loss():
    site = site_with()
    site.set("b", **NO_USER)
    refusal = site.request("relocate", "b", "a")
    assert isinstance(refusal, Refusal) and "SOURCE_USER = 'repl'" in refusal.reason
    assert "is not stored" in site.request("stop-replica", "b").warning
    assert "is not stored" in site.failover(designated=key("a")).left_out[key("b")]


def test_optional_restarts_wait_until_the_replica_is_cleared_or_retired():
    site = site_with()
    fail_reconnect(site, "a")
    assert by_policy(site) == set()
    site.inventory.set_registered(key("a"), is_retired=True)
    assert by_policy(site) == {"b"}
    site.inventory.set_registered(key("a"), is_retired=False, has_failed_reconnect=False)
    assert by_policy(site) == {"b"}


def test_restoring_commits_and_witness_tests_never_wait():
    site = site_with(Protection.PROTECTED, **LOSSLESS | {"semi_sync_master_clients": 0})
    fail_reconnect(site, "a")
    assert by_policy(site) == by_repair(site) == {"b"}
    assert not any(witness.obstacle for witness in choose_witnesses(site["m"], [site["b"]]))
