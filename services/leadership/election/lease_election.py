"""Leader election based on a lease in a shared store.

Leadership is a term with a deadline, never a flag. ``leadership()`` checks the clock on every call, so a
process that was paused, or whose store hangs, loses leadership automatically.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import random
from collections.abc import Callable
from functools import partial

import structlog
from sqlalchemy import Connection

from services.host.clock import boottime
from services.host.timeouts import wait_for
from services.leadership.delays import Delays
from services.leadership.election.election import Leadership, LeaseHolder
from services.leadership.election.lease_rules import ObservedLease, Renew, Take, Wait, decide, released_lease
from services.store.database import Database
from services.store.errors import StoreConflictError, StoreError
from services.store.lease import Lease, read, renew, replace

ASIDE_SECONDS = 30.0
"""How long a node stays out of the election after a server reports a newer term than the store contains."""

_RIVAL_PAUSE_SECONDS = (1.5, 4.0)
_READS_PER_RENEWAL = 4
"""How many times another node's lease is read per renewal interval."""
_EXTENSION_SECONDS_MAX = 6.0
_CONFLICT_THRESHOLD = 5
"""The number of consecutive write conflicts after which they are reported as an election error."""

_log = structlog.get_logger(__name__)


class LeaseElection:
    """Acquires, renews and releases the lease. Start ``run`` as a task, or alternate ``step`` and ``wait``.

    ``length`` is the duration of this node's lease in seconds; each holder stores its own duration. It
    grows while renewals come late. Set ``holds_node_lock`` if this process has the exclusive lock on the
    node's data directory. Earlier processes with the same ``node_id`` are then known to be dead, so their
    lease is replaced immediately. ``last_error`` holds the error of the last step, if any.
    """

    def __init__(
        self,
        store_engine: Database,
        node_id: str,
        *,
        length: float = 3.0,
        renew: float = 1.0,
        holds_node_lock: bool = False,
        clock: Callable[[], float] = boottime,
    ) -> None:
        if not node_id:
            raise ValueError("the node id for the election must not be empty")
        if not 0 < renew < length:
            raise ValueError(f"a lease of {length:g} s cannot be renewed every {renew:g} s")
        self.node_id = node_id
        self.last_error = ""
        self._database = store_engine
        self._length, self._delays = length, Delays()
        self._sent_at = -math.inf  # of the last successful write
        self._renew = renew
        self._holds_node_lock = holds_node_lock
        self._clock = clock
        self._seen: ObservedLease | None = None
        self._held: Leadership | None = None  # kept past the deadline, until the term is lost
        self._renewed: Lease | None = None
        """The lease written by the last step. No other node changes it before the deadline: skip the read."""
        self._newest_term = 0
        self._paused_until = -math.inf
        self._wait = 0.0
        self._conflicts = 0  # consecutive
        self._wakeup = asyncio.Event()
        self._superseded: tuple[int, str] | None = None  # our term, and the server that has a newer one
        self._abstention: tuple[float, str] = (-math.inf, "")  # end time and reason

    def leadership(self) -> Leadership | None:
        held = self._held
        return held if held is not None and self._paused_until <= self._clock() < held.deadline else None

    def current_holder(self) -> LeaseHolder | None:
        """Return the lease holder as of the last step, or None if there has never been one."""
        lease = None if self._seen is None else self._seen.lease
        return None if lease is None else LeaseHolder(lease.node_id, lease.term)

    async def step(self) -> None:
        """Read the lease and renew or acquire it if due. Runs in bounded time and never raises StoreError."""
        try:
            await self._step()
        except StoreError as error:
            self._wait = self._renew
            if not self.last_error:
                _log.warning("election failed with a store error", node=self.node_id, error=str(error))
            self.last_error = str(error)
        else:
            self.last_error = self._abstention[1]

    async def wait(self) -> None:
        """Wait until the next step is due: after ``renew`` seconds, or when another node's lease expires.

        Followers read the lease more often, because its expiry is counted from the first read that shows a
        renewal, not from the renewal itself.
        """
        with contextlib.suppress(TimeoutError):
            await wait_for(self._wakeup.wait(), self._wait)
        self._wakeup.clear()

    def wake_up(self) -> None:
        """Trigger the next step immediately, because another node has just released the lease."""
        self._wakeup.set()

    def superseded(self, term: int, where: str) -> None:
        """Give up the term. The next step checks for a split store (see ``_must_abstain``)."""
        held = self._held
        if held is not None and held.term == term:
            _log.warning("superseded by a newer term", node=self.node_id, term=term, server=where)
            self._held, self._superseded = None, (term, where)

    def rivalled(self, term: int, where: str) -> None:
        """Pause but keep the term, because a newer term would interrupt the other leader's change.

        If both leaders have locked some servers, both pause, and the random delay lets one of them go first.
        """
        if (held := self.leadership()) is not None and held.term == term:
            _log.error("another leader has the same term", node=self.node_id, term=term, server=where)
            self._paused_until = self._clock() + random.uniform(*_RIVAL_PAUSE_SECONDS)  # noqa: S311

    async def stand_down(self) -> None:
        """Release the lease. Any node may then acquire it, including this one."""
        await self.release()

    async def run(self) -> None:
        while True:
            await self.step()
            await self.wait()

    async def release(self) -> None:
        """Give up leadership and release the lease, so that another node can acquire it immediately.

        On a clean shutdown, call this after ``run`` has ended. If the store fails, the lease simply expires.
        """
        held, self._held = self._held, None
        if held is None:
            return

        def release_if_ours(connection: Connection) -> None:
            lease = read(connection)
            if lease is not None and lease.term == held.term and lease.node_id == self.node_id:
                replace(connection, lease, released_lease(lease))

        try:
            await self._database.write(release_if_ours, limit_seconds=self._store_timeout)
        except StoreError as error:
            _log.warning(
                "the lease could not be released and will expire", node=self.node_id, error=str(error)
            )

    @property
    def _store_timeout(self) -> float:
        """Return the timeout for store calls. A reply that takes longer than the lease lasts is useless."""
        return self._next_length()

    def _next_length(self) -> float:
        """Return the length for the next write. See rule 5 in ``lease_rules``."""
        now = self._clock()
        extension = min(2 * self._delays.worst(now), _EXTENSION_SECONDS_MAX)
        return max(self._length + extension, self._held.deadline - now if self._held else 0.0)

    def _note_delay(self) -> None:
        """Note a renewal that has used up more than half of the time that the lease leaves for it."""
        now = self._clock()
        if self._held and (late := now - self._sent_at - self._renew) > (self._length - self._renew) / 2:
            self._delays.note(late, now)

    async def _step(self) -> None:
        self._note_delay()
        lease, self._renewed = self._renewed, None
        if lease is None or self.leadership() is None:
            lease = await self._database.apart(read, limit_seconds=self._store_timeout, writes=False)
        seen = self._record_lease(lease)
        if self._must_abstain(lease):
            self._wait = self._renew
            return
        action = decide(
            seen,
            self._clock(),
            node_id=self.node_id,
            length_ms=math.ceil(self._next_length() * 1000),
            term=None if self._held is None else self._held.term,
            newest_term=self._newest_term,
            holds_node_lock=self._holds_node_lock,
        )
        if isinstance(action, Wait):
            self._drop_leadership()
            self._wait = min(action.seconds, self._renew / _READS_PER_RENEWAL)
            return
        self._wait = self._renew
        if isinstance(action, Take):
            self._drop_leadership()
        await self._renew_or_acquire(action)

    def _must_abstain(self, lease: Lease | None) -> bool:
        """Return whether to stay out of the election because another node appears to use a different store.

        A newer term on a server is expected if another node has acquired the lease. If this node still holds
        the lease, the other leader cannot see this store: replication between the two backend servers is
        broken. This node then abstains for ASIDE_SECONDS.
        """
        now = self._clock()
        if self._superseded is not None:
            (term, where), self._superseded = self._superseded, None
            if lease is not None and (lease.node_id, lease.term) == (self.node_id, term):
                reason = (
                    f"a newer term than {term} acts on {where}, but is missing from this node's store: "
                    "either another node uses a different store (check replication between the backend "
                    "servers), or another setup has the same SetupName; this node will not act as leader"
                )
                _log.error("election suspended", node=self.node_id, seconds=ASIDE_SECONDS, reason=reason)
                self._abstention = now + ASIDE_SECONDS, reason
                self._drop_leadership()
        if now < self._abstention[0]:
            return True
        self._abstention = (-math.inf, "")
        return False

    def _record_lease(self, lease: Lease | None) -> ObservedLease:
        now = self._clock()  # expiry counts from after the read (rule 2 in ``lease_rules``)
        self._seen = ObservedLease(lease, now) if self._seen is None else self._seen.after_read(lease, now)
        if lease is not None:
            self._newest_term = max(self._newest_term, lease.term)
        return self._seen

    async def _renew_or_acquire(self, action: Renew | Take) -> None:
        held, sent = self._held, self._clock()  # read the clock before writing (rule 1 in ``lease_rules``)

        try:
            done = await self._write(action)
        except StoreConflictError:  # possible with a multi-primary backend
            self._conflicts += 1
            if self._conflicts >= _CONFLICT_THRESHOLD:
                raise
            done = False
        else:
            self._conflicts = 0
        if not done:
            # Either another node won, or an earlier renewal was applied despite its timeout. The next read
            # shows which. The deadline remains valid, because no node acquires the lease before it.
            self._wait = self._renew / 10
            return
        if self._held is not held:
            return  # the lease was released or superseded during the write
        self._note_delay()
        self._sent_at = sent
        earlier_until = 0.0 if self._held is None else self._held.earlier_until
        if isinstance(action, Take):
            earlier_until = self._previous_lease_expiry(action)
        self._held = Leadership(action.lease.term, sent + action.lease.length_seconds, earlier_until)
        self._record_lease(action.lease)
        self._renewed = action.lease
        if isinstance(action, Take):
            _log.info("elected", node=self.node_id, term=action.lease.term)

    async def _write(self, action: Renew | Take) -> bool:
        """Write the lease. A new term uses the normal write path, to follow all writes of the old term."""
        if isinstance(action, Take):
            taking = partial(replace, expected=action.expected, lease=action.lease)
            return await self._database.write(taking, limit_seconds=self._store_timeout)
        return await self._database.apart(
            partial(renew, lease=action.lease), limit_seconds=self._store_timeout, writes=True
        )

    def _previous_lease_expiry(self, action: Take) -> float:
        """Return when the lease of this node's previous process would have expired, or 0 if it had none."""
        earlier = action.expected
        if not self._holds_node_lock or earlier is None or earlier.node_id != self.node_id:
            return 0.0
        return self._clock() + earlier.length_seconds

    def _drop_leadership(self) -> None:
        if self._held is not None:
            _log.warning("lost leadership", node=self.node_id, term=self._held.term)
            self._held = None
