"""Pure rules that decide which node holds the lease. Each node relies only on its own clock.

The lease row contains a holder, a term, a counter and a length, but no timestamp.

1. The holder renews the lease by incrementing the counter. It remains the leader for ``length``, counted from
   *before* it sent the renewal. A renewal with an unknown outcome counts as failed.
2. Another node acquires the lease only after it has *seen* the same term and counter for TAKE_AFTER times the
   length, counted on its own clock from when the read returned. The holder sent that counter earlier, so its
   deadline has passed. The factor allows for clock drift.
3. Acquiring the lease is conditional on the term and counter that were read, and increments the term. The
   term never decreases, even on release. A renewal fails if a newer term exists.
4. The lease is acquired immediately if it was released, never existed, or belongs to an earlier process of
   the same node (the node's file lock proves that the process is dead).
5. A renewal may change the length, but never to less than what is left of the lease. If its outcome is
   unknown, the holder keeps its deadline, while the others wait only for the new length.
"""

from __future__ import annotations

from dataclasses import dataclass

from services.store.lease import Lease

TAKE_AFTER = 1.1


@dataclass(frozen=True, slots=True)
class ObservedLease:
    """The last lease row that was read (None if missing), and the time when it was first seen unchanged."""

    lease: Lease | None
    since: float

    def after_read(self, lease: Lease | None, now: float) -> ObservedLease:
        """Return the updated observation after a read that completed at ``now``."""
        return self if lease == self.lease else ObservedLease(lease, now)


@dataclass(frozen=True, slots=True)
class Wait:
    """The decision to wait, because another node holds the lease for at least ``seconds`` more."""

    seconds: float


@dataclass(frozen=True, slots=True)
class Renew:
    """The decision to continue the term by writing ``lease``, provided the row still equals ``expected``."""

    expected: Lease
    lease: Lease


@dataclass(frozen=True, slots=True)
class Take:
    """The decision to start a new term, provided the row still equals ``expected`` (None if missing)."""

    expected: Lease | None
    lease: Lease


def decide(
    seen: ObservedLease,
    now: float,
    *,
    node_id: str,
    length_ms: int,
    term: int | None,
    newest_term: int,
    holds_node_lock: bool,
) -> Wait | Renew | Take:
    """Decide whether to wait for, renew or acquire the lease.

    ``term`` is the term that this process holds, if any. ``newest_term`` is the highest term it has seen,
    from which numbering continues if the row is deleted. ``holds_node_lock`` guarantees that no other process
    of this node is running.
    """
    lease = seen.lease
    if lease is None:
        return Take(None, Lease(node_id, newest_term + 1, 1, length_ms))
    if term is not None and lease.term == term and lease.node_id == node_id:
        return Renew(lease, renewed_lease(lease, length_ms))
    taken = Lease(node_id, max(lease.term, newest_term) + 1, lease.counter + 1, length_ms)
    if not lease.node_id or (holds_node_lock and lease.node_id == node_id):
        return Take(lease, taken)
    left = seen.since + TAKE_AFTER * lease.length_seconds - now
    return Wait(left) if left > 0 else Take(lease, taken)


def renewed_lease(lease: Lease, length_ms: int) -> Lease:
    return Lease(lease.node_id, lease.term, lease.counter + 1, length_ms)


def released_lease(lease: Lease) -> Lease:
    """Return a lease row that any node may acquire immediately. The term is kept so that it keeps rising."""
    return Lease("", lease.term, lease.counter + 1, lease.length_ms)
