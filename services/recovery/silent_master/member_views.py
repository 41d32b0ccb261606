"""Implements the failure quorum: the raft members must agree that a master is dead (``RaftQuorumOfEyes``).

Every member, including this one, connects to the master and some of its replicas, and ``analysis.majority``
evaluates the results. Without a majority the finding becomes *DisputedMaster*: no recovery starts, and the
query is repeated after 1, 2, 4 … seconds. The first query is sent as soon as the master is suspect, while
sessions are opened and replicas are polled, so most members have replied before the recovery could start.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

import structlog

from services.analysis import (
    Agreement,
    AnalysisCode,
    MemberView,
    RecoveryKind,
    ReplicationAnalysis,
    tally_votes,
)
from services.changes.cluster_view import ClusterView
from services.config import Settings
from services.host import round_trips
from services.host.tasks import TaskSet
from services.leadership.delays import Delays
from services.model.advice import Advice
from services.model.advice_kinds import AdviceKind
from services.model.keys import InstanceKey
from services.policies.logins import polling_login
from services.recovery.silent_master.own_view import (
    REPLICAS_MAX,
    check_master,
    encode_quorum_query,
    parse_member_view,
)

_ASK_SECONDS = 0.5  # total, excluding the allowance for round trips
_ASK_SECONDS_MAX = 8.0
"""A vote that fails for want of replies doubles the time for the next ones, since hosts may be busy."""
_CONNECT_SHARE = 0.6
_ASK_ROUND_TRIPS = round_trips.LOGIN + 2
_FRESH_ROUND_TRIPS = 4  # the query and one failed connection
_FRESH_SECONDS = 1.0
"""The maximum age of a quorum result at the start of a recovery. If the master hangs, the members are queried
before the slower witness test."""
_BACKOFF_SECONDS = (1.0, 60.0)
_PROMOTES = frozenset({RecoveryKind.DEAD_MASTER, RecoveryKind.DEAD_CO_MASTER})
_DISPUTED = AnalysisCode.DISPUTED_MASTER
_DISPUTED_BEFORE = Advice(
    "a majority of the raft members did not confirm the failure at the last check",
    is_news=False,
    kind=AdviceKind.DISPUTED,
)
_log = structlog.get_logger(__name__)

AskMembers = Callable[[bytes, float, Callable[[str, bytes], bool]], Awaitable[None]]
"""A function that queries all other members, like ``raft.member_queries``. It takes the query, a timeout in
seconds, and a callback that receives each reply until it returns True."""
Disputed = Callable[[InstanceKey, tuple[str, ...]], None]
"""A callback that receives a disputed master and each member's observation. An empty tuple ends a dispute."""


@dataclass(slots=True)
class _Query:
    at: float
    agreement: asyncio.Task[Agreement]


@dataclass(slots=True)
class _Dispute:
    facts: tuple[str, ...]
    pause: float
    not_before: float


