"""Sequences of polls, and whether a failover would be allowed after each."""

from __future__ import annotations

import pytest

from services.changes.stale_dump_threads import find_dump_threads
from services.model.commit_wait import CommitWait, WaitCause
from services.model.instance import CheckOutcome, Observation, ThreadState
from services.model.lossless import why_not_lossless
from services.model.reported_replica import ReportedReplica
from services.monitoring.instance_json import instance_from_json, instance_to_json
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.mysql.clients.processes import parse_processes
from services.planning.plan import FailoverPlan
from services.planning.semi_sync.commit_holders import absent_but_connected_replicas
from tests.unit.planning.builders import LOSSLESS, acknowledging, decide, key, master, transactions


class Polls:
    """Simulates polls of master m and its semi-sync replicas a and b."""

    def __init__(self, absent_seconds=5.0):
        self.inventory = Inventory(InventoryPolicy(absent_seconds=lambda *_: absent_seconds))
        self.now = 100.0
        self.master("ab")
        self.replica("a")
        self.replica("b")

    def observe(self, name, outcome, instance=None, **seen):
        self.now += 0.1
        self.inventory.add(key(name), self.now)
        return self.inventory.observe(
            [Observation(key=key(name), outcome=outcome, instance=instance, **seen)], now=self.now, utc=""
        )

    def master(self, connected, executed="m:1-5", after=0.0, **facts):
        self.now += after
        listed = tuple(ReportedReplica(server_id=ord(name)) for name in sorted(set(connected)))
        usual = {**LOSSLESS, "semi_sync_master_clients": len(connected), "registered_replicas": listed}
        return self.observe("m", CheckOutcome.OK, master(executed, **usual | facts))

    def replica(self, name, executed="m:1-5", **facts):
        usual = {"uptime_seconds": 5000, "master_server_id": ord("m")}
        return self.observe(name, CheckOutcome.OK, acknowledging(name, executed, **usual | facts))

    def down(self, name):
        self.observe(name, CheckOutcome.REFUSED)

    def known(self, name):
        return self.inventory.instances[key(name)]

    def can_fail_over(self):
        replicas = [
            replica for replica in self.inventory.instances.values() if replica.master_key == key("m")
        ]
        up = [replica for replica in replicas if replica.last_check_outcome is CheckOutcome.OK]
        return isinstance(
            decide(self.known("m"), *up, gone=[replica for replica in replicas if replica not in up]),
            FailoverPlan,
        )


@pytest.fixture
def polls():
    return Polls()


def restart_node(polls):
    stored = [instance_to_json(instance) for instance in polls.inventory.instances.values()]
    polls.inventory, polls.now = Inventory(polls.inventory.policy), 1.0
    polls.inventory.restore(map(instance_from_json, stored), polls.now)


def release_b(polls):
    polls.down("b")
    polls.master("a", after=5)
    assert polls.can_fail_over()


def test_an_absent_replica_is_released_after_the_delay_if_disconnected_and_not_ahead(polls):
    polls.down("b")
    polls.master("a", after=4)
    assert not polls.can_fail_over(), "too early"
    assert key("m") in polls.inventory.semi_sync.servers_to_poll_early(polls.now)
    polls.master("ab", after=2)
    assert not polls.can_fail_over(), "it is connected"
    assert absent_but_connected_replicas(polls.known("m"), [polls.known("a"), polls.known("b")]) == [
        polls.known("b")
    ]
    polls.master("a", "m:1-6")
    assert not polls.known("m").departures[0].is_released, "it may have the only copy of m:6"
    ((_, message),) = polls.replica("a", "m:1-6").messages
    assert "no longer blocks failover" in message
    assert polls.can_fail_over()
    assert not polls.inventory.semi_sync.servers_to_poll_early(polls.now)


def test_a_replica_that_vanishes_with_the_master_is_never_released(polls):
    polls.down("b")
    polls.down("m")
    polls.now += 3600
    polls.replica("a")
    assert not polls.can_fail_over()


def test_an_absent_replica_is_never_released_if_the_delay_is_zero():
    polls = Polls(absent_seconds=0)
    polls.down("b")
    polls.master("a", after=3600)
    assert not polls.can_fail_over()


