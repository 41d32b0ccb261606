"""When a finding is actionable: see "Evidence" in docs/concepts/detection.md."""

from __future__ import annotations

from typing import Any

import pytest

from services.analysis import AnalysisPolicy
from services.analysis.evidence import format_obstacle
from services.model.channel import NETWORK_ERRNOS
from services.model.instance import CheckOutcome, ThreadState
from services.model.topology.tree import ClusterIdentity
from tests.support.findings import advice_of
from tests.support.messages import mentions
from tests.unit.analysis.builders import (
    APPLIER_STOPPED,
    CANNOT_CONNECT,
    DENIED,
    LOST,
    NOW,
    RECEIVER_STOPPED,
    codes,
    finding,
    key,
    server,
)

CONNECTION_FAILURES = [outcome for outcome in CheckOutcome if outcome.is_connection_failure]
ERROR_REPLIES = [
    outcome for outcome in CheckOutcome if outcome.has_replied and outcome is not CheckOutcome.OK
]


# A new connection is refused or times out, and an IO thread reports a network error


@pytest.mark.parametrize("outcome", CONNECTION_FAILURES)
def test_an_unreachable_master_is_actionable_if_a_replica_has_a_network_error(outcome: CheckOutcome) -> None:
    master = server("m", "", LOST, last_check_outcome=outcome, last_check_error="nobody listens")
    entry = finding("m", master, server("a", "m", CANNOT_CONNECT), server("b", "m", RECEIVER_STOPPED))
    assert entry.actionable
    assert entry.obstacles == ()
    counts = entry.count_replicas, entry.count_valid_replicas, entry.count_valid_replicating_replicas
    assert (*counts, entry.count_replicas_failing_to_connect_to_master) == (2, 2, 0, 1)
    check, replicas, receivers = entry.reasons
    assert mentions(check, "m:3306", "nobody listens")
    assert replicas == "2 of 2 replicas are reachable, and 1 cannot connect to it"
    assert mentions(receivers, "2003", "a:3306") and "b:3306" not in receivers


@pytest.mark.parametrize("outcome", [CheckOutcome.UNRESOLVED, CheckOutcome.NOT_MYSQL])
def test_an_unresolved_name_or_a_non_mysql_reply_is_not_evidence(outcome: CheckOutcome) -> None:
    master = server("m", "", LOST, last_check_outcome=outcome)
    entry = finding("m", master, server("a", "m", CANNOT_CONNECT))
    assert entry.analysis.value == "DeadMaster"
    assert not entry.actionable
    assert mentions(entry.obstacles[-1], "timed-out", outcome.value)
    assert entry.reasons[-2] == format_obstacle(entry.obstacles[-1])


@pytest.mark.parametrize("errno", sorted(NETWORK_ERRNOS))
def test_network_errors_are_evidence(errno: int) -> None:
    replica = server("a", "m", CANNOT_CONNECT, last_io_errno=errno)
    assert finding("m", server("m", "", LOST), replica).actionable


@pytest.mark.parametrize("errno", [0, 1040, 1045, 1129, 1130, 1236, 2026, 3159])
def test_an_io_thread_error_other_than_a_network_error_is_not_evidence(errno: int) -> None:
    entry = finding("m", server("m", "", LOST), server("a", "m", CANNOT_CONNECT, last_io_errno=errno))
    assert entry.analysis.value == "DeadMaster"
    assert not entry.actionable
    assert mentions(entry.obstacles[-1], "no replica", "network error")
    assert entry.reasons[-2] == format_obstacle(entry.obstacles[-1])


@pytest.mark.parametrize("fault", [RECEIVER_STOPPED, APPLIER_STOPPED])
def test_manually_stopped_replication_is_not_evidence(fault: dict[str, Any]) -> None:
    entry = finding("m", server("m", "", LOST), server("a", "m", fault), server("b", "m", fault))
    assert entry.analysis.value == "DeadMaster"
    assert not entry.actionable


def test_the_io_error_text_counts_only_if_the_error_number_is_unknown() -> None:
    text = {
        "last_io_error": "error connecting to master 'repl@m:3306'",
        "receiver_state": ThreadState.STOPPED,
    }
    lost = server("m", "", LOST)
    assert finding("m", lost, server("a", "m", text, last_io_errno=None)).actionable
    assert not finding("m", lost, server("a", "m", text, last_io_errno=0)).actionable


def test_a_replica_poll_from_before_the_master_was_last_seen_is_not_evidence() -> None:
    master = server("m", "", LOST, seen_at=NOW - 10)
    stale = server("a", "m", CANNOT_CONNECT, checked_at=NOW - 11, seen_at=NOW - 11)
    entry = finding("m", master, stale)
    assert entry.analysis.value == "DeadMaster"  # the code is still the one that orchestrator reports
    assert entry.count_replicas_failing_to_connect_to_master == 1
    assert not entry.actionable
    fresh = server("a", "m", CANNOT_CONNECT, checked_at=NOW - 10, seen_at=NOW - 10)
    assert finding("m", master, fresh).actionable


