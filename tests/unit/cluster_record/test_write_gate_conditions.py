"""Each condition of the write gate on its own, with hand-made records, and the advice that it gives."""

from dataclasses import replace

import pytest

from services.cluster_record.write_gate import WriteReason, group_switch_gate, write_gate
from services.model.advice_kinds import AdviceKind
from services.model.instance import ThreadState
from services.model.keys import NO_KEY
from services.model.records.cluster_record import (
    ClusterKind,
    ClusterRecord,
    Member,
    MemberState,
    Role,
    WriteState,
)
from services.model.records.durability_record import DurabilityRecord
from tests.unit.planning.builders import key, master, replica, transactions

ROOT = {"master_key": NO_KEY, "using_oracle_gtid": False}
GROUP = {
    "replication_group_name": "g",
    "replication_group_is_single_primary": True,
    "replication_group_member_state": "ONLINE",
}


def record(*others, **more):
    members = Member(key=key("m"), role=Role.MASTER), *others
    usual = {"writes": WriteState.WRITABLE, "started_at": 1000, "gtid_set": transactions("m:1-5")}
    return ClusterRecord(master=key("m"), members=members, **usual | more)


def restarted(stored, executed="m:1-5", **facts):
    usual = {"read_only": True, "started_at": 5000, "sync_binlog": 1, "cluster_name": "m:3306"}
    return master(executed, cluster_record=stored, **usual | facts)


def below(name, executed, **facts):
    return replica(name, executed, **{"cluster_name": "m:3306", **facts})


def objections(root, *others, reason=WriteReason.RESTARTED, kind=AdviceKind.IDENTITY_AND_DATA):
    decision = write_gate(reason, root, root, (root, *others))
    return [f"{found.cause}: {found.fix}" for found in decision.objections if found.kind is kind]


@pytest.mark.parametrize(
    ("facts", "kind", "name"),
    [
        (GROUP, ClusterKind.ASYNCHRONOUS, "replication group"),
        (GROUP, ClusterKind.GALERA, "Galera cluster"),
        (
            {"replication_group_name": "g", "replication_group_primary_key": key("a")},
            ClusterKind.ASYNCHRONOUS,
            "replication group",
        ),
    ],
)
def test_a_member_of_a_group_is_named_as_such_and_only_a_failover_may_be_forced(facts, kind, name):
    member = restarted(record(kind=kind), **facts)
    (plain,) = objections(member, kind=AdviceKind.NO_GROUP)
    (failover,) = objections(member, reason=WriteReason.FAILOVER, kind=AdviceKind.NO_GROUP)
    assert f"member of a {name}" in plain
    assert "force-master-failover" in failover and "force-master-failover" not in plain


@pytest.mark.parametrize("recovering", ["a", "m"])
def test_a_switch_needs_both_members_online(recovering):
    members = {name: replica(name, **GROUP) for name in "am"}
    assert group_switch_gate(*members.values()).is_granted
    members[recovering] = replace(members[recovering], replication_group_member_state="RECOVERING")
    assert "must both be ONLINE" in group_switch_gate(*members.values()).refusal


@pytest.mark.parametrize(
    ("writes", "why"),
    [(WriteState.NEVER, "has never been seen writable"), (WriteState.READ_ONLY, "was set read-only")],
)
def test_a_master_that_was_not_writable_before_its_restart_stays_read_only(writes, why):
    (found,) = objections(restarted(record(writes=writes)), kind=AdviceKind.ROLE)
    assert why in found


@pytest.mark.parametrize(
    ("facts", "is_refused"),
    [({}, True), ({"sync_binlog": 1}, False), ({"started_at": 1000}, False), ({"is_held": True}, False)],
)
def test_an_unreachable_replica_matters_only_after_a_restart_with_an_unsynced_log(facts, is_refused):
    facts = {"sync_binlog": 0, **facts}
    durability = DurabilityRecord(replicas=(key("a"),), is_held=facts.pop("is_held", False))
    root = restarted(record(Member(key=key("a"))), durability=durability, **facts)
    assert bool(objections(root, below("a", "m:1-5", is_last_check_valid=False))) is is_refused


