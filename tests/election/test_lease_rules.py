"""The rules that decide whether to take, renew or wait for the lease."""

from __future__ import annotations

from services.leadership.election.lease_rules import ObservedLease, Renew, Take, Wait, decide, released_lease
from services.store.lease import Lease

LENGTH_MS = 3000
OTHER_NODES_LEASE = Lease("other", 7, 40, LENGTH_MS)
OWN_LEASE = Lease("me", 7, 40, LENGTH_MS)


def decision_for(
    lease: Lease | None,
    now: float = 100.0,
    *,
    since: float = 100.0,
    term: int | None = None,
    newest_term: int = 0,
    holds_node_lock: bool = False,
    length_ms: int = LENGTH_MS,
) -> Wait | Renew | Take:
    return decide(
        ObservedLease(lease, since),
        now,
        node_id="me",
        length_ms=length_ms,
        term=term,
        newest_term=newest_term,
        holds_node_lock=holds_node_lock,
    )


def test_the_first_lease_is_taken_at_once() -> None:
    assert decision_for(None) == Take(None, Lease("me", 1, 1, LENGTH_MS))


def test_a_renewal_increments_the_counter_and_keeps_the_term() -> None:
    assert decision_for(OWN_LEASE, term=7) == Renew(OWN_LEASE, Lease("me", 7, 41, LENGTH_MS))


def test_a_late_holder_renews_if_no_other_node_took_the_lease() -> None:
    assert isinstance(decision_for(OWN_LEASE, now=500.0, term=7), Renew)


def test_a_lease_is_taken_after_its_counter_stood_still_for_110_percent_of_its_length() -> None:
    wait = decision_for(OTHER_NODES_LEASE, now=100.0)
    assert isinstance(wait, Wait)
    assert 3.29 < wait.seconds < 3.31
    assert isinstance(decision_for(OTHER_NODES_LEASE, now=103.29), Wait)
    assert decision_for(OTHER_NODES_LEASE, now=103.31) == Take(
        OTHER_NODES_LEASE, Lease("me", 8, 41, LENGTH_MS)
    )


def test_the_wait_is_based_on_the_holders_lease_length() -> None:
    long = Lease("other", 7, 40, 30_000)
    assert isinstance(decision_for(long, now=132.9), Wait)
    assert decision_for(long, now=133.1) == Take(long, Lease("me", 8, 41, LENGTH_MS))
    assert isinstance(decision_for(OTHER_NODES_LEASE, now=103.31, length_ms=30_000), Take)


def test_a_changed_counter_restarts_the_wait() -> None:
    seen = ObservedLease(OTHER_NODES_LEASE, 100.0)
    assert seen.after_read(OTHER_NODES_LEASE, 102.0) == seen
    renewed = Lease("other", 7, 41, LENGTH_MS)
    assert seen.after_read(renewed, 102.0) == ObservedLease(renewed, 102.0)


def test_terms_only_increase() -> None:
    free = released_lease(OTHER_NODES_LEASE)
    assert (free.term, free.counter) == (7, 41), "a release changes the counter for waiting nodes"
    assert decision_for(free) == Take(free, Lease("me", 8, 42, LENGTH_MS))
    assert decision_for(None, newest_term=9) == Take(None, Lease("me", 10, 1, LENGTH_MS))
    assert decision_for(free, newest_term=9) == Take(free, Lease("me", 10, 42, LENGTH_MS))


def test_a_released_lease_is_taken_at_once() -> None:
    assert isinstance(decision_for(released_lease(OTHER_NODES_LEASE)), Take)


def test_a_node_takes_its_own_old_lease_at_once_only_with_the_node_lock() -> None:
    assert decision_for(OWN_LEASE, holds_node_lock=True) == Take(OWN_LEASE, Lease("me", 8, 41, LENGTH_MS))
    assert isinstance(decision_for(OWN_LEASE, holds_node_lock=False), Wait)
    assert isinstance(decision_for(OTHER_NODES_LEASE, holds_node_lock=True), Wait)


def test_a_lease_of_another_process_with_the_same_node_id_is_waited_for() -> None:
    newer = Lease("me", 8, 41, LENGTH_MS)
    assert isinstance(decision_for(newer, term=7), Wait)
