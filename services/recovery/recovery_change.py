"""The base of failovers and repairs, which respond to a finding, queue to start, and back off if refused."""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass, field, replace
from functools import partial

import structlog

from services.analysis import ReplicationAnalysis
from services.changes.change import Change, ChangeRun, Conclusion
from services.changes.cluster_view import ClusterView
from services.changes.errors import ChangeRefusedError
from services.changes.hooks import build_hook_context
from services.changes.results import ChangeResult
from services.changes.runner import ActiveChange, ChangeRunner
from services.changes.step_errors import ExecutionError
from services.integrations.publish.hook_commands import HookKind
from services.integrations.publish.hook_context import HookContext
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.notes import Note, NoteCode
from services.model.records.recoveries import Recovery
from services.mysql.errors import ConnectError, MySQLError
from services.mysql.session import LeaderLease
from services.recovery.failure_detections import Detections
from services.recovery.preconditions import Preconditions
from services.recovery.reason_events import ReasonEvents
from services.recovery.start_queue import StartQueue, Urgency
from services.store.errors import StoreError
from services.store.recoveries import RecoveryOutcome

_RECHECK_AFTER_SECONDS = 1.0
"""If the hooks take longer than this, the failed server is rechecked, because it may have come back."""
_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class RecoveryContext:
    runner: ChangeRunner
    preconditions: Preconditions
    detections: Detections
    reason_events: ReasonEvents
    queue: StartQueue = field(default_factory=StartQueue)


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryRequest:
    automatic: bool = False
    designated: InstanceKey = NO_KEY
    skip_hooks: bool = False
    """Whether to skip all hooks except required fencing."""
    is_forced: bool = False
    """Whether an operator forced the failover. See `PromotionPolicy.reopens`."""
    accept_loss: bool = False
    """Whether to promote a replica even if a safety rule objects that transactions may be lost."""


class RecoveryChange(Change):
    hooks_before: Sequence[HookKind] = (HookKind.PRE_FAILOVER,)
    backoff_name: str
    """The key under which `Preconditions` tracks the failed attempts of this recovery."""

    def __init__(
        self,
        context: RecoveryContext,
        view: ClusterView,
        finding: ReplicationAnalysis,
        request: RecoveryRequest,
    ) -> None:
        key = finding.analyzed_instance_key
        super().__init__(view, key, f"the recovery of {key}")
        self.context, self.finding, self.request = context, finding, request
        self.is_automatic, self.skips_hooks = request.automatic, request.skip_hooks

    def start(self, lease: LeaderLease) -> ActiveChange:
        """Start the recovery in the background. Raises ClusterLockedError if the cluster is locked."""
        active = self.context.runner.start(self, lease)
        active.task.add_done_callback(partial(self._on_done, active))
        return active

    def _on_done(self, active: ActiveChange, task: asyncio.Task[Recovery]) -> None:
        error = None if task.cancelled() else task.exception()
        if isinstance(error, ChangeRefusedError) and error.why is not None:
            if error.retry_within is not None:
                self.context.preconditions.failed(self.backoff_name, error.why, within=error.retry_within)
            if self.is_automatic:
                self.context.reason_events.report(self.view, self.finding, error.why)
        if active.run is not None and isinstance(error, (ExecutionError, StoreError)):
            text = f"the recovery of {self.subject} was interrupted, and will be resumed: {error}"
            self.context.runner.observer.event("recovery", text, self.subject, self.view.cluster.name)
        elif error is not None and self.is_automatic:
            _log.info("recovery did not complete", cluster=self.view.cluster.name, reason=str(error))

    @abstractmethod
    def urgency(self) -> Urgency: ...

    @asynccontextmanager
    async def scope(self) -> AsyncIterator[None]:
        async with self.context.queue.take(self.urgency) if self.is_automatic else nullcontext():
            yield

    def hook_facts(self, recovery: Recovery) -> HookContext:
        return build_hook_context(
            self.view, self.finding, uid=recovery.uid, hostname=self.context.runner.hostname
        )

    async def begin(self, run: ChangeRun) -> None:
        code, key = self.finding.analysis, self.subject
        self.context.runner.observer.event(
            "recovery", f"{code} of {key}: recovering", key, self.view.cluster.name
        )
        for reason in self.finding.reasons:
            await run.journal.note(Note.of(NoteCode.EVIDENCE, f"{code}: {reason}", text=reason))

    def without_repeated_hooks(self, conclusion: Conclusion) -> Conclusion:
        """Skip the post hooks of an automatic retry that failed for the same reason as the last attempt."""
        result = conclusion.for_hooks
        if result is None or result.has_successor:
            return conclusion
        is_new = self.context.detections.is_new_outcome(self.subject, result)
        return conclusion if is_new or not self.is_automatic else replace(conclusion, for_hooks=None)

    async def abort_if_reachable(self, run: ChangeRun, hook_seconds: float) -> None:
        """Abort if the server came back during the hooks, unless it is read-only and so takes no writes."""
        if hook_seconds <= _RECHECK_AFTER_SECONDS:
            return
        try:
            is_back = not await (await run.env.sessions.reconnect(self.subject)).is_read_only()
        except MySQLError as error:
            is_back = isinstance(error, ConnectError) and error.outcome.has_replied
        if is_back:
            raise ChangeRefusedError(f"{self.subject} is reachable again")


def build_outcome(result: ChangeResult, *, is_successful: bool) -> RecoveryOutcome:
    return RecoveryOutcome(
        is_successful=is_successful,
        successor_key=result.successor,
        lost_replicas=tuple(sorted(result.failures)),
        participating_instance_keys=result.participants,
        all_errors=(*result.errors, result.warning) if result.warning else result.errors,
    )
