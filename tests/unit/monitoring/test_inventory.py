"""How poll reports update the inventory of servers."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.model.channel import Channel, ChannelTls
from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.keys import InstanceKey
from services.model.records.cluster_record import ClusterRecord, Member
from services.model.topology.tree import ClusterIdentity
from services.monitoring.instance_json import instance_from_json, instance_to_json, lasting_facts
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.monitoring.transport.report_exchange import ReportSender
from tests.unit.monitoring.observations import (
    LEAF,
    MASTER,
    REPLICA,
    UTC,
    failed,
    inventory_with,
    master,
    ok,
    replica,
)


def test_polling_a_server_discovers_its_source_and_its_replicas() -> None:
    inventory = Inventory(InventoryPolicy())
    inventory.add(REPLICA, 1.0, explicit=True)
    changes = inventory.observe([replica()], now=1.0, utc=UTC)
    assert changes.discovered == {MASTER, LEAF}
    assert set(inventory.instances) == {MASTER, REPLICA, LEAF}


@pytest.mark.parametrize("is_requested", [True, False])
def test_a_retired_server_that_its_source_still_lists_stays_only_on_request(is_requested: bool) -> None:
    inventory = Inventory(InventoryPolicy())
    inventory.retired = frozenset({MASTER})
    assert inventory.add(MASTER, 1.0)
    inventory.add(MASTER, 1.0, explicit=is_requested)
    inventory.observe([master()], now=1.0, utc=UTC)
    assert (MASTER in inventory.instances) is is_requested


def test_filters_exclude_servers_even_if_they_are_added_explicitly() -> None:
    policy = InventoryPolicy(ignores_host=lambda key: key == LEAF, ignores_master=lambda key: key == MASTER)
    inventory = inventory_with(replica(), policy=policy)
    assert set(inventory.instances) == {REPLICA}
    assert not inventory.add(LEAF, 1.0, explicit=True)


def test_a_listed_replica_that_refuses_connections_is_dropped_as_a_binlog_reader() -> None:
    inventory = inventory_with(replica())
    changes = inventory.observe([failed(MASTER), failed(LEAF)], now=2.0, utc=UTC)
    inventory.observe([replica()], now=60.0, utc=UTC)
    assert (changes.dropped, set(inventory.instances)) == ({LEAF}, {MASTER, REPLICA})

    inventory = inventory_with(replica())
    inventory.observe([failed(LEAF, CheckOutcome.DENIED)], now=2.0, utc=UTC)
    assert LEAF in inventory.instances


def test_a_recorded_member_that_was_taken_for_a_reader_is_tried_again_soon_and_then_less_often() -> None:
    inventory, tried = inventory_with(replica()), []
    inventory.cluster_records.adopt("c", ClusterRecord(master=REPLICA, members=(Member(key=LEAF),)))
    for now in map(float, range(2, 1000)):
        inventory.read([], now=now, utc=UTC)
        inventory.observe([replica()], now=now, utc=UTC)
        if LEAF in inventory.instances:
            tried.append(now - 2)
            inventory.observe([failed(LEAF)], now=now, utc=UTC)
    assert tried == [0, 10, 30, 70, 150, 310, 610, 910]


def test_a_report_about_a_forgotten_server_is_dropped() -> None:
    inventory = inventory_with(master(), replica())
    inventory.forget([REPLICA], 2.0)
    changes = inventory.observe([replica()], now=3.0, utc=UTC)
    assert REPLICA not in inventory.instances
    assert not changes.affects_analysis


def test_a_forgotten_server_is_not_rediscovered_for_three_polls_unless_added_explicitly() -> None:
    inventory = inventory_with(master(), replica())
    inventory.forget([REPLICA], 100.0)
    inventory.observe([master()], now=114.0, utc=UTC)
    assert REPLICA not in inventory.instances
    assert inventory.add(REPLICA, 114.0, explicit=True)
    inventory.forget([REPLICA], 200.0)
    inventory.observe([master()], now=216.0, utc=UTC)
    assert REPLICA in inventory.instances


def test_a_forgotten_server_is_found_again_although_its_source_reports_nothing_new() -> None:
    inventory, sender = inventory_with(master(), replica()), ReportSender()

    def poll(now: float) -> frozenset[InstanceKey]:
        sender.add(master(), now)
        changes, lacking = inventory.read(sender.take(now), now=now, utc=UTC)
        sender.confirm_delivery(lacking)
        return changes.discovered

    poll(99.0)
    inventory.forget([REPLICA], 100.0)
    assert [poll(now) for now in (105.0, 110.0, 114.0)] == [frozenset()] * 3
    assert REPLICA in poll(116.0) | poll(121.0)


def test_the_neighbours_of_a_server_that_becomes_unreachable_are_polled_at_once() -> None:
    inventory = inventory_with(master(), replica())
    assert inventory.observe([failed(MASTER)], now=2.0, utc=UTC).poll_now == {REPLICA}
    assert inventory.observe([failed(MASTER)], now=3.0, utc=UTC).poll_now == frozenset()


def test_the_source_is_polled_at_once_when_an_io_thread_disconnects() -> None:
    inventory = inventory_with(master(), replica())
    stopped = replica(receiver_state=ThreadState.OTHER, last_io_errno=2003)
    assert inventory.observe([stopped], now=2.0, utc=UTC).poll_now == {MASTER}


def test_a_source_that_is_known_to_be_unreachable_is_not_polled_again_at_once() -> None:
    inventory = inventory_with(master(), replica())
    inventory.observe([failed(MASTER)], now=2.0, utc=UTC)
    stopped = replica(receiver_state=ThreadState.OTHER, last_io_errno=2003)
    assert MASTER not in inventory.observe([stopped], now=3.0, utc=UTC).poll_now


def test_the_dead_master_is_found_by_the_analysis() -> None:
    inventory = inventory_with(master(), replica())
    inventory.observe([failed(MASTER)], now=2.0, utc=UTC)
    broken = replica(receiver_state=ThreadState.OTHER, last_io_errno=2003, last_io_error="error connecting")
    inventory.observe([broken], now=2.1, utc=UTC)
    [finding] = [f for f in inventory.analysis(2.2) if f.analyzed_instance_key == MASTER]
    assert (finding.analysis, finding.actionable) == ("DeadMaster", True)


def test_operators_get_a_message_when_a_server_is_discovered_fails_and_is_back() -> None:
    inventory = Inventory(InventoryPolicy())
    inventory.add(MASTER, 1.0, explicit=True)

    def messages_after(observation: Observation, now: float) -> list[str]:
        return [text for _, text in inventory.observe([observation], now=now, utc=UTC).messages]

    assert messages_after(master(version="9.7.4", flavor="MySQL"), 1.0) == [
        "db1:3306: MySQL 9.7.4, master, writable"
    ]
    assert messages_after(master(), 2.0) == []
    assert messages_after(failed(MASTER), 3.0) == ["db1:3306: why"]
    assert messages_after(failed(MASTER), 4.0) == []
    assert messages_after(master(), 5.0) == ["db1:3306: reachable again"]


@pytest.mark.parametrize(
    ("outcomes", "logged"),
    [
        ("refused lost refused", "refused"),
        ("lost refused lost refused", "lost refused"),
        ("refused lost unreachable refused", "refused unreachable refused"),
        ("refused lost ok lost refused", "refused ok lost refused"),
    ],
)
def test_a_death_that_two_probes_report_is_logged_once(outcomes: str, logged: str) -> None:
    inventory = inventory_with(master())

    def is_logged(outcome: str) -> bool:
        seen = master() if outcome == "ok" else failed(MASTER, CheckOutcome(outcome))
        return bool(inventory.observe([seen], now=2.0, utc=UTC).messages)

    assert list(filter(is_logged, outcomes.split())) == logged.split()


def test_an_instance_survives_a_json_round_trip() -> None:
    instance = Instance(
        key=REPLICA,
        master_key=MASTER,
        replicas=(LEAF,),
        receiver_state=ThreadState.OTHER,
        last_io_errno=2003,
        self_coordinates=BinlogCoordinates("b.000007", 4711),
        executed_gtid_set="6f0a2b1c-0000-0000-0000-000000000001:1-5",
        promotion_rule="prefer",
        channels=(Channel(name="west", master_key=MASTER, tls=ChannelTls(ca_file="/ca.pem")),),
        replication_tls=ChannelTls(ca_file="/ca.pem", verify_server_certificate=True),
    )
    assert instance_from_json(instance_to_json(instance)) == instance


def test_unknown_fields_in_a_stored_instance_are_ignored() -> None:
    text = instance_to_json(Instance(key=REPLICA, version="9.7.4")).replace(
        '"version"', '"invented":1,"version"'
    )
    assert instance_from_json(text).version == "9.7.4"


def test_advancing_uptime_and_gtids_do_not_count_as_changes_to_store() -> None:
    instance = Instance(key=REPLICA, uptime_seconds=5, executed_gtid_set="x", read_only=True)
    assert lasting_facts(instance) == lasting_facts(
        replace(instance, uptime_seconds=9, executed_gtid_set="y")
    )
    assert lasting_facts(instance) != lasting_facts(replace(instance, read_only=False))


def test_a_clusters_unpolled_servers_are_awaited_for_a_limited_time() -> None:
    """After a restart, the node has only the stored state of these servers, which may be outdated."""
    inventory = Inventory(InventoryPolicy())
    old, stale = InstanceKey("db4", 3306), InstanceKey("db5", 3306)
    inventory.restore(
        [
            Instance(key=MASTER, version="8.4.0"),
            Instance(key=REPLICA, master_key=MASTER, using_oracle_gtid=True),
            Instance(key=LEAF),
            Instance(key=old),
            Instance(key=stale, master_key=old, using_oracle_gtid=True),  # has been re-pointed since
        ]
    )
    inventory.set_identities([ClusterIdentity(id="c", master_key=MASTER, deposed=frozenset({old}))])
    cluster = inventory.topology(100.0).cluster_of(MASTER)
    assert cluster is not None
    assert inventory.polls.awaiting_first_poll(cluster, inventory.topology(100.0), 100.0) == (
        MASTER,
        REPLICA,
        old,
        stale,
    )
    inventory.observe([master(), failed(old)], now=101.0, utc=UTC)
    assert inventory.polls.awaiting_first_poll(cluster, inventory.topology(101.0), 101.0) == (REPLICA, stale)
    # The master lists LEAF as a replica, but LEAF's own source has not been read yet.
    inventory.observe([ok(Instance(key=MASTER, replicas=(REPLICA, LEAF)))], now=102.0, utc=UTC)
    assert inventory.polls.awaiting_first_poll(cluster, inventory.topology(102.0), 102.0) == (
        REPLICA,
        LEAF,
        stale,
    )
    assert inventory.polls.awaiting_first_poll(cluster, inventory.topology(116.0), 116.0) == (LEAF,), (
        "it is awaited since 102"
    )
    assert inventory.polls.awaiting_first_poll(cluster, inventory.topology(118.0), 118.0) == ()


def test_missing_privileges_are_reported_once_and_when_they_are_granted() -> None:
    inventory = inventory_with(replica())
    lacking = "RELOAD: GRANT RELOAD ON *.* TO `o`@`%`"

    def notes(**facts: object) -> list[str]:
        return [text for _, text in inventory.observe([replica(**facts)], now=2.0, utc=UTC).messages]

    can_fail = f"db2:3306: failover may fail: the account lacks {lacking}"
    assert notes(lacking_privileges=lacking) == [can_fail]
    assert notes(lacking_privileges=lacking) == []
    assert notes() == ["db2:3306: the account now has all required privileges"]
    assert notes() == []


def test_a_failed_witness_counts_until_it_expires_or_the_master_is_reachable() -> None:
    inventory = inventory_with(master(), replica())
    inventory.observe([failed(MASTER, CheckOutcome.SILENT)], now=2.0, utc=UTC)
    inventory.evidence.witnessed(MASTER, 3.0)
    assert inventory.evidence.has_failed_witness(MASTER, 3.1)
    assert inventory.evidence.has_failed_witness(MASTER, 32.0)
    assert not inventory.evidence.has_failed_witness(MASTER, 33.1)
    assert not inventory.evidence.has_failed_witness(REPLICA, 3.1)
    inventory.observe([master()], now=4.0, utc=UTC)
    assert not inventory.evidence.has_failed_witness(MASTER, 4.1)


@pytest.mark.parametrize("has_record", [True, False])
def test_after_a_restore_of_the_store_a_dead_master_waits_for_all_possible_replicas(has_record: bool) -> None:
    """A backup has the names of the servers, but not their poll results."""
    inventory, unrelated = Inventory(InventoryPolicy()), InstanceKey("db9", 3306)
    inventory.restore([Instance(key=key) for key in (MASTER, REPLICA, LEAF, unrelated)])
    inventory.set_identities([ClusterIdentity(id="c", master_key=MASTER)])
    if has_record:
        members = tuple(Member(key=key) for key in (MASTER, REPLICA, LEAF))
        inventory.cluster_records.adopt("c", ClusterRecord(members=members, master=MASTER))
    inventory.observe([failed(MASTER), ok(Instance(key=REPLICA, master_key=MASTER))], now=100.0, utc=UTC)
    topology = inventory.topology(100.0)
    awaited = inventory.polls.awaiting_first_poll(topology.cluster_of(MASTER), topology, 100.0)
    assert LEAF in awaited
    assert (unrelated in awaited) is not has_record
