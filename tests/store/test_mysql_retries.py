"""Which errors are retried on a MySQL backend, and how often."""

from __future__ import annotations

import pytest

from services.config import Secret
from services.store.backend import MySQLBackend
from services.store.errors import StoreConflictError, StoreTimeoutError, StoreUnavailableError
from services.store.mysql_errors import (
    CONFLICTS,
    LOCK_WAIT,
    LOST,
    READ_ONLY,
    error_number,
    from_mysql,
)
from services.store.mysql_pool import ATTEMPTS, CONFLICT_ATTEMPTS, FailedAttempt

DIRECT = MySQLBackend(host="db", port=3306, database="d", user="u", password=Secret("p"))
PROXIED = MySQLBackend(
    host="db", port=3306, database="d", user="u", password=Secret("p"), rejects_read_only=True
)
AMPLE_SECONDS = 5.0


def attempts(
    number: int,
    backend: MySQLBackend = DIRECT,
    left: float = AMPLE_SECONDS,
    *,
    is_new: bool = False,
    committing: bool = False,
) -> int:
    """Count the attempts made if each fails with the same error, and check that pauses are short."""
    failed = FailedAttempt(number, is_new=is_new, committing=committing)
    for attempt in range(1, 100):
        pause = failed.pause_seconds(backend, attempt, left)
        if pause is None:
            return attempt
        assert 0 <= pause <= 0.3
    raise AssertionError("without end")


@pytest.mark.parametrize("committing", [False, True])
@pytest.mark.parametrize("number", sorted(CONFLICTS))
def test_a_write_conflict_is_retried_many_times_even_at_commit(number: int, committing: bool) -> None:
    assert attempts(number, committing=committing) == CONFLICT_ATTEMPTS
    assert isinstance(from_mysql(Exception(number, "x"), "d", committing=committing), StoreConflictError)


def test_a_deadlock_reported_at_commit_counts_as_a_conflict() -> None:
    """Group Replication in multi-primary mode was observed to report a deadlock this way."""
    deadlock = Exception(1180, "Got error 149 - 'Lock deadlock; Retry transaction' during COMMIT")
    assert error_number(deadlock) in CONFLICTS
    assert isinstance(from_mysql(deadlock, "d", committing=True), StoreConflictError)
    other = Exception(1180, "Got error 5 - 'Input/output error' during COMMIT")
    assert error_number(other) == 1180
    assert isinstance(from_mysql(other, "d", committing=True), StoreTimeoutError)


def test_a_lock_wait_timeout_is_retried_only_if_enough_time_is_left() -> None:
    assert attempts(LOCK_WAIT) == ATTEMPTS
    assert attempts(LOCK_WAIT, left=1.0) == 1


def test_the_shorter_lock_wait_of_ndb_is_retried_even_at_commit() -> None:
    failed = FailedAttempt(LOCK_WAIT, is_new=False, committing=True, seconds=1.2)
    assert failed.pause_seconds(DIRECT, 1, left_seconds=1.8) is not None
    assert failed.pause_seconds(DIRECT, 2, left_seconds=1.0) is None


@pytest.mark.parametrize("number", [1047, 3032, 3781, 3782, 3783, 3797])
def test_a_member_without_a_majority_causes_a_reconnect_and_a_retry(number: int) -> None:
    assert attempts(number) == ATTEMPTS
    assert FailedAttempt(number, is_new=True, committing=False).ends_session(DIRECT)
    with pytest.raises(StoreUnavailableError, match="not part of its cluster's majority"):
        raise from_mysql(Exception(number, "x"), "d")


@pytest.mark.parametrize("number", sorted(READ_ONLY))
def test_a_read_only_error_causes_a_reconnect_only_behind_a_proxy(number: int) -> None:
    assert (attempts(number), attempts(number, PROXIED)) == (1, ATTEMPTS)
    failed = FailedAttempt(number, is_new=True, committing=False)
    assert (failed.ends_session(DIRECT), failed.ends_session(PROXIED)) == (False, True)


@pytest.mark.parametrize("number", sorted(LOST))
def test_a_lost_connection_is_retried_unless_it_was_new_or_committing(number: int) -> None:
    assert attempts(number) == ATTEMPTS
    assert attempts(number, is_new=True) == 1
    assert attempts(number, committing=True) == 1, "whether it happened is not known"
    assert isinstance(from_mysql(Exception(number, "x"), "d", committing=True), StoreTimeoutError)


def test_other_errors_are_not_retried() -> None:
    assert attempts(1064) == 1
