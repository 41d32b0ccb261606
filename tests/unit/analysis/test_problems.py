"""A scenario for each row of the table of analysis problems."""

from __future__ import annotations

from typing import Any

import pytest

from services.analysis import PROBLEMS, AnalysisCode, AnalysisPolicy, Emergency, RecoveryKind
from services.model.instance import ThreadState
from services.model.keys import InstanceKey
from tests.unit.analysis.builders import (
    APPLIER_STOPPED,
    CANNOT_CONNECT,
    LOST,
    OK,
    RECEIVER_STOPPED,
    SEMI_SYNC,
    codes,
    finding,
    findings,
    key,
    server,
)

LAGGING = {"replication_lag_seconds": 11}
PARTIAL = {**LOST, "last_check_partial_success": True}


def test_a_healthy_topology_has_no_findings() -> None:
    assert findings(server("m"), server("a", "m"), server("b", "m"), server("c", "b")) == ()


# Masters


def test_dead_master_without_replicas() -> None:
    assert codes(server("m", "", LOST)) == {"m": "DeadMasterWithoutReplicas"}


@pytest.mark.parametrize("fault", [RECEIVER_STOPPED, APPLIER_STOPPED, CANNOT_CONNECT])
def test_dead_master_if_no_replica_replicates(fault: dict[str, Any]) -> None:
    servers = (server("m", "", LOST), server("a", "m", fault), server("b", "m", fault))
    assert codes(*servers)["m"] == "DeadMaster"


def test_dead_master_even_if_the_check_partly_succeeded() -> None:
    assert codes(server("m", "", PARTIAL), server("a", "m", RECEIVER_STOPPED)) == {"m": "DeadMaster"}


def test_a_connecting_replica_does_not_count_as_replicating() -> None:
    connecting = server("a", "m", receiver_state=ThreadState.OTHER)
    assert codes(server("m", "", LOST), connecting) == {"m": "DeadMaster"}


def test_dead_master_and_replicas_if_all_are_unreachable() -> None:
    assert codes(server("m", "", LOST), server("a", "m", LOST), server("b", "m", LOST))["m"] == (
        "DeadMasterAndReplicas"
    )


def test_dead_master_and_some_replicas_if_some_are_unreachable() -> None:
    servers = (server("m", "", LOST), server("a", "m", LOST), server("b", "m", RECEIVER_STOPPED))
    assert codes(*servers)["m"] == "DeadMasterAndSomeReplicas"


def test_unreachable_master_with_lagging_replicas_if_all_replicas_lag() -> None:
    servers = (server("m", "", LOST), server("a", "m", LAGGING), server("b", "m", LAGGING))
    assert codes(*servers) == {"m": "UnreachableMasterWithLaggingReplicas"}


def test_lag_counts_only_if_known_and_above_the_threshold() -> None:
    for lag_seconds in (10, None):
        replica = server("a", "m", replication_lag_seconds=lag_seconds)
        assert codes(server("m", "", LOST), replica) == {"m": "UnreachableMaster"}


def test_replicas_do_not_count_as_lagging_if_all_are_delayed() -> None:
    delayed = {"replication_lag_seconds": 600, "sql_delay_seconds": 600}
    master, delayed_replica, lagging_replica = (
        server("m", "", LOST),
        server("a", "m", delayed),
        server("b", "m", LAGGING),
    )
    assert codes(master, delayed_replica) == {"m": "UnreachableMaster"}
    assert codes(master, delayed_replica, lagging_replica) == {"m": "UnreachableMasterWithLaggingReplicas"}


def test_unreachable_master_if_a_replica_still_replicates() -> None:
    servers = (
        server("m", "", LOST),
        server("a", "m"),
        server("b", "m", RECEIVER_STOPPED),
        server("c", "m", LOST),
    )
    assert codes(*servers)["m"] == "UnreachableMaster"


def test_unreachable_master_if_the_check_partly_fails_and_a_replica_cannot_connect() -> None:
    servers = (server("m", "", PARTIAL), server("a", "m"), server("b", "m", CANNOT_CONNECT))
    assert codes(*servers)["m"] == "UnreachableMaster"


def test_a_partly_failed_check_is_not_a_finding_if_no_replica_fails_to_connect() -> None:
    assert codes(server("m", "", PARTIAL), server("a", "m"), server("b", "m", RECEIVER_STOPPED)) == {}


