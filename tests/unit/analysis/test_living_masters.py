"""Failures of a master that is up but unusable, and how each is told apart from similar conditions."""

from __future__ import annotations

from typing import Any

import pytest

from services.analysis import LIVING_MASTER_PROBLEMS, AnalysisPolicy
from services.config.recovery_keys import LIVING_MASTER_FAILURES
from services.model.commit_wait import CommitWait, StuckCommitDetector, WaitCause, WaitingSession
from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.poll_reports import DeltaReport
from services.model.topology.merging import merge, merge_difference
from tests.support.messages import mentions
from tests.unit.analysis.builders import (
    APPLIER_STOPPED,
    CANNOT_CONNECT,
    DENIED,
    LOST,
    RECEIVER_STOPPED,
    codes,
    finding,
    key,
    server,
)

UP = {"uptime_seconds": 3600}
POLL_HANGS = {**LOST, "last_check_outcome": CheckOutcome.FAILED}
TOO_MANY = {**LOST, "last_check_outcome": CheckOutcome.REJECTED, "last_check_errno": 1040}


def stuck(cause: WaitCause = WaitCause.SERVER, seconds: int = 10) -> dict[str, Any]:
    return {"commit_wait": CommitWait(cause, 2, seconds)}


def test_the_configuration_lists_the_same_codes_as_the_analysis() -> None:
    assert (
        tuple(dict.fromkeys(problem.code.value for problem in LIVING_MASTER_PROBLEMS))
        == LIVING_MASTER_FAILURES
    )


# Stuck commits


@pytest.mark.parametrize("check", [{}, POLL_HANGS])
def test_stuck_commits_are_an_actionable_failure(check: dict[str, Any]) -> None:
    """When the disk is full, polls of the master hang as well."""
    entry = finding("m", server("m", "", check, stuck()), server("a", "m"))
    assert entry.analysis.value == "MasterWithStuckCommits"
    assert (entry.actionable, entry.is_detected) == (True, True)
    assert mentions(entry.reasons[-1], "2 connections", "COMMIT")


def test_stuck_commits_are_reported_even_if_no_replica_replicates() -> None:
    servers = (
        server("m", "", UP, stuck()),
        server("a", "m", APPLIER_STOPPED),
        server("b", "m", APPLIER_STOPPED),
    )
    assert codes(*servers) == {"m": "MasterWithStuckCommits"}


def test_commits_stuck_for_less_than_the_configured_time_are_not_reported() -> None:
    servers = (server("m", "", stuck(seconds=9)), server("a", "m"))
    assert codes(*servers) == {}
    assert codes(*servers, policy=AnalysisPolicy(stuck_commit_seconds=9)) == {"m": "MasterWithStuckCommits"}


@pytest.mark.parametrize(
    ("cause", "described"),
    [(WaitCause.ACKNOWLEDGEMENT, "a semi-sync acknowledgement"), (WaitCause.READ_LOCK, "a global read lock")],
)
def test_commits_waiting_for_a_lock_or_an_acknowledgement_are_not_actionable(
    cause: WaitCause, described: str
) -> None:
    entry = finding("m", server("m", "", stuck(cause)), server("a", "m"))
    assert entry.analysis.value == "MasterWithStuckCommits"
    assert described in entry.description
    assert not entry.actionable


@pytest.mark.parametrize("replica", [{}, LOST])
def test_a_missing_acknowledgement_always_comes_with_a_command(replica: dict[str, Any]) -> None:
    entry = finding("m", server("m", "", stuck(WaitCause.ACKNOWLEDGEMENT)), server("a", "m", replica))
    assert any("`orchestray -c disable-semi-sync-master -i m" in reason for reason in entry.reasons)


def test_an_unreachable_master_is_dead_even_if_its_commits_were_stuck_before() -> None:
    servers = (server("m", "", LOST, stuck()), server("a", "m", CANNOT_CONNECT))
    assert codes(*servers)["m"] == "DeadMaster"


def test_too_few_semi_sync_replicas_have_their_own_code() -> None:
    semi_sync = {
        "semi_sync_master_enabled": True,
        "semi_sync_master_status": True,
        "semi_sync_master_wait_count": 1,
    }
    master = server(
        "m", "", semi_sync, stuck(WaitCause.ACKNOWLEDGEMENT), binlog_coordinates_stale_seconds=11.0
    )
    assert codes(master, server("a", "m"))["m"] == "LockedSemiSyncMaster"


# Detecting stuck commits from successive samples of the sessions

SERVER, READ_LOCK, ACKNOWLEDGEMENT = WaitCause.SERVER, WaitCause.READ_LOCK, WaitCause.ACKNOWLEDGEMENT


def waiting(*sessions: int, cause: WaitCause = SERVER, seconds: int = 99) -> dict[int, WaitingSession]:
    return {session: WaitingSession(cause, seconds) for session in sessions}


def test_an_idle_master_has_no_commit_wait() -> None:
    detector = StuckCommitDetector()
    assert [detector.seen({}, "u:1-9", at) for at in (0.0, 30.0)] == [None, None]


def test_the_wait_time_grows_only_while_no_transaction_is_committed() -> None:
    detector = StuckCommitDetector()
    assert detector.seen(waiting(1), "u:1-9", 0.0) == CommitWait(SERVER, 1, 0)
    assert detector.seen(waiting(1, 2), "u:1-9", 12.0) == CommitWait(SERVER, 2, 12)
    assert detector.seen(waiting(1, 2), "u:1-10", 13.0) == CommitWait(SERVER, 2, 0), "one was added"
    assert detector.seen(waiting(2), "u:1-10", 20.0) == CommitWait(SERVER, 1, 7)