@pytest.mark.parametrize(
    "sign",
    [
        lambda polls: polls.master("ab"),
        lambda polls: polls.master("ax"),
        lambda polls: polls.observe("b", CheckOutcome.DENIED),
        lambda polls: (polls.replica("b"), polls.down("b")),
    ],
    ids=["reconnects", "unexplained client", "error packet", "seen briefly"],
)
def test_any_sign_of_life_ends_a_release(polls, sign):
    release_b(polls)
    sign(polls)
    assert not polls.can_fail_over()


def test_a_release_survives_a_restart_of_the_node(polls):
    release_b(polls)
    restart_node(polls)
    polls.down("m")
    polls.down("b")
    polls.replica("a")
    assert polls.can_fail_over()


def test_only_an_unidentified_semi_sync_client_blocks_failover(polls):
    polls.master("abb")
    assert polls.can_fail_over(), "b is counted twice after it reconnected"
    polls.master("abx", semi_sync_master_clients=2)
    assert polls.can_fail_over(), "x reads the binary log without acknowledging"
    polls.master("abx")
    assert not polls.can_fail_over()


def test_a_moved_replica_explains_its_old_connection_but_its_transactions_count(polls):
    polls.replica("b", "m:1-6", master_key=key("a"))
    assert not polls.can_fail_over()
    polls.replica("a", "m:1-6")
    assert polls.can_fail_over()
    polls.master("a")
    assert not polls.known("m").departures


RESTARTED = {"uptime_seconds": 1, "master_server_id": 0, "relay_log_recovery": True}


def test_a_lost_relay_log_blocks_failover_until_the_master_is_polled_again(polls):
    assert key("m") in polls.replica("b", **RESTARTED).recheck
    polls.replica("b", **RESTARTED)
    assert not polls.can_fail_over()
    polls.master("ab")
    assert polls.can_fail_over()


def test_a_restart_that_keeps_the_relay_log_does_not_block_failover(polls):
    polls.replica("b", **RESTARTED | {"relay_log_recovery": False})
    assert polls.can_fail_over()


def test_a_released_replica_may_restart_after_the_master_died(polls):
    release_b(polls)
    polls.down("m")
    polls.replica("b", **RESTARTED)
    assert polls.can_fail_over()


def test_semi_sync_is_lossless_again_once_a_replica_has_caught_up_past_the_lapse(polls):
    polls.master("ab", semi_sync_master_timeout_ms=10_000)
    polls.master("ab", "m:1-7")
    polls.master("ab", "m:1-9")
    assert why_not_lossless(polls.known("m"))
    polls.replica("a", "m:1-7")
    assert not why_not_lossless(polls.known("m"))


def test_only_the_dump_thread_of_the_absent_replica_is_chosen():
    processes = parse_processes(
        [
            {"Id": 1, "User": "repl", "Host": "10.0.0.1:4000", "Command": "Binlog Dump GTID"},
            {"Id": 2, "User": "repl", "Host": "10.0.0.2:4000", "Command": "Binlog Dump GTID"},
            {"Id": 3, "User": "cdc", "Host": "10.0.0.2:4001", "Command": "Binlog Dump"},
            {"Id": 4, "User": "repl", "Host": "10.0.0.2:4002", "Command": "Query"},
        ]
    )
    absent = [acknowledging("b", replication_user="repl")]
    assert find_dump_threads(processes, absent, {"10.0.0.2"}, set()) == [2]
    assert find_dump_threads(processes, absent, {"b"}, {"10.0.0.1"}) == [2]
    assert find_dump_threads(processes, absent, {"b"}, {"a"}) == []
    behind_nat = [process._replace(host="10.0.0.9:4000") for process in processes]
    assert find_dump_threads(behind_nat, absent, {"b"}, {"a"}) == [1, 2]


def test_a_lost_relay_log_is_remembered_through_a_later_outage(polls):
    polls.down("m")
    polls.replica("b", **RESTARTED)
    polls.down("b")
    polls.replica("b", **RESTARTED | {"uptime_seconds": 60})
    assert not polls.can_fail_over()


def test_a_second_failover_needs_the_transactions_acknowledged_by_the_first_successor(polls):
    polls.replica("a", "m:1-5", retrieved="m:6")
    polls.down("m")
    polls.inventory.promoted(key("a"), key("m"))
    behind, current = (acknowledging("b", executed, master_key=key("a")) for executed in ("m:1-5", "m:1-6"))
    assert "the previous master" in decide(polls.known("a"), behind).reason
    assert isinstance(decide(polls.known("a"), current), FailoverPlan)