def test_a_semi_sync_master_with_too_few_clients_is_suspected_of_being_locked() -> None:
    master = server("m", "", SEMI_SYNC, semi_sync_master_wait_count=2, semi_sync_master_clients=1)
    assert codes(master, server("a", "m")) == {"m": "LockedSemiSyncMasterHypothesis"}


@pytest.mark.parametrize(
    ("stale_seconds", "locked_after", "code"),
    [
        (10.0, 0, "LockedSemiSyncMasterHypothesis"),
        (10.5, 0, "LockedSemiSyncMaster"),  # as ReasonableReplicationLagSeconds
        (10.5, 30, "LockedSemiSyncMasterHypothesis"),
        (30.5, 30, "LockedSemiSyncMaster"),
    ],
)
def test_a_semi_sync_master_is_locked_once_its_binlog_position_stalls(
    stale_seconds: float, locked_after: int, code: str
) -> None:
    facts = {"semi_sync_master_wait_count": 1, "binlog_coordinates_stale_seconds": stale_seconds}
    policy = AnalysisPolicy(reasonable_locked_semi_sync_master_seconds=locked_after)
    assert codes(server("m", "", SEMI_SYNC, facts), server("a", "m"), policy=policy) == {"m": code}


def test_a_semi_sync_lock_is_suspected_even_if_the_last_check_failed() -> None:
    facts = {**PARTIAL, **SEMI_SYNC, "semi_sync_master_wait_count": 1}
    assert codes(server("m", "", facts), server("a", "m")) == {"m": "LockedSemiSyncMasterHypothesis"}


@pytest.mark.parametrize(
    "facts",
    [
        {"semi_sync_master_wait_count": 0},
        {"semi_sync_master_wait_count": 1, "semi_sync_master_clients": 1},
        {"semi_sync_master_wait_count": 1, "semi_sync_master_status": False},
        {"semi_sync_master_wait_count": 1, "semi_sync_master_enabled": False},
    ],
)
def test_a_master_is_not_locked_with_enough_clients_or_inactive_semi_sync(facts: dict[str, Any]) -> None:
    assert codes(server("m", "", {**SEMI_SYNC, **facts}), server("a", "m")) == {}


def test_too_many_semi_sync_replicas_only_if_an_exact_count_is_enforced() -> None:
    master = server("m", "", SEMI_SYNC, semi_sync_master_wait_count=1, semi_sync_master_clients=2)
    exact = AnalysisPolicy(enforce_exact_semi_sync=True)
    assert codes(master, server("a", "m"), policy=exact) == {"m": "MasterWithTooManySemiSyncReplicas"}
    assert codes(master, server("a", "m")) == {}


def test_a_read_only_master_is_a_problem_only_if_its_recovery_is_enabled() -> None:
    master, repairing = server("m", read_only=True), AnalysisPolicy(recover_non_writeable_master=True)
    code = "NoWriteableMasterStructureWarning"
    assert codes(master, server("a", "m"), policy=repairing) == {"m": code}
    assert codes(master, server("a", "m")) == {}
    stopped = codes(master, server("a", "m", RECEIVER_STOPPED), policy=repairing)
    assert stopped == {"m": "MasterSingleReplicaNotReplicating"}


def test_a_master_is_reported_if_its_only_replica_does_not_replicate() -> None:
    assert codes(server("m"), server("a", "m", APPLIER_STOPPED)) == {"m": "MasterSingleReplicaNotReplicating"}


def test_a_master_is_reported_if_its_only_replica_is_unreachable() -> None:
    assert codes(server("m"), server("a", "m", LOST)) == {"m": "MasterSingleReplicaDead"}


def test_a_master_is_reported_if_no_replica_replicates() -> None:
    servers = (server("m"), server("a", "m", APPLIER_STOPPED), server("b", "m", RECEIVER_STOPPED))
    assert codes(*servers) == {"m": "AllMasterReplicasNotReplicating"}


def test_a_master_is_reported_if_its_replicas_are_stopped_or_unreachable() -> None:
    servers = (server("m"), server("a", "m", LOST), server("b", "m", RECEIVER_STOPPED))
    assert codes(*servers) == {"m": "AllMasterReplicasNotReplicatingOrDead"}


def test_a_master_with_several_replicas_that_are_all_unreachable_has_no_finding() -> None:
    assert codes(server("m"), server("a", "m", LOST), server("b", "m", LOST)) == {}


