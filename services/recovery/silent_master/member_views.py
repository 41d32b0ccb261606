"""Asks the raft members what they see of a master that seems dead (``RaftQuorumOfEyes``).

Each connects to the master and some of its replicas, and so does this one; ``analysis.majority`` judges. If
no majority sees it dead, the finding is *DisputedMaster*: nothing is done, and the members are asked again
after 1, 2, 4 … s. They are asked as soon as the master is in doubt, while sessions are opened and the
replicas polled: most have answered by the time that the recovery could begin.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

import structlog

from services.analysis import Agreement, AnalysisCode, MemberView, RecoveryKind, ReplicationAnalysis, judge
from services.changes.cluster_view import ClusterView
from services.changes.reasons import NoRecoveryReason
from services.config import Settings
from services.host import round_trips
from services.host.tasks import TaskSet
from services.model.keys import InstanceKey
from services.policies.polling import login
from services.recovery.silent_master.own_view import REPLICAS_MAX, question_about, view_from, view_of

__all__ = ["AskMembers", "Disputed", "MemberViews"]

_ASK_SECONDS = 0.5  # in all, plus the round trips
_ASK_ROUND_TRIPS = round_trips.LOGIN + 2
_ASK_SECONDS_MAX = _ASK_SECONDS + _ASK_ROUND_TRIPS * round_trips.SECONDS_MAX
_FRESH_ROUND_TRIPS = 4  # for the question and a connection that fails
_FRESH_SECONDS = 1.0
"""So old an agreement may be when a recovery begins: if the master hangs, the members are asked before the
witness, which takes longer."""
_AGAIN_SECONDS = (1.0, 60.0)
_PROMOTES = frozenset({RecoveryKind.DEAD_MASTER, RecoveryKind.DEAD_CO_MASTER})
_DISPUTED = AnalysisCode.DISPUTED_MASTER
_DISPUTED_BEFORE = NoRecoveryReason(
    "disputed", "a majority of the raft members did not see it dead a moment ago", is_news=False
)
_log = structlog.get_logger(__name__)

AskMembers = Callable[[bytes, float, Callable[[str, bytes], bool]], Awaitable[None]]
"""Ask all other members: the question, for how many seconds, and what receives each answer until it returns
True. As ``raft.member_queries``."""
Disputed = Callable[[InstanceKey, tuple[str, ...]], None]
"""Receives a dispute with what each member saw; without that, its end."""


@dataclass(slots=True)
class _Question:
    at: float
    agreement: asyncio.Task[Agreement]


@dataclass(slots=True)
class _Dispute:
    facts: tuple[str, ...]
    pause: float
    not_before: float


class MemberViews:
    """Belongs to the leader's event loop. ``own`` is this node's name among the voting ``members``."""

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
        self._questions: dict[InstanceKey, _Question] = {}
        self._doubted: set[InstanceKey] = set()
        self._disputes: dict[InstanceKey, _Dispute] = {}
        self._reconsidered: set[InstanceKey] = set()
        self._tasks = TaskSet()

    @classmethod
    def of_one(cls, settings: Callable[[], Settings]) -> MemberViews:
        """Of a node that is no raft member: it decides alone."""

        async def ask_none(*_: object) -> None: ...

        return cls(frozenset, "", ask_none, settings, lambda *_: None)

    @property
    def is_enabled(self) -> bool:
        return len(self._members()) > 1 and self._settings().RaftQuorumOfEyes

    def decide_on(self, finding: ReplicationAnalysis) -> bool:
        """Whether this failure is recovered only if a majority sees it."""
        return self.is_enabled and finding.recovery in _PROMOTES

    def reset(self) -> None:
        """A new term."""
        self._disputes.clear()
        self._doubted.clear()

    def ask_early(self, view: ClusterView) -> None:
        """Ask when the cluster's master begins to be in doubt. Returns at once."""
        master = view.instance(view.cluster.master_key)
        if master is None or not self.is_enabled:
            return
        if not master.last_check_outcome.is_silence:
            self._doubted.discard(master.key)
        elif master.key not in self._doubted:
            self._doubted.add(master.key)
            self._ask(view, master.key)

    def undisputed(self, findings: Iterable[ReplicationAnalysis]) -> tuple[ReplicationAnalysis, ...]:
        """The findings without the failures that the members have yet to agree on."""
        return tuple(one for one in findings if not (one.actionable and self.decide_on(one)))

    def why_not(self, finding: ReplicationAnalysis) -> NoRecoveryReason | None:
        """Why the members are not asked about this failure now, None if they may be."""
        key = finding.analyzed_instance_key
        dispute = self._disputes.get(key)
        if not self.decide_on(finding) or dispute is None or time.monotonic() >= dispute.not_before:
            return None
        self._disputed(key, dispute.facts)  # again, for a Topology that was restarted meanwhile
        return _DISPUTED_BEFORE

    def consider(self, view: ClusterView) -> None:
        """Ask as soon as the master is in doubt, so that a recovery need not wait; and again about a disputed
        one. Returns at once."""
        self.ask_early(view)
        for finding in view.findings:
            if finding.analysis == _DISPUTED:
                self.reconsider(view, finding)

    def reconsider(self, view: ClusterView, finding: ReplicationAnalysis) -> None:
        """While a dispute lasts: ask again when the pause is over. Returns at once."""
        key = finding.analyzed_instance_key
        if not self.is_enabled:
            self._disputes.pop(key, None)
            self._disputed(key, ())
        elif self._is_due(key) and key not in self._reconsidered:
            self._reconsidered.add(key)
            self._tasks.start(self._settle(view, key))

    async def _settle(self, view: ClusterView, key: InstanceKey) -> None:
        try:
            if (await self.agree(view, key)).is_dead:
                self._disputed(key, ())  # an earlier Leader process may have reported it
        finally:
            self._reconsidered.discard(key)

    def _is_due(self, key: InstanceKey) -> bool:
        dispute = self._disputes.get(key)
        return dispute is None or time.monotonic() >= dispute.not_before

    def healthy(self, keys: Collection[InstanceKey], findings: Iterable[ReplicationAnalysis]) -> None:
        """These servers have no failure that is acted upon; it may still be disputed."""
        disputed = {
            one.analyzed_instance_key for one in findings if one.analysis == AnalysisCode.DISPUTED_MASTER
        }
        for key in (self._disputes.keys() & set(keys)) - disputed:
            del self._disputes[key]
            self._disputed(key, ())

    async def agree(self, view: ClusterView, key: InstanceKey) -> Agreement:
        """Whether a majority sees this master dead, as of now or a moment ago."""
        question = self._questions.get(key)
        agreement = None
        fresh = _FRESH_SECONDS + round_trips.allowance(_FRESH_ROUND_TRIPS)
        if question is not None and time.monotonic() - question.at <= fresh:
            agreement = await asyncio.shield(question.agreement)
        if agreement is None or not agreement.is_dead:  # it may have changed since
            agreement = await asyncio.shield(self._ask(view, key))
        if agreement.is_dead:
            self._disputes.pop(key, None)
        else:
            self._dispute(key, agreement.facts)
        return agreement

    def _ask(self, view: ClusterView, key: InstanceKey) -> asyncio.Task[Agreement]:
        near = sorted(view.replicas_of(key), key=lambda one: (not one.is_last_check_valid, one.key))
        task = self._tasks.start(self._ask_all(key, [one.key for one in near[:REPLICAS_MAX]]))
        self._questions[key] = _Question(time.monotonic(), task)
        return task

    async def _ask_all(self, master: InstanceKey, replicas: Sequence[InstanceKey]) -> Agreement:
        views: dict[str, MemberView] = {}
        settled = asyncio.Event()

        def add(member: str, view: MemberView) -> bool:
            views[member] = view
            if judge(self._members(), views).is_dead:
                settled.set()
            return settled.is_set()

        def answered(member: str, answer: bytes) -> bool:
            try:
                return add(member, view_from(answer))
            except (ValueError, KeyError, TypeError) as error:
                _log.warning("a raft member sent an invalid answer", member=member, reason=repr(error))
                return False

        async def others() -> None:
            await self._ask_members(question_about(master, replicas), _ASK_SECONDS_MAX, answered)

        async def own() -> None:
            add(self._own, await view_of(master, replicas, login(self._settings())))

        asking: asyncio.Future[Any] = asyncio.gather(others(), own())
        deciding: asyncio.Future[Any] = asyncio.ensure_future(settled.wait())
        try:
            await asyncio.wait({asking, deciding}, timeout=_ASK_SECONDS, return_when=asyncio.FIRST_COMPLETED)
            # Computed only now: this member's own connections have just measured the servers.
            if more := round_trips.allowance(_ASK_ROUND_TRIPS):
                await asyncio.wait({asking, deciding}, timeout=more, return_when=asyncio.FIRST_COMPLETED)
        finally:
            deciding.cancel()
            asking.cancel()
            try:
                await asking
            except asyncio.CancelledError:
                pass
            except Exception:  # a defect of ours: the missing answers do not count
                _log.exception("the raft members could not be asked", instance=str(master))
        return judge(self._members(), views)

    def _dispute(self, key: InstanceKey, facts: tuple[str, ...]) -> None:
        before = self._disputes.get(key)
        longest = min(_AGAIN_SECONDS[1], float(self._settings().RecoveryRetryMaxSeconds))
        pause = min(max(_AGAIN_SECONDS[0], 2 * before.pause if before else 0.0), longest)
        self._disputes[key] = _Dispute(facts, pause, time.monotonic() + pause)
        _log.info("a master is disputed", instance=str(key), facts="; ".join(facts))
        self._disputed(key, facts)

    async def stop(self) -> None:
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
