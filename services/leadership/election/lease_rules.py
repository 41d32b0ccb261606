"""The rules of the lease: decides which node may act, without relying on any clock but its own. Pure.

The row in the store has a holder, a term, a counter and a length, but no time. The rules:

1. The holder renews the lease by incrementing the counter. It may act until ``length`` after the moment
   *before* it sent the renewal. A renewal whose outcome is unknown counts as not done.
2. Another node takes the lease only after it has *seen* the same term and counter for TAKE_AFTER times the
   length, on its own clock, counted from when the reading returned. The holder sent this counter earlier, so
   its deadline has passed; the factor allows for clocks that run at different speeds.
3. Taking the lease is conditional on the term and counter that were read, and increments the term. That
   never decreases, not even by a release. A renewal fails once there is a newer term.
4. A lease that was released, that never existed, or that belongs to an earlier process of the same node
   (which is dead, as the node's file lock shows) is taken at once.
"""

from __future__ import annotations

from dataclasses import dataclass

from services.store.lease import Lease

__all__ = ["TAKE_AFTER", "Renew", "Seen", "Take", "Wait", "decide", "next_counter", "released"]

TAKE_AFTER = 1.1


@dataclass(frozen=True, slots=True)
class Seen:
    """The row as last read (None: there is none), and since when its term and counter have not changed."""

    lease: Lease | None
    since: float

    def then(self, lease: Lease | None, now: float) -> Seen:
        """After another reading, which returned at ``now``."""
        return self if lease == self.lease else Seen(lease, now)


@dataclass(frozen=True, slots=True)
class Wait:
    """Another node may hold the lease for ``seconds`` more, or longer if it renews it."""

    seconds: float


@dataclass(frozen=True, slots=True)
class Renew:
    """Write ``lease`` if the row is still ``expected``: the same term continues."""

    expected: Lease
    lease: Lease


@dataclass(frozen=True, slots=True)
class Take:
    """Write ``lease`` if the row is still ``expected`` (None: if there is none): a new term begins."""

    expected: Lease | None
    lease: Lease


def decide(
    seen: Seen,
    now: float,
    *,
    node_id: str,
    length_ms: int,
    term: int | None,
    newest_term: int,
    holds_node_lock: bool,
) -> Wait | Renew | Take:
    """What to do about the row.

    ``term`` is the one that this process holds, or None. ``newest_term`` is the highest that it has ever
    seen: if the row is deleted, terms continue from there. ``holds_node_lock``: no other process of this node
    can be alive.
    """
    lease = seen.lease
    if lease is None:
        return Take(None, Lease(node_id, newest_term + 1, 1, length_ms))
    if term is not None and lease.term == term and lease.node_id == node_id:
        return Renew(lease, next_counter(lease, length_ms))
    taken = Lease(node_id, max(lease.term, newest_term) + 1, lease.counter + 1, length_ms)
    if not lease.node_id or (holds_node_lock and lease.node_id == node_id):
        return Take(lease, taken)
    left = seen.since + TAKE_AFTER * lease.length_seconds - now
    return Wait(left) if left > 0 else Take(lease, taken)


def next_counter(lease: Lease, length_ms: int) -> Lease:
    return Lease(lease.node_id, lease.term, lease.counter + 1, length_ms)


def released(lease: Lease) -> Lease:
    """The row that every node may take at once. The term stays, so that the next one is higher."""
    return Lease("", lease.term, lease.counter + 1, lease.length_ms)