def test_without_gtid_a_session_that_stopped_waiting_resets_the_wait_time() -> None:
    detector = StuckCommitDetector()
    detector.seen(waiting(1, 2), "", 0.0)
    assert detector.seen(waiting(1, 3), "", 10.0) == CommitWait(SERVER, 2, 0)
    assert detector.seen(waiting(1, 3, 4), "", 20.0) == CommitWait(SERVER, 3, 10)


def test_a_session_that_commits_repeatedly_is_not_stuck() -> None:
    """With sql_log_bin = 0, its commits add no transaction to the GTID set."""
    detector = StuckCommitDetector()
    detector.seen(waiting(1, seconds=0), "u:1-9", 0.0)
    assert detector.seen(waiting(1, seconds=0), "u:1-9", 30.0) == CommitWait(SERVER, 1, 1)


def test_the_root_cause_is_reported_if_sessions_wait_for_different_reasons() -> None:
    detector, lock = StuckCommitDetector(), waiting(3, cause=READ_LOCK)
    found = detector.seen({**waiting(1), **waiting(2, cause=ACKNOWLEDGEMENT), **lock}, "u:1", 0.0)
    assert found == CommitWait(ACKNOWLEDGEMENT, 1, 0)
    assert detector.seen({**waiting(1), **lock}, "u:1", 0.0) == CommitWait(SERVER, 1, 0)


# Too many connections


@pytest.mark.parametrize("replica", [{}, CANNOT_CONNECT, RECEIVER_STOPPED, LOST])
def test_a_master_that_refuses_for_too_many_connections_is_not_dead(replica: dict[str, Any]) -> None:
    entry = finding("m", server("m", "", TOO_MANY), server("a", "m", replica))
    assert entry.analysis.value == "MasterWithTooManyConnections"
    assert mentions(entry.reasons[-1], "max_connections", "kill")


@pytest.mark.parametrize("errno", [1203, 1226, 1045])
def test_an_error_specific_to_the_monitoring_account_is_not_too_many_connections(errno: int) -> None:
    refused = {**DENIED, "last_check_outcome": CheckOutcome.REJECTED, "last_check_errno": errno}
    assert codes(server("m", "", refused), server("a", "m")) == {"m": "UnreachableMaster"}


def test_refused_connections_are_detected_while_the_poll_connection_still_works() -> None:
    assert codes(server("m", is_refusing_connections=True), server("a", "m")) == {
        "m": "MasterWithTooManyConnections"
    }


def test_too_many_connections_is_detected_from_a_replicas_error_1040() -> None:
    refused = {**CANNOT_CONNECT, "last_io_errno": 1040}
    assert (
        codes(server("m"), server("a", "m", refused), server("b", "m"))["m"] == "MasterWithTooManyConnections"
    )


def test_refusals_count_only_between_two_polls_without_a_restart() -> None:
    def poll(known: Instance | None, refused: int) -> Instance:
        read = Instance(key=key("m"), refused_connections=refused)
        return merge(
            known, Observation(key=key("m"), outcome=CheckOutcome.OK, instance=read), now=9.0, utc=""
        )

    first = poll(None, 7)
    assert not first.is_refusing_connections, "it may have been long ago"
    assert not poll(first, 7).is_refusing_connections
    refusing = poll(first, 8)
    assert refusing.is_refusing_connections
    assert not poll(refusing, 0).is_refusing_connections, "it was restarted"
    same = DeltaReport(1, 1, 0.0, 0.0, 5, None)
    assert not merge_difference(refusing, same, now=9.0, utc="").is_refusing_connections


# Cut off from its replicas


@pytest.mark.parametrize("replicas", ["a", "ab"])
def test_a_reachable_master_that_no_replica_can_reach_is_cut_off(replicas: str) -> None:
    entry = finding("m", server("m", "", UP), *(server(name, "m", CANNOT_CONNECT) for name in replicas))
    assert entry.analysis.value == "MasterCutOffFromReplicas"
    assert any("`orchestray -c restart-replica -i " in reason for reason in entry.reasons)
    assert entry.actionable
    assert any(mentions(reason, "network error", "2003", "a:3306") for reason in entry.reasons)


@pytest.mark.parametrize(
    "other",
    [
        {},
        RECEIVER_STOPPED,
        LOST,
        {**CANNOT_CONNECT, "last_io_errno": 1045},
        {**CANNOT_CONNECT, "last_io_errno": None},
    ],
)
def test_a_master_is_not_cut_off_unless_every_replica_has_a_network_error(other: dict[str, Any]) -> None:
    found = codes(server("m", "", UP), server("a", "m", CANNOT_CONNECT), server("b", "m", other))
    assert found.get("m") != "MasterCutOffFromReplicas"


def test_a_master_is_not_cut_off_before_replicas_could_retry_after_its_restart() -> None:
    replicas = (server("a", "m", CANNOT_CONNECT), server("b", "m", CANNOT_CONNECT))
    assert codes(server("m", uptime_seconds=60), *replicas)["m"] == "AllMasterReplicasNotReplicating"


def test_an_old_error_on_a_running_io_thread_is_not_a_partition() -> None:
    stopped = {**CANNOT_CONNECT, "receiver_state": ThreadState.RUNNING}
    assert codes(server("m", "", UP), server("a", "m", stopped)) == {}