def test_one_stopped_replica_among_several_is_not_a_failure() -> None:
    assert codes(server("m"), server("a", "m", RECEIVER_STOPPED), server("b", "m")) == {}


def test_a_detached_or_reset_server_is_a_master() -> None:
    for hostname in ("//m", "_"):
        detached = server("a", "m", LOST, master_key=InstanceKey(hostname, 3306))
        assert codes(detached) == {"a": "DeadMasterWithoutReplicas"}


# Co-masters: c and m replicate from each other, r from m


def co_masters(*m: dict[str, Any], c: dict[str, Any] = OK, r: dict[str, Any] = OK) -> dict[str, str]:
    return codes(server("m", "c", *m), server("c", "m", c), server("r", "m", r))


def test_dead_co_master_if_no_replica_replicates() -> None:
    assert co_masters(LOST, c=RECEIVER_STOPPED, r=RECEIVER_STOPPED)["m"] == "DeadCoMaster"


def test_dead_co_master_and_some_replicas_if_some_are_unreachable() -> None:
    assert co_masters(LOST, c=RECEIVER_STOPPED, r=LOST)["m"] == "DeadCoMasterAndSomeReplicas"


def test_unreachable_co_master_if_a_replica_still_replicates() -> None:
    assert co_masters(LOST, r=RECEIVER_STOPPED)["m"] == "UnreachableCoMaster"


def test_a_partly_failed_check_of_a_co_master_is_not_a_finding() -> None:
    assert "m" not in co_masters(PARTIAL)


def test_a_co_master_is_reported_if_no_replica_replicates() -> None:
    assert co_masters(c=RECEIVER_STOPPED, r=RECEIVER_STOPPED) == {"m": "AllCoMasterReplicasNotReplicating"}


def test_a_co_master_down_with_all_replicas_is_reported_as_an_intermediate_master() -> None:
    assert co_masters(LOST, c=LOST, r=LOST)["m"] == "DeadIntermediateMasterAndReplicas"


def test_a_server_that_replicates_from_its_own_replica_is_a_co_master() -> None:
    # This happens in the middle of a change, when the two servers were polled at different times.
    entry = finding("m", server("m", "c", LOST), server("c", "m", RECEIVER_STOPPED))
    assert entry.is_co_master
    assert not entry.is_master


# Intermediate masters: i replicates from m, and has replicas a and b


def codes_with_master(*servers: Any) -> dict[str, str]:
    return codes(server("m"), server("n", "m"), *servers)


def test_dead_intermediate_master_whose_only_replica_cannot_connect() -> None:
    assert codes_with_master(server("i", "m", LOST), server("a", "i", CANNOT_CONNECT)) == {
        "i": "DeadIntermediateMasterWithSingleReplicaFailingToConnect"
    }


def test_dead_intermediate_master_whose_only_replica_does_not_replicate() -> None:
    for fault in (RECEIVER_STOPPED, {**CANNOT_CONNECT, **APPLIER_STOPPED}):
        assert codes_with_master(server("i", "m", LOST), server("a", "i", fault)) == {
            "i": "DeadIntermediateMasterWithSingleReplica"
        }


def test_dead_intermediate_master_if_no_replica_replicates() -> None:
    replicas = (server("a", "i", RECEIVER_STOPPED), server("b", "i", CANNOT_CONNECT))
    assert codes_with_master(server("i", "m", LOST), *replicas) == {"i": "DeadIntermediateMaster"}


def test_dead_intermediate_master_and_some_replicas_if_some_are_unreachable() -> None:
    replicas = (server("a", "i", RECEIVER_STOPPED), server("b", "i", LOST))
    assert codes_with_master(server("i", "m", LOST), *replicas) == {
        "i": "DeadIntermediateMasterAndSomeReplicas"
    }


def test_dead_intermediate_master_and_replicas_if_all_are_unreachable() -> None:
    assert codes_with_master(server("i", "m", LOST), server("a", "i", LOST)) == {
        "i": "DeadIntermediateMasterAndReplicas"
    }


def test_unreachable_intermediate_master_with_lagging_replicas() -> None:
    assert codes_with_master(server("i", "m", LOST), server("a", "i", LAGGING)) == {
        "i": "UnreachableIntermediateMasterWithLaggingReplicas"
    }


