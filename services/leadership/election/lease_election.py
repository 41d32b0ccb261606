"""The election by a lease in a store that nodes share: takes, renews and releases it.

The result is a term and a deadline, never a flag. ``leadership()`` reads the clock at each call, so that a
process that was paused, or whose store hangs, stops leading by itself.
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
from services.leadership.election.election import Holder, Leadership
from services.leadership.election.lease_rules import Renew, Seen, Take, Wait, decide, released
from services.store.database import Database
from services.store.errors import StoreConflictError, StoreError
from services.store.lease import Lease, read, renew, replace

__all__ = ["ASIDE_SECONDS", "LeaseElection"]

ASIDE_SECONDS = 30.0
"""A node takes no lease for this time after it has found, on a server, a newer term that its store does not
know."""

_RIVAL_SECONDS = (1.5, 4.0)
_READS_PER_RENEWAL = 4
"""How often another node's lease is read in the time in which it is renewed once."""
_CONFLICTS_REPORTED = 5
"""After so many conflicts in a row, the reason why no node is elected is reported."""

_log = structlog.get_logger(__name__)


class LeaseElection:
    """Either ``run`` it as a task, or call ``step`` and ``wait`` in turns.

    ``length`` is how long a renewal lasts, in seconds. The lease of another node has the length that this
    node wrote. ``holds_node_lock``: this process has the exclusive lock of the node's data directory, so
    earlier processes of ``node_id`` are dead and their lease is replaced at once. ``last_error`` is why the
    last step failed, or empty.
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
            raise ValueError("the election needs a node id that is not empty")
        if not 0 < renew < length:
            raise ValueError(f"a lease of {length:g} s cannot be renewed each {renew:g} s")
        self.node_id = node_id
        self.last_error = ""
        self._database = store_engine
        self._length_ms = round(length * 1000)
        self._renew = renew
        self._holds_node_lock = holds_node_lock
        self._clock = clock
        self._seen: Seen | None = None
        self._held: Leadership | None = None  # the term stays after the deadline, until it is lost
        self._renewed: Lease | None = None
        """What the last step wrote. No other node changes it before the deadline, so it need not be read."""
        self._newest_term = 0
        self._paused_until = -math.inf
        self._wait = 0.0
        self._conflicts = 0  # in a row
        self._hurried = asyncio.Event()
        self._superseded: tuple[int, str] | None = (
            None  # a term of ours, and the server on which a newer one acts
        )
        self._aside: tuple[float, str] = (-math.inf, "")  # until when, and why

    def leadership(self) -> Leadership | None:
        """The right to act as of now; None if there is none."""
        held = self._held
        return held if held is not None and self._paused_until <= self._clock() < held.deadline else None

    def current_holder(self) -> Holder | None:
        """The node that held the lease at the last step; None if there has never been one."""
        lease = None if self._seen is None else self._seen.lease
        return None if lease is None else Holder(lease.node_id, lease.term)

    async def step(self) -> None:
        """Read the lease, and renew or take it if that is due. Takes a limited time; raises no StoreError."""
        try:
            await self._step()
        except StoreError as error:
            self._wait = self._renew
            if not self.last_error:
                _log.warning("no election: the store fails", node=self.node_id, error=str(error))
            self.last_error = str(error)
        else:
            self.last_error = self._aside[1]

    async def wait(self) -> None:
        """Return when the next step is due: every ``renew`` seconds, and at once when another node's lease
        expires.

        Another node's lease is read more often: a renewal just after a reading is noticed only by the next
        one, and the time until the lease expires is counted from there.
        """
        with contextlib.suppress(asyncio.TimeoutError):
            await wait_for(self._hurried.wait(), self._wait)
        self._hurried.clear()

    def hurry(self) -> None:
        """Make the next step due now: another node has just released the lease."""
        self._hurried.set()

    def superseded(self, term: int, where: str) -> None:
        """See ``_stands_aside``."""
        held = self._held
        if held is not None and held.term == term:
            _log.warning("superseded", node=self.node_id, term=term, server=where)
            self._held, self._superseded = None, (term, where)

    def rivalled(self, term: int, where: str) -> None:
        """Pause, and keep the term: a newer one would interrupt the rival's change.

        If each has locked some servers, both pause, and the random lengths let one of them go first.
        """
        if (held := self.leadership()) is not None and held.term == term:
            _log.error("another leader has the same term", node=self.node_id, term=term, server=where)
            self._paused_until = self._clock() + random.uniform(*_RIVAL_SECONDS)  # noqa: S311

    async def stand_down(self) -> None:
        """Release the lease. The first node to notice takes it, perhaps this one again."""
        await self.release()

    async def run(self) -> None:
        """Run the election until cancelled."""
        while True:
            await self.step()
            await self.wait()

    async def release(self) -> None:
        """Stop acting, then release the lease so that another node can take it at once. For a clean stop,
        after ``run`` has ended. If the store fails, the lease expires by itself.
        """
        held, self._held = self._held, None
        if held is None:
            return

        def release_if_ours(connection: Connection) -> None:
            lease = read(connection)
            if lease is not None and lease.term == held.term and lease.node_id == self.node_id:
                replace(connection, lease, released(lease))

        try:
            await self._database.write(release_if_ours, limit_seconds=self._limit)
        except StoreError as error:
            _log.warning(
                "the lease could not be released and will expire", node=self.node_id, error=str(error)
            )

    @property
    def _limit(self) -> float:
        """An answer of the store after this many seconds is useless."""
        return self._length_ms / 1000

    async def _step(self) -> None:
        lease, self._renewed = self._renewed, None
        if lease is None or self.leadership() is None:
            lease = await self._database.apart(read, limit_seconds=self._limit, writes=False)
        seen = self._note(lease)
        if self._stands_aside(lease):
            self._wait = self._renew
            return
        action = decide(
            seen,
            self._clock(),
            node_id=self.node_id,
            length_ms=self._length_ms,
            term=None if self._held is None else self._held.term,
            newest_term=self._newest_term,
            holds_node_lock=self._holds_node_lock,
        )
        if isinstance(action, Wait):
            self._lose()
            self._wait = min(action.seconds, self._renew / _READS_PER_RENEWAL)
            return
        self._wait = self._renew
        if isinstance(action, Take):
            self._lose()
        await self._change(action)

    def _stands_aside(self, lease: Lease | None) -> bool:
        """Whether another node of this setup seems to use another store.

        A newer term was found on a server. If another node has taken the lease, that explains it. If the
        lease is still ours, the node that acts there does not see this store: the two servers of a replicated
        store no longer replicate. Then this node takes no lease for ASIDE_SECONDS.
        """
        now = self._clock()
        if self._superseded is not None:
            (term, where), self._superseded = self._superseded, None
            if lease is not None and (lease.node_id, lease.term) == (self.node_id, term):
                reason = (
                    f"a newer term than {term} acts on {where}, and this node's store does not know it: "
                    "another node of this setup uses another store (do both servers of a pair take writes, "
                    "and not replicate?), or another setup has the same SetupName; this node does not act"
                )
                _log.error("stands aside", node=self.node_id, seconds=ASIDE_SECONDS, reason=reason)
                self._aside = now + ASIDE_SECONDS, reason
                self._lose()
        if now < self._aside[0]:
            return True
        self._aside = (-math.inf, "")
        return False

    def _note(self, lease: Lease | None) -> Seen:
        now = self._clock()  # after the reading, see rule 2 in ``lease_rules``
        self._seen = Seen(lease, now) if self._seen is None else self._seen.then(lease, now)
        if lease is not None:
            self._newest_term = max(self._newest_term, lease.term)
        return self._seen

    async def _change(self, action: Renew | Take) -> None:
        held, sent = self._held, self._clock()  # before the sending, see rule 1 in ``lease_rules``

        try:
            done = await self._write(action)
        except StoreConflictError:  # on one of several servers that all take writes
            self._conflicts += 1
            if self._conflicts >= _CONFLICTS_REPORTED:
                raise
            done = False
        else:
            self._conflicts = 0
        if not done:
            # Another node was first, or a renewal of ours that timed out was executed. The next reading shows
            # which. Until then the deadline is valid: no node takes a lease before it.
            self._wait = self._renew / 10
            return
        if self._held is not held:
            return  # it was released or superseded meanwhile
        earlier_until = 0.0 if self._held is None else self._held.earlier_until
        if isinstance(action, Take):
            earlier_until = self._right_of_earlier_run(action)
        self._held = Leadership(action.lease.term, sent + action.lease.length_seconds, earlier_until)
        self._note(action.lease)
        self._renewed = action.lease
        if isinstance(action, Take):
            _log.info("elected", node=self.node_id, term=action.lease.term)

    async def _write(self, action: Renew | Take) -> bool:
        """A new term is an ordinary write, so that it follows all writes of the earlier one."""
        if isinstance(action, Take):
            taking = partial(replace, expected=action.expected, lease=action.lease)
            return await self._database.write(taking, limit_seconds=self._limit)
        return await self._database.apart(
            partial(renew, lease=action.lease), limit_seconds=self._limit, writes=True
        )

    def _right_of_earlier_run(self, action: Take) -> float:
        """When the replaced lease of an earlier process of this node would have expired; 0 if there is
        none."""
        earlier = action.expected
        if not self._holds_node_lock or earlier is None or earlier.node_id != self.node_id:
            return 0.0
        return self._clock() + earlier.length_seconds

    def _lose(self) -> None:
        if self._held is not None:
            _log.warning("no longer elected", node=self.node_id, term=self._held.term)
            self._held = None