def test_an_unreachable_replica_is_not_evidence() -> None:
    lost = {**CANNOT_CONNECT, **LOST}
    entry = finding("m", server("m", "", LOST), server("a", "m", lost), server("b", "m", RECEIVER_STOPPED))
    assert entry.analysis.value == "DeadMasterAndSomeReplicas"
    assert not entry.actionable
    assert finding(
        "m", server("m", "", LOST), server("a", "m", lost), server("b", "m", CANNOT_CONNECT)
    ).actionable


def test_a_connected_io_thread_prevents_recovery_even_if_the_sql_thread_is_stopped() -> None:
    servers = (server("m", "", LOST), server("a", "m", CANNOT_CONNECT), server("b", "m", APPLIER_STOPPED))
    entry = finding("m", *servers)
    assert entry.analysis.value == "DeadMaster"
    assert not entry.actionable
    (obstacle,) = entry.obstacles
    assert mentions(obstacle, "still connected", "b:3306") and "a:3306" not in obstacle
    assert entry.reasons[-1] == format_obstacle(obstacle)


def test_a_failed_witness_overrides_io_threads_that_appear_connected() -> None:
    servers = (server("m", "", LOST), server("a", "m", RECEIVER_STOPPED), server("b", "m", APPLIER_STOPPED))
    assert not finding("m", *servers).actionable
    entry = finding("m", *servers, failed_witnesses={key("m")})
    assert entry.actionable
    assert any(mentions(reason, "restarted", "test") for reason in entry.reasons)
    assert not finding("m", *servers, failed_witnesses={key("x")}).actionable


def test_a_failed_witness_alone_is_not_enough() -> None:
    servers = (server("m", "", DENIED), server("a", "m", RECEIVER_STOPPED))
    assert not finding("m", *servers, failed_witnesses={key("m")}).actionable


# Any reply means that the server is up


@pytest.mark.parametrize("outcome", ERROR_REPLIES)
@pytest.mark.parametrize(
    "replicas", [[], [CANNOT_CONNECT], [RECEIVER_STOPPED, LOST], [LOST], [{"replication_lag_seconds": 99}]]
)
def test_a_master_that_returns_an_error_is_unreachable_not_dead(
    outcome: CheckOutcome, replicas: list[dict[str, Any]]
) -> None:
    master = server(
        "m", "", DENIED, last_check_outcome=outcome, last_check_error="(1040) Too many connections"
    )
    servers = (master, *(server(f"r{number}", "m", facts) for number, facts in enumerate(replicas)))
    entry = finding("m", *servers)
    assert entry.analysis.value == "UnreachableMaster"
    assert not entry.actionable
    assert entry.reasons[0] == "m:3306: (1040) Too many connections"
    assert "is up" in entry.description


def test_a_partly_failed_check_is_not_reported_while_the_replicas_are_healthy() -> None:
    failed = server("m", "", DENIED, last_check_outcome=CheckOutcome.FAILED, last_check_partial_success=True)
    assert codes(failed, server("a", "m")) == {}


def test_a_co_master_that_returns_an_error_is_unreachable_not_dead() -> None:
    lower = (server("c", "m", RECEIVER_STOPPED), server("r", "m", CANNOT_CONNECT))
    assert codes(server("m", "c", DENIED), *lower)["m"] == "UnreachableCoMaster"
    lost = (server("c", "m", LOST), server("r", "m", LOST))
    assert codes(server("m", "c", DENIED), *lost)["m"] == "UnreachableCoMaster"


@pytest.mark.parametrize("replicas", [[CANNOT_CONNECT], [RECEIVER_STOPPED], [LOST], [RECEIVER_STOPPED, LOST]])
def test_an_intermediate_master_that_returns_an_error_is_unreachable_not_dead(
    replicas: list[dict[str, Any]],
) -> None:
    lower = [server(f"r{number}", "i", facts) for number, facts in enumerate(replicas)]
    assert codes(server("m"), server("n", "m"), server("i", "m", DENIED), *lower) == {
        "i": "UnreachableIntermediateMaster"
    }


def test_a_group_member_that_returns_an_error_keeps_its_code_but_is_not_actionable() -> None:
    group = {"replication_group_name": "g", "replication_group_member_state": "ONLINE"}
    primary = server("p", "", DENIED, group, replication_group_member_role="PRIMARY")
    entry = finding("p", primary, server("a", "p", CANNOT_CONNECT))
    assert entry.analysis.value == "DeadReplicationGroupMemberWithReplicas"
    assert not entry.actionable
    assert any("is reachable" in obstacle for obstacle in entry.obstacles)


# Failing to connect is judged by the error number, if it is known