def test_a_master_whose_replicas_are_all_ahead_is_refused_even_if_they_are_not_polled():
    root = restarted(record(Member(key=key("a"), state=MemberState.AHEAD)))
    (found,) = objections(root)
    assert "has lost data that a:3306 still has" in found and "follow-promotion" not in found
    assert "data of a:3306 instead" in objections(root, replica("a", "m:1-7", **ROOT))[0]


@pytest.mark.parametrize(
    ("member", "facts", "is_refused"),
    [
        ({}, {}, True),
        ({"role": Role.REPLICA}, {}, False),
        ({"state": MemberState.UNVERIFIED}, {}, False),
        ({}, {"executed": ""}, False),
        ({}, {"executed": "m:1 a:1-9"}, False),
        (
            {},
            {"master_key": key("m"), "using_oracle_gtid": True, "receiver_state": ThreadState.RUNNING},
            False,
        ),
    ],
)
def test_a_stranger_without_replicas_is_refused_while_an_intact_former_master_exists(
    member, facts, is_refused
):
    root = restarted(record(Member(key=key("a"), **{"role": Role.MASTER, **member})))
    found = objections(root, replica("a", **{"executed": "a:1-9", **ROOT, **facts}))
    assert ["in common with the former master a:3306" in text for text in found] == [True] * is_refused


NEW = record(writes=WriteState.NEVER, gtid_set="")
FORMER = replace(record(Member(key=key("a"), role=Role.MASTER)), master=key("a"))


@pytest.mark.parametrize(
    ("root", "facts", "is_refused"),
    [
        ({}, {}, True),
        ({"cluster_record": record(gtid_set="")}, {}, False),
        ({"master_key": key("x"), "using_oracle_gtid": True}, {}, False),
        ({}, {"cluster_name": "another"}, False),
        ({}, ROOT, False),
        ({}, {"executed": "a:1-3"}, False),  # from its installation
        ({}, {"executed": "a:1-3", "cluster_record": FORMER}, True),
        ({}, {"executed": "a:1-3", "cluster_record": replace(FORMER, members=())}, False),
        ({}, {"executed": "a:1-3", "cluster_record": record()}, False),
        ({}, {"executed": "m:1-9"}, False),  # their polls are of different moments
        ({}, {"executed": "m:1-9", "last_io_errno": 1236}, True),
    ],
)
def test_a_root_that_was_never_writable_must_have_the_data_of_its_replicas(root, facts, is_refused):
    root, own = replace(restarted(NEW), **root), below("a", **{"executed": "x:1-9", **facts})
    assert ["which its replica a:3306 has" in text for text in objections(root, own)] == [True] * is_refused
    assert not objections(root, own, reason=WriteReason.ROLLBACK)


def test_only_one_replica_with_more_data_is_named_and_a_former_master_comes_first():
    fresh, other = below("b", "m:1-5"), below("c", "x:1-9")
    (found,) = objections(restarted(NEW), fresh, other)
    assert "replica c:3306" in found
    (found,) = objections(restarted(NEW), other, below("a", "x:1-9", cluster_record=FORMER))
    assert "replica a:3306" in found


def test_the_advice_follows_a_promoted_server_with_the_lost_data_and_no_other():
    members = [Member(key=key(name)) for name in "abcd"]
    emptied = restarted(record(*members), executed="")
    detached, promoted = replica("a", "m:1-9", **ROOT), replica("b", "m:1-6", read_only=False, **ROOT)
    unreachable = replica("c", "m:1-9", is_last_check_valid=False, **ROOT)
    stranger = replica("d", "x:1-99", read_only=False, **ROOT)
    assert "data of b:3306 instead" in objections(emptied, detached, promoted, stranger)[0]
    assert "follow-promotion" not in objections(emptied, unreachable, stranger)[0]