def test_unreachable_intermediate_master_if_a_replica_still_replicates() -> None:
    assert codes_with_master(server("i", "m", LOST), server("a", "i"), server("b", "i", CANNOT_CONNECT)) == {
        "i": "UnreachableIntermediateMaster"
    }
    assert codes_with_master(server("i", "m", PARTIAL), server("a", "i")) == {}


def test_an_intermediate_master_is_reported_if_no_replica_can_connect() -> None:
    for other in (CANNOT_CONNECT, LOST):
        assert codes_with_master(
            server("i", "m"), server("a", "i", CANNOT_CONNECT), server("b", "i", other)
        ) == {"i": "AllIntermediateMasterReplicasFailingToConnectOrDead"}


def test_an_intermediate_master_is_reported_if_no_replica_replicates() -> None:
    expected = {"i": "AllIntermediateMasterReplicasNotReplicating"}
    assert codes_with_master(server("i", "m"), server("a", "i", RECEIVER_STOPPED)) == expected
    assert codes_with_master(server("i", "m"), server("a", "i", CANNOT_CONNECT)) == expected
    pair = (server("a", "i", CANNOT_CONNECT), server("b", "i", RECEIVER_STOPPED))
    assert codes_with_master(server("i", "m"), *pair) == expected


def test_an_intermediate_master_whose_replicas_are_all_unreachable_has_no_finding() -> None:
    assert codes_with_master(server("i", "m"), server("a", "i", LOST)) == {}


# Replicas


def test_a_binlog_server_that_cannot_connect_is_reported() -> None:
    binlog_server = server("a", "m", CANNOT_CONNECT, version="2.5.1-maxscale")
    assert codes(server("m"), server("n", "m"), binlog_server) == {
        "a": "BinlogServerFailingToConnectToMaster"
    }


def test_a_first_tier_replica_that_cannot_connect_is_reported() -> None:
    assert codes(server("m"), server("n", "m"), server("a", "m", CANNOT_CONNECT)) == {
        "a": "FirstTierReplicaFailingToConnectToMaster"
    }


def test_a_second_tier_replica_that_cannot_connect_is_not_reported() -> None:
    assert codes_with_master(server("i", "m"), server("j", "i"), server("a", "i", CANNOT_CONNECT)) == {}


def test_an_unreachable_leaf_replica_is_not_a_failure() -> None:
    assert codes(server("m"), server("a", "m"), server("b", "m", LOST)) == {}


# Members of a replication group


def member(name: str, role: str, *faults: dict[str, Any], source: str = "") -> Any:
    group = {"replication_group_name": "g", "replication_group_member_state": "ONLINE"}
    facts = {"replication_group_member_role": role, "replication_group_primary_key": key("p")}
    return server(name, source, group, facts, *faults)


@pytest.mark.parametrize("role", ["PRIMARY", "SECONDARY"])
def test_a_dead_group_member_is_reported_if_no_replica_replicates(role: str) -> None:
    servers = (member("p", role, LOST), server("a", "p", RECEIVER_STOPPED))
    assert codes(*servers) == {"p": "DeadReplicationGroupMemberWithReplicas"}
    assert finding("p", *servers).is_master == (role == "PRIMARY")


def test_no_other_problem_is_reported_for_group_members() -> None:
    assert codes(member("p", "PRIMARY", LOST), member("s", "SECONDARY", LOST)) == {}
    assert codes(member("p", "PRIMARY"), server("a", "p", RECEIVER_STOPPED)) == {}
    assert codes(member("p", "PRIMARY", LOST), server("a", "p")) == {}


def test_an_offline_group_member_is_analyzed_like_any_other_server() -> None:
    offline = member("p", "PRIMARY", LOST, {"replication_group_member_state": "OFFLINE"})
    assert codes(offline, server("a", "p", RECEIVER_STOPPED)) == {"p": "DeadMaster"}


# The table itself


def test_the_table_lists_its_codes_in_declaration_order() -> None:
    listed = [row.code for row in PROBLEMS]
    declared = list(AnalysisCode)
    at_7 = listed.index(AnalysisCode.UNREACHABLE_MASTER) + 1
    assert listed[at_7] is AnalysisCode.UNREACHABLE_MASTER
    rest = [
        code for code in listed[:at_7] + listed[at_7 + 1 :] if code is not AnalysisCode.NO_WRITEABLE_MASTER
    ]
    assert rest == [code for code in declared if code in rest]
    assert len(listed) == 30  # 29 rows, one of which has two codes


