"""Failures of a master that lives: each told apart from what looks like it."""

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
from tests.unit.analysis.stories import (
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


def test_the_configuration_knows_the_codes() -> None:
    assert tuple(dict.fromkeys(one.code.value for one in LIVING_MASTER_PROBLEMS)) == LIVING_MASTER_FAILURES


# Stuck commits


@pytest.mark.parametrize("check", [{}, POLL_HANGS])
def test_commits_that_do_not_end_are_a_failure_that_may_be_acted_upon(check: dict[str, Any]) -> None:
    """With a full disk the polls of it hang as well."""
    entry = finding("m", server("m", "", check, stuck()), server("a", "m"))
    assert entry.analysis.value == "MasterWithStuckCommits"
    assert (entry.actionable, entry.is_detected) == (True, True)
    assert mentions(entry.reasons[-1], "2 connections", "COMMIT")


def test_so_they_are_if_nothing_replicates_either() -> None:
    servers = (
        server("m", "", UP, stuck()),
        server("a", "m", APPLIER_STOPPED),
        server("b", "m", APPLIER_STOPPED),
    )
    assert codes(*servers) == {"m": "MasterWithStuckCommits"}


def test_for_less_than_the_configured_time_they_are_none() -> None:
    servers = (server("m", "", stuck(seconds=9)), server("a", "m"))
    assert codes(*servers) == {}
    assert codes(*servers, policy=AnalysisPolicy(stuck_commit_seconds=9)) == {"m": "MasterWithStuckCommits"}


@pytest.mark.parametrize(
    ("cause", "described"),
    [(WaitCause.ACKNOWLEDGEMENT, "a semi-sync acknowledgement"), (WaitCause.READ_LOCK, "a global read lock")],
)
def test_another_master_would_not_help_against_a_lock_or_a_missing_acknowledgement(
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


def test_a_master_that_does_not_answer_is_dead_whatever_was_stuck_before() -> None:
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


# Telling them apart: several looks at the sessions

SERVER, READ_LOCK, ACKNOWLEDGEMENT = WaitCause.SERVER, WaitCause.READ_LOCK, WaitCause.ACKNOWLEDGEMENT


def waiting(*sessions: int, cause: WaitCause = SERVER, seconds: int = 99) -> dict[int, WaitingSession]:
    return {session: WaitingSession(cause, seconds) for session in sessions}


def test_an_idle_master_has_no_session_that_commits() -> None:
    watch = StuckCommitDetector()
    assert [watch.seen({}, "u:1-9", at) for at in (0.0, 30.0)] == [None, None]


def test_the_time_counts_while_no_transaction_is_added() -> None:
    watch = StuckCommitDetector()
    assert watch.seen(waiting(1), "u:1-9", 0.0) == CommitWait(SERVER, 1, 0)
    assert watch.seen(waiting(1, 2), "u:1-9", 12.0) == CommitWait(SERVER, 2, 12)
    assert watch.seen(waiting(1, 2), "u:1-10", 13.0) == CommitWait(SERVER, 2, 0), "one was added"
    assert watch.seen(waiting(2), "u:1-10", 20.0) == CommitWait(SERVER, 1, 7)


def test_without_gtid_a_session_that_got_on_shows_that_commits_end() -> None:
    watch = StuckCommitDetector()
    watch.seen(waiting(1, 2), "", 0.0)
    assert watch.seen(waiting(1, 3), "", 10.0) == CommitWait(SERVER, 2, 0)
    assert watch.seen(waiting(1, 3, 4), "", 20.0) == CommitWait(SERVER, 3, 10)


def test_a_session_that_commits_again_and_again_is_not_stuck() -> None:
    """With sql_log_bin = 0 it adds no transaction that could be seen."""
    watch = StuckCommitDetector()
    watch.seen(waiting(1, seconds=0), "u:1-9", 0.0)
    assert watch.seen(waiting(1, seconds=0), "u:1-9", 30.0) == CommitWait(SERVER, 1, 1)


def test_of_several_causes_the_one_that_explains_the_others_counts() -> None:
    watch, lock = StuckCommitDetector(), waiting(3, cause=READ_LOCK)
    found = watch.seen({**waiting(1), **waiting(2, cause=ACKNOWLEDGEMENT), **lock}, "u:1", 0.0)
    assert found == CommitWait(ACKNOWLEDGEMENT, 1, 0)
    assert watch.seen({**waiting(1), **lock}, "u:1", 0.0) == CommitWait(SERVER, 1, 0)


# Too many connections


@pytest.mark.parametrize("replica", [{}, CANNOT_CONNECT, RECEIVER_STOPPED, LOST])
def test_a_master_that_refuses_for_too_many_connections_is_not_dead(replica: dict[str, Any]) -> None:
    entry = finding("m", server("m", "", TOO_MANY), server("a", "m", replica))
    assert entry.analysis.value == "MasterWithTooManyConnections"
    assert mentions(entry.reasons[-1], "max_connections", "kill")


@pytest.mark.parametrize("errno", [1203, 1226, 1045])
def test_a_limit_of_our_account_is_not_one_of_the_server(errno: int) -> None:
    refused = {**DENIED, "last_check_outcome": CheckOutcome.REJECTED, "last_check_errno": errno}
    assert codes(server("m", "", refused), server("a", "m")) == {"m": "UnreachableMaster"}


def test_a_connection_that_is_held_shows_that_others_are_refused() -> None:
    assert codes(server("m", is_refusing_connections=True), server("a", "m")) == {
        "m": "MasterWithTooManyConnections"
    }


def test_so_does_a_replica_that_is_refused() -> None:
    refused = {**CANNOT_CONNECT, "last_io_errno": 1040}
    assert (
        codes(server("m"), server("a", "m", refused), server("b", "m"))["m"] == "MasterWithTooManyConnections"
    )


def test_refusals_count_between_two_polls_of_one_run() -> None:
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
    same = DeltaReport(1, 1, 0.0, 0.0, 5, ())
    assert not merge_difference(refusing, same, now=9.0, utc="").is_refusing_connections


# Cut off from its replicas


@pytest.mark.parametrize("replicas", ["a", "ab"])
def test_a_master_that_we_reach_and_its_replicas_do_not(replicas: str) -> None:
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
def test_one_replica_that_shows_something_else_and_it_is_not_cut_off(other: dict[str, Any]) -> None:
    found = codes(server("m", "", UP), server("a", "m", CANNOT_CONNECT), server("b", "m", other))
    assert found.get("m") != "MasterCutOffFromReplicas"


def test_receivers_that_have_not_tried_again_since_its_start_show_nothing() -> None:
    replicas = (server("a", "m", CANNOT_CONNECT), server("b", "m", CANNOT_CONNECT))
    assert codes(server("m", uptime_seconds=60), *replicas)["m"] == "AllMasterReplicasNotReplicating"


def test_a_read_only_or_stopped_receiver_is_no_partition() -> None:
    stopped = {**CANNOT_CONNECT, "receiver_state": ThreadState.RUNNING}
    assert codes(server("m", "", UP), server("a", "m", stopped)) == {}
