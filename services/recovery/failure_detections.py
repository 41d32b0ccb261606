"""Registers each failure once, and runs ``OnFailureDetectionProcesses`` for it.

A failure that triggers a recovery is registered immediately. Any other problem that the analysis marks as
detected, such as an unreachable master or replicas that are not replicating, must persist first, because the
analysis code changes several times at the start of a failure.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from services.analysis import ReplicationAnalysis
from services.analysis.no_recovery_reasons import downtimed
from services.changes.cluster_view import ClusterView
from services.changes.hooks import RecoveryHooks, build_hook_context
from services.changes.results import ChangeResult
from services.config import Settings, settings_for
from services.host.tasks import TaskSet
from services.host.times import utc_now
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.recoveries import AnalysisEntry, FailureDetection
from services.recovery.preconditions import RECOVERED_CODES
from services.store.errors import StoreError
from services.store.store import Store

_STORE_DELAY_SECONDS = 0.5
_MIN_DURATION_SECONDS = 1.0
"""The minimum duration of a non-urgent failure. It equals orchestrator's interval between analyses."""


@dataclass(slots=True)
class _Failure:
    """What the hooks have been told about a server since it was last seen healthy."""

    codes: set[str] = field(default_factory=set)
    dead_since: float | None = None
    """Its last successful poll, if it was reported as dead. The code may change until the next one."""
    outcome: str = ""
    """Why the last recovery promoted no server."""


class Detections:
    """Records failure detections on the leader's event loop. ``node`` is this node's host name and token."""

    def __init__(
        self, store: Store, hooks: RecoveryHooks, settings: Callable[[], Settings], node: tuple[str, str]
    ) -> None:
        self._store = store
        self._hooks = hooks
        self._settings = settings
        self._hostname, self._token = node
        self._failures: dict[InstanceKey, _Failure] = {}
        self._seen: dict[InstanceKey, tuple[str, float]] = {}
        self._tasks = TaskSet()
        self._unstored: list[InstanceKey] = []

    @property
    def unstored(self) -> frozenset[InstanceKey]:
        """The servers whose detection is not in the store yet. Their recovery may already have ended."""
        return frozenset(self._unstored)

    def register_due(self, view: ClusterView, confirmed: Iterable[ReplicationAnalysis]) -> None:
        """Register due findings in the background. A failure that ends and recurs is registered again.

        ``confirmed`` omits the view's findings that rest on old polls or that no raft majority shares.
        """
        now, detected = time.monotonic(), set()
        for finding in confirmed:
            key, code = finding.analyzed_instance_key, finding.analysis
            detected |= {key} if finding.is_detected else set()
            if not finding.is_detected or downtimed(finding, view.instance(key), view.cluster) is not None:
                continue
            if self._seen.get(key, ("", 0.0))[0] != code:
                self._seen[key] = code, now
            is_urgent = finding.actionable and code in RECOVERED_CODES
            if is_urgent or now - self._seen[key][1] >= _MIN_DURATION_SECONDS:
                self.report(view, finding)
        failing = {finding.analyzed_instance_key for finding in view.findings if finding.is_detected}
        for instance in view.instances:
            if instance.key not in detected:
                self._seen.pop(instance.key, None)
            if instance.is_last_check_valid and instance.key not in failing:
                self._failures.pop(instance.key, None)

    def report(self, view: ClusterView, finding: ReplicationAnalysis, *, skip_hooks: bool = False) -> None:
        """Register a failure in the background, unless it is already registered."""
        key = finding.analyzed_instance_key
        seen_at = (view.instance(key) or Instance(key=key)).seen_at
        if key not in self._failures or self._failures[key].dead_since not in (None, seen_at):
            self._failures[key] = _Failure()
        failure = self._failures[key]
        if failure.dead_since is not None or finding.analysis in failure.codes:
            return
        failure.codes.add(finding.analysis)
        if finding.actionable and not finding.last_check_valid:
            failure.dead_since = seen_at
        self._tasks.start(self._register(view, finding, skip_hooks))

    def is_new_outcome(self, key: InstanceKey, result: ChangeResult) -> bool:
        """Note why a recovery failed, and return whether the previous attempt had another reason."""
        failure, refusal = self._failures.setdefault(key, _Failure()), result.refusal
        if refusal is not None:
            eligible = [entry.key for entry in refusal.ranking if entry.promotable]
            outcome = repr((refusal.cause.code, refusal.cause.unreachable, eligible))
        else:  # durations and positions differ in every attempt
            outcome = re.sub(r"\d+", "", result.error)
        previous, failure.outcome = failure.outcome, outcome
        return outcome != previous

    async def _register(self, view: ClusterView, finding: ReplicationAnalysis, skip_hooks: bool) -> None:
        key = finding.analyzed_instance_key
        runs_hooks = self._hooks.has_detection(view.cluster) and not skip_hooks
        detection = FailureDetection(
            analysis_entry=build_analysis_entry(view, finding),
            is_actionable=finding.actionable,
            recovery_start_timestamp=utc_now(),
            processing_node_hostname=self._hostname,
            processing_node_token=self._token,
        )
        settings = settings_for(self._settings(), view.cluster.name, view.cluster.alias)
        period = settings.FailureDetectionPeriodBlockMinutes * 60.0
        self._unstored.append(key)
        try:
            if not runs_hooks:  # let the recovery use the store first
                await asyncio.sleep(_STORE_DELAY_SECONDS)
            registered = await self._store.detections.add(detection, active_seconds=period)
        except StoreError:
            self._failures.pop(key, None)  # retry with the next view
            return
        finally:
            self._unstored.remove(key)
        if registered.is_new and runs_hooks:
            with contextlib.suppress(StoreError):
                await self._hooks.run_detection(build_hook_context(view, finding, hostname=self._hostname))

    async def stop(self) -> None:
        self._tasks.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=2.0)


def build_analysis_entry(view: ClusterView, finding: ReplicationAnalysis) -> AnalysisEntry:
    return AnalysisEntry(
        analyzed_instance_key=finding.analyzed_instance_key,
        analysis=finding.analysis,
        cluster_name=view.cluster.name,
        cluster_alias=view.cluster.alias,
        cluster_id=view.cluster.id,
        count_replicas=finding.count_replicas,
        replicas=finding.replicas,
    )