class FailureQuorum:
    """Runs the failure quorum on the leader's event loop. ``own`` names this node among the ``members``."""

    def __init__(
        self,
        members: Callable[[], frozenset[str]],
        own: str,
        ask: AskMembers,
        settings: Callable[[], Settings],
        disputed: Disputed,
    ) -> None:
        self._members, self._own = members, own
        self._ask_members, self._settings, self._disputed = ask, settings, disputed
        self._queries: dict[InstanceKey, _Query] = {}
        self._suspected: set[InstanceKey] = set()
        self._disputes: dict[InstanceKey, _Dispute] = {}
        self._reconsidered: set[InstanceKey] = set()
        self._tasks, self._delays = TaskSet(), Delays()

    @classmethod
    def single_node(cls, settings: Callable[[], Settings]) -> FailureQuorum:
        """Create an instance for a node without raft, which decides alone."""

        async def ask_none(*_: object) -> None: ...

        return cls(frozenset, "", ask_none, settings, lambda *_: None)

    @property
    def is_enabled(self) -> bool:
        return len(self._members()) > 1 and self._settings().RaftQuorumOfEyes

    def requires_quorum(self, finding: ReplicationAnalysis) -> bool:
        """Return whether a majority of the members must confirm this failure before it is recovered."""
        return self.is_enabled and finding.recovery in _PROMOTES

    def reset(self) -> None:
        """Forget the disputes and suspect masters at the start of a new term."""
        self._disputes.clear()
        self._suspected.clear()

    def query_if_suspect(self, view: ClusterView) -> None:
        """Query the members in the background when the cluster's master first becomes suspect."""
        master = view.instance(view.cluster.master_key)
        if master is None or not self.is_enabled:
            return
        if not master.last_check_outcome.is_connection_failure:
            self._suspected.discard(master.key)
        elif master.key not in self._suspected:
            self._suspected.add(master.key)
            self._start_query(view, master.key)

    def without_unconfirmed(self, findings: Iterable[ReplicationAnalysis]) -> tuple[ReplicationAnalysis, ...]:
        """Return the findings, excluding the failures that the members still have to confirm."""
        return tuple(
            finding for finding in findings if not (finding.actionable and self.requires_quorum(finding))
        )

    def why_not(self, finding: ReplicationAnalysis) -> Advice | None:
        """Return why the members cannot be queried about this failure yet, or None if they can."""
        key = finding.analyzed_instance_key
        if not self.requires_quorum(finding) or self._is_due(key):
            return None
        self._disputed(key, self._disputes[key].facts)  # repeated in case the Topology actor has restarted
        return _DISPUTED_BEFORE

    def query_in_advance(self, view: ClusterView) -> None:
        """Query the members in the background about a suspect or disputed master, ahead of any recovery."""
        self.query_if_suspect(view)
        for finding in view.findings:
            if finding.analysis == _DISPUTED:
                self.reconsider(view, finding)

    def reconsider(self, view: ClusterView, finding: ReplicationAnalysis) -> None:
        """Query the members about a disputed master again in the background, once the backoff has elapsed."""
        key = finding.analyzed_instance_key
        if not self.is_enabled:
            self._disputes.pop(key, None)
            self._disputed(key, ())
        elif self._is_due(key) and key not in self._reconsidered:
            self._reconsidered.add(key)
            self._tasks.start(self._recheck_dispute(view, key))

    async def _recheck_dispute(self, view: ClusterView, key: InstanceKey) -> None:
        try:
            if (await self.agree(view, key)).is_dead:
                self._disputed(key, ())  # an earlier Leader process may have reported the dispute
        finally:
            self._reconsidered.discard(key)

    def _is_due(self, key: InstanceKey) -> bool:
        dispute = self._disputes.get(key)
        return dispute is None or time.monotonic() >= dispute.not_before

    def healthy(self, keys: Collection[InstanceKey], findings: Iterable[ReplicationAnalysis]) -> None:
        """End the disputes about the servers in ``keys``, except those still reported as DisputedMaster."""
        disputed = {entry.analyzed_instance_key for entry in findings if entry.analysis == _DISPUTED}
        for key in (self._disputes.keys() & set(keys)) - disputed:
            del self._disputes[key]
            self._disputed(key, ())

    async def agree(self, view: ClusterView, key: InstanceKey) -> Agreement:
        """Return whether a majority considers the master dead. A very recent confirmation is reused."""
        query = self._queries.get(key)
        agreement = None
        fresh = (
            _FRESH_SECONDS + self._ask_seconds() - _ASK_SECONDS + round_trips.allowance(_FRESH_ROUND_TRIPS)
        )
        if query is not None and time.monotonic() - query.at <= fresh:
            agreement = await asyncio.shield(query.agreement)
        if agreement is None or not agreement.is_dead:  # the master may have failed since
            agreement = await asyncio.shield(self._start_query(view, key))
        if agreement.is_dead:
            self._disputes.pop(key, None)
        else:
            self._record_dispute(key, agreement.facts)
        return agreement

    def _start_query(self, view: ClusterView, key: InstanceKey) -> asyncio.Task[Agreement]:
        peers = sorted(view.replicas_of(key), key=lambda peer: (not peer.is_last_check_valid, peer.key))
        task = self._tasks.start(self._query_members(key, [peer.key for peer in peers[:REPLICAS_MAX]]))
        self._queries[key] = _Query(time.monotonic(), task)
        return task

    def _ask_seconds(self) -> float:
        return max(_ASK_SECONDS, self._delays.worst(time.monotonic()))

    async def _query_members(self, master: InstanceKey, replicas: Sequence[InstanceKey]) -> Agreement:
        views: dict[str, MemberView] = {}
        settled, seconds = asyncio.Event(), self._ask_seconds()
        connect = _CONNECT_SHARE * seconds

        def add(member: str, view: MemberView) -> bool:
            views[member] = view
            if tally_votes(self._members(), views).is_dead:
                settled.set()
            return settled.is_set()

        def on_reply(member: str, answer: bytes) -> bool:
            try:
                return add(member, parse_member_view(answer))
            except (ValueError, KeyError, TypeError) as error:
                _log.warning("a raft member sent an invalid reply", member=member, reason=repr(error))
                return False

        async def query_others() -> None:
            longest = seconds + _ASK_ROUND_TRIPS * round_trips.SECONDS_MAX
            await self._ask_members(encode_quorum_query(master, replicas, connect), longest, on_reply)

        async def check_locally() -> None:
            add(self._own, await check_master(master, replicas, polling_login(self._settings()), connect))

        asking: asyncio.Future[Any] = asyncio.gather(query_others(), check_locally())
        deciding: asyncio.Future[Any] = asyncio.ensure_future(settled.wait())
        try:
            await asyncio.wait({asking, deciding}, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
            # Computed here, because this member's own connections have just measured the round-trip times.
            if more := round_trips.allowance(_ASK_ROUND_TRIPS):
                await asyncio.wait({asking, deciding}, timeout=more, return_when=asyncio.FIRST_COMPLETED)
        finally:
            deciding.cancel()
            asking.cancel()
            try:
                await asking
            except asyncio.CancelledError:
                pass
            except Exception:  # a bug in orchestray; the missing replies do not count
                _log.exception("could not query the raft members", instance=str(master))
        agreement = tally_votes(self._members(), views)
        if not (agreement.is_dead or any(view.outcome.has_replied for view in views.values())):
            self._delays.note(min(2 * seconds, _ASK_SECONDS_MAX), time.monotonic())
        return agreement

    def _record_dispute(self, key: InstanceKey, facts: tuple[str, ...]) -> None:
        before = self._disputes.get(key)
        longest = min(_BACKOFF_SECONDS[1], float(self._settings().RecoveryRetryMaxSeconds))
        pause = min(max(_BACKOFF_SECONDS[0], 2 * before.pause if before else 0.0), longest)
        self._disputes[key] = _Dispute(facts, pause, time.monotonic() + pause)
        _log.info("the failure of a master is disputed", instance=str(key), facts="; ".join(facts))
        self._disputed(key, facts)

    async def stop(self) -> None:
        self._tasks.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