def test_a_stored_release_does_not_cover_acknowledgements_while_the_node_was_down(polls):
    release_b(polls)
    restart_node(polls)
    polls.down("m")
    polls.replica("a")
    polls.replica("b", **RESTARTED)
    assert not polls.can_fail_over()


def test_a_restarted_replica_blocks_failover_even_if_last_polled_with_semi_sync_off(polls):
    semi_sync_off = {
        "semi_sync_replica_enabled": False,
        "semi_sync_replica_status": False,
        "started_at": 1000,
    }
    polls.replica("b", **semi_sync_off)
    polls.master("a", after=1)
    polls.down("m")
    polls.replica("b", **RESTARTED | {"started_at": 6000, "master_server_id": 0})
    assert not polls.can_fail_over()


def test_a_finite_timeout_waits_for_an_unreachable_replica_until_it_is_released(polls):
    finite = {"semi_sync_master_timeout_ms": 10000}
    polls.master("ab", **finite)
    polls.down("b")
    assert not polls.can_fail_over()
    polls.master("ab", after=5, **finite)
    assert absent_but_connected_replicas(polls.known("m"), [polls.known("a"), polls.known("b")])
    polls.master("a", after=1, **finite)
    assert polls.can_fail_over()


@pytest.mark.parametrize("is_sampled", [False, True])
def test_commits_that_were_confirmed_without_a_replica_block_until_one_has_them(polls, is_sampled):
    if is_sampled:
        wait = CommitWait(WaitCause.ACKNOWLEDGEMENT, 1, 0, executed=transactions("m:1-7"), unacknowledged=2)
        polls.observe("m", CheckOutcome.FAILED, commit_wait=wait)
    else:
        polls.master("ab", "m:1-7", semi_sync_master_no_tx=2)
    restart_node(polls)
    polls.replica("a", "m:1-6")
    polls.replica("b")
    assert not polls.can_fail_over()
    polls.replica("b", "m:1-7")
    assert polls.can_fail_over()
    polls.master("ab", "m:1-7", semi_sync_master_no_tx=2)
    assert not polls.known("m").confirmed_alone.is_known


CONNECTED = {"receiver_state": ThreadState.RUNNING}
CONNECTING = {"receiver_state": ThreadState.OTHER}
REFUSED = {**CONNECTING, "last_io_errno": 2003, "last_io_error": "Can't connect to 'm:3306' (111)"}
TIMED_OUT = {**REFUSED, "last_io_error": "Can't connect to 'm:3306' (110)"}


@pytest.mark.parametrize(
    ("states", "is_witnessed"),
    [
        ([(2, CONNECTED)], False),
        ([(2, CONNECTING), (0, REFUSED)], True),
        ([(9, REFUSED)], True),
        ([(3, TIMED_OUT)], False),
        ([(3, TIMED_OUT), (1, REFUSED)], False),  # after the fault
        ([(2, CONNECTING), (1, REFUSED)], False),
        ([(60, REFUSED)], False),  # after replica_net_timeout
        ([(2, {**REFUSED, "semi_sync_replica_enabled": False})], False),
    ],
)
def test_a_shutdown_blocks_unless_a_semi_sync_replica_saw_it(polls, states, is_witnessed):
    polls.replica("a", **CONNECTED)
    polls.observe("m", CheckOutcome.REFUSED, is_shut_down=True)
    for seconds, facts in states:
        polls.now += seconds
        polls.replica("a", **facts)
    assert polls.can_fail_over() is is_witnessed
    polls.master("ab", after=30)
    assert not polls.known("m").shut_down_at


@pytest.mark.parametrize(
    "facts", [{"semi_sync_master_timeout_ms": 10000}, {"semi_sync_master_enabled": False}]
)
def test_the_shutdown_of_a_master_that_is_not_lossless_blocks_nothing(polls, facts):
    polls.master("ab", **facts)
    polls.observe("m", CheckOutcome.REFUSED, is_shut_down=True)
    assert polls.can_fail_over()


def test_a_shutdown_is_stored_and_still_blocks_after_a_restart_of_the_node(polls):
    polls.replica("a", **CONNECTED)
    (stored,) = polls.observe("m", CheckOutcome.REFUSED, is_shut_down=True).tracked
    assert stored.shut_down_at
    restart_node(polls)
    polls.now = stored.shut_down_at + 5
    polls.replica("a", **REFUSED)
    polls.replica("b", **REFUSED)
    assert not polls.can_fail_over()