@pytest.mark.parametrize(
    ("code", "emergency", "is_detected", "recovery"),
    [
        ("DeadMasterWithoutReplicas", Emergency.NONE, False, RecoveryKind.NONE),
        ("DeadMaster", Emergency.NONE, True, RecoveryKind.DEAD_MASTER),
        ("DeadMasterAndReplicas", Emergency.REREAD_SOURCE, True, RecoveryKind.NONE),
        ("DeadMasterAndSomeReplicas", Emergency.NONE, True, RecoveryKind.DEAD_MASTER),
        ("UnreachableMasterWithLaggingReplicas", Emergency.RESTART_RECEIVERS, True, RecoveryKind.NONE),
        ("UnreachableMaster", Emergency.REREAD_MASTER_AND_REPLICAS, True, RecoveryKind.NONE),
        ("LockedSemiSyncMaster", Emergency.NONE, True, RecoveryKind.LOCKED_SEMI_SYNC),
        ("LockedSemiSyncMasterHypothesis", Emergency.RECORD_COORDINATES, False, RecoveryKind.NONE),
        ("MasterWithTooManySemiSyncReplicas", Emergency.NONE, True, RecoveryKind.EXACT_SEMI_SYNC),
        ("NoWriteableMasterStructureWarning", Emergency.NONE, True, RecoveryKind.SET_WRITEABLE),
        ("MasterSingleReplicaNotReplicating", Emergency.NONE, False, RecoveryKind.NONE),
        ("MasterSingleReplicaDead", Emergency.NONE, False, RecoveryKind.NONE),
        ("AllMasterReplicasNotReplicating", Emergency.REREAD_MASTER, True, RecoveryKind.NONE),
        ("AllMasterReplicasNotReplicatingOrDead", Emergency.REREAD_MASTER, True, RecoveryKind.NONE),
        ("DeadCoMaster", Emergency.NONE, True, RecoveryKind.DEAD_CO_MASTER),
        ("DeadCoMasterAndSomeReplicas", Emergency.NONE, True, RecoveryKind.DEAD_CO_MASTER),
        ("UnreachableCoMaster", Emergency.NONE, False, RecoveryKind.NONE),
        ("AllCoMasterReplicasNotReplicating", Emergency.NONE, False, RecoveryKind.NONE),
        (
            "DeadIntermediateMasterWithSingleReplicaFailingToConnect",
            Emergency.NONE,
            True,
            RecoveryKind.DEAD_INTERMEDIATE_MASTER,
        ),
        ("DeadIntermediateMasterWithSingleReplica", Emergency.NONE, False, RecoveryKind.NONE),
        ("DeadIntermediateMaster", Emergency.NONE, True, RecoveryKind.DEAD_INTERMEDIATE_MASTER),
        (
            "DeadIntermediateMasterAndSomeReplicas",
            Emergency.NONE,
            True,
            RecoveryKind.DEAD_INTERMEDIATE_MASTER,
        ),
        ("DeadIntermediateMasterAndReplicas", Emergency.NONE, True, RecoveryKind.NONE),
        (
            "UnreachableIntermediateMasterWithLaggingReplicas",
            Emergency.RESTART_RECEIVERS,
            True,
            RecoveryKind.NONE,
        ),
        ("UnreachableIntermediateMaster", Emergency.NONE, False, RecoveryKind.NONE),
        (
            "AllIntermediateMasterReplicasFailingToConnectOrDead",
            Emergency.NONE,
            True,
            RecoveryKind.DEAD_INTERMEDIATE_MASTER,
        ),
        ("AllIntermediateMasterReplicasNotReplicating", Emergency.NONE, False, RecoveryKind.NONE),
        ("BinlogServerFailingToConnectToMaster", Emergency.NONE, False, RecoveryKind.NONE),
        ("FirstTierReplicaFailingToConnectToMaster", Emergency.REREAD_SOURCE, False, RecoveryKind.NONE),
    ],
)
def test_each_code_has_the_expected_emergency_action_and_recovery(
    code: str, emergency: Emergency, is_detected: bool, recovery: RecoveryKind
) -> None:
    rows = [row for row in PROBLEMS if row.code.value == code]
    assert rows
    for row in rows:
        assert (row.emergency, row.is_detected, row.recovery) == (emergency, is_detected, recovery)
        assert row.description