@pytest.mark.parametrize(
    ("facts", "is_failing"),
    [
        ({"last_io_errno": 2003}, True),
        ({"last_io_errno": 1045}, True),
        ({"last_io_errno": 1045, "receiver_state": ThreadState.STOPPED}, True),
        ({"last_io_errno": 4031}, True),  # it is retrying, whatever the error
        ({"last_io_errno": 1236, "receiver_state": ThreadState.STOPPED}, False),
        ({"last_io_errno": 0}, False),
        ({"last_io_errno": 2003, **APPLIER_STOPPED}, False),
        ({"last_io_errno": None}, True),
        ({"last_io_errno": None, "last_io_error": "ERROR x\ny CONNECTING to SOURCE 'm'"}, True),
        ({"last_io_errno": None, "last_io_error": "Fatal error 1236 from source"}, False),
    ],
)
def test_failing_to_connect_is_judged_by_thread_states_and_the_io_error(
    facts: dict[str, Any], is_failing: bool
) -> None:
    entry = finding("m", server("m", "", LOST), server("a", "m", {**CANNOT_CONNECT, **facts}))
    assert entry.count_replicas_failing_to_connect_to_master == int(is_failing)


# Other problems


def test_a_reachable_intermediate_master_is_actionable_only_on_a_replica_network_error() -> None:
    def found(errno: int) -> Any:
        replicas = [server(name, "i", CANNOT_CONNECT, last_io_errno=errno) for name in "ab"]
        seen = {"checked_at": NOW - 2, "seen_at": NOW - 2}
        return finding("i", server("m"), server("n", "m"), server("i", "m", seen), *replicas)

    for errno, actionable in ((2003, True), (1045, False)):
        entry = found(errno)
        assert entry.analysis.value == "AllIntermediateMasterReplicasFailingToConnectOrDead"
        assert entry.actionable is actionable


def test_a_read_only_master_is_actionable_without_evidence_from_replicas() -> None:
    policy = AnalysisPolicy(recover_non_writeable_master=True)
    assert finding("m", server("m", read_only=True), server("a", "m"), policy=policy).actionable


def test_a_finding_without_a_recovery_is_not_actionable_and_lists_no_obstacles() -> None:
    entry = finding("m", server("m", "", LOST), server("a", "m"))
    assert entry.analysis.value == "UnreachableMaster"
    assert not entry.actionable
    assert not entry.obstacles
    assert not any(reason.startswith("no recovery started") for reason in entry.reasons)


def test_a_dead_master_in_a_fragment_is_not_actionable() -> None:
    identity = ClusterIdentity(id="one", master_key=key("new"), deposed=frozenset({key("m")}))
    servers = (server("new"), server("m", "", LOST), server("a", "m", CANNOT_CONNECT))
    assert finding("m", *servers).actionable
    entry = finding("m", *servers, identities=(identity,))
    assert not entry.actionable
    assert entry.cluster_details.is_fragment
    assert "fragment" in entry.reasons[-1]


def test_a_deposed_master_is_never_advised_to_be_made_writable() -> None:
    identity = ClusterIdentity(id="one", master_key=key("new"), deposed=frozenset({key("m")}))
    servers = (server("new"), server("m", read_only=True), server("a", "m"))
    entry = finding("m", *servers, identities=(identity,))
    texts = " ".join([*entry.reasons, *advice_of(entry).values()])
    assert "set-writeable" not in texts
    assert "`orchestray -c rejoin -i m:3306`" in texts


def test_a_failure_under_maintenance_is_shown_and_not_acted_upon() -> None:
    servers = (server("m", "", LOST, maintenance="me: new disk"), server("a", "m", CANNOT_CONNECT))
    entry = finding("m", *servers)
    assert entry.analysis.value == "DeadMaster"
    assert (entry.actionable, entry.is_detected) == (False, False)
    (obstacle,) = entry.obstacles
    assert mentions(obstacle, "me: new disk", "`orchestray -c end-maintenance -i m:3306`")
    assert entry.reasons[-1] == format_obstacle(obstacle)
    replica = server("a", "m", CANNOT_CONNECT, maintenance="me: new disk")
    assert finding("m", server("m", "", LOST), replica).actionable, "it is not about the replica"


def test_reasons_name_a_few_replicas_of_many() -> None:
    replicas = [server(f"r{number:02}", "m", CANNOT_CONNECT) for number in range(40)]
    reasons = finding("m", server("m", "", LOST), *replicas).reasons
    assert reasons[-1].endswith("r03:3306, r04:3306 and 35 more")


def test_a_failed_witness_turns_a_hung_master_into_a_dead_master() -> None:
    """The master hangs, so the IO threads of all its replicas still appear to be connected."""
    silent = {**LOST, "last_check_outcome": CheckOutcome.SILENT}
    servers = (server("m", "", silent), server("a", "m"), server("b", "m"))
    entry = finding("m", *servers)
    assert (entry.analysis.value, entry.actionable) == ("UnreachableMaster", False)
    entry = finding("m", *servers, failed_witnesses={key("m")})
    assert (entry.analysis.value, entry.actionable) == ("DeadMaster", True)
    assert entry.count_valid_replicating_replicas == 2, "the counts still show the polled state"
    alive = finding(
        "m", server("m", ""), server("a", "m"), failed_witnesses={key("m")}, include_no_problem=True
    )
    assert not alive.actionable
