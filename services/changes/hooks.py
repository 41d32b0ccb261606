"""Which hooks are run when, around detections and recoveries, and the facts that they receive.

- Those of a detection run beside the recovery, which never waits for them.
- ``PreFailoverProcesses`` run before the first change; a failure ends the recovery with nothing changed. They
  may take long, and are ended early if the recovery is not to go on.
- ``FenceProcesses`` are a step of the plan: journalled, and run again if a later term starts over.
- Those after a recovery run when it is resolved, or earlier if the steps after the promotion are slow. They
  run one recovery of a cluster after another, and hold nothing up.
  That they are to be run is journalled before, so that the next term runs them if this one dies: at least
  once.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import secrets
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial

from services.analysis import ReplicationAnalysis
from services.changes.cluster_view import ClusterView
from services.changes.environment import Environment
from services.changes.journal.store_journal import StoreJournal
from services.changes.results import ChangeResult
from services.host.times import shifted, utc_now
from services.integrations.publish.hook_context import HookContext
from services.integrations.publish.hooks import HookKind, HookPolicy, HookRunner, Report
from services.integrations.publish.processes import StopReason
from services.model.cluster import Cluster
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import AuditEntry, JournalEntry, JournalPhase, Recovery, ReportEvent
from services.mysql.errors import MySQLError
from services.mysql.session import Mandate
from services.store.errors import StoreError
from services.store.journal import OpenRecovery
from services.store.store import Store

__all__ = [
    "GRACEFUL_TAKEOVER",
    "TAKE_MASTER",
    "HooksOfRecovery",
    "RecoveryHooks",
    "facts_of",
    "while_leading",
]

POST_HOOKS_KIND = "post-hooks"
"""Kind of the journal entries for hooks after a recovery: that they are to be run, and that they were."""

_SUCCESSFUL = (HookKind.POST_MASTER_FAILOVER, HookKind.POST_FAILOVER)
_TAKEN_OVER = (*_SUCCESSFUL, HookKind.POST_GRACEFUL_TAKEOVER)
_UNSUCCESSFUL = (HookKind.POST_UNSUCCESSFUL_FAILOVER,)
_MOVED = (HookKind.POST_INTERMEDIATE_MASTER_FAILOVER, HookKind.POST_FAILOVER)
_AFTER_OTHERS = {
    "DeadIntermediateMaster": _MOVED,
    "DeadIntermediateMasterAndSomeReplicas": _MOVED,
    "DeadIntermediateMasterWithSingleReplicaFailingToConnect": _MOVED,
    "AllIntermediateMasterReplicasFailingToConnectOrDead": _MOVED,
    "DeadReplicationGroupMemberWithReplicas": _MOVED,
    "LockedSemiSyncMaster": (HookKind.POST_FAILOVER,),
    "MasterWithTooManySemiSyncReplicas": (HookKind.POST_FAILOVER,),
    "NoWriteableMasterStructureWarning": (HookKind.POST_FAILOVER,),
}
"""After the recovery of a failure other than a dead master or co-master."""
GRACEFUL_TAKEOVER = "graceful-master-takeover"
"""The command in the facts of a planned takeover; a failure has none."""
TAKE_MASTER = "take-master"
"""The same where a replica and its source, which is a replica too, have changed places."""
_LAPSE_SECONDS = 5.0
"""A store that hangs for a moment interrupts a term, and does not end it."""
_CATCH_UP_SECONDS = 3600.0
"""Hooks that should have run longer ago than this are not run any more: they would report old news."""


def _kinds_after(facts: HookContext, *, succeeded: bool) -> tuple[HookKind, ...]:
    if facts.command == TAKE_MASTER:
        return (HookKind.POST_TAKE_MASTER,) if succeeded else ()
    if not succeeded:
        return _UNSUCCESSFUL
    if facts.command == GRACEFUL_TAKEOVER:
        return _TAKEN_OVER
    return _AFTER_OTHERS.get(facts.failure_type, _SUCCESSFUL)


def facts_of(view: ClusterView, finding: ReplicationAnalysis, *, uid: str = "", hostname: str) -> HookContext:
    """What is known before anything is done. A detection has an id of its own."""
    key, details = finding.analyzed_instance_key, finding.cluster_details
    kinds = (
        (finding.is_co_master, "co-master"),
        (finding.is_master, "master"),
        (finding.is_replication_group_member, "group-member"),
    )
    return HookContext(
        failure_type=finding.analysis.value,
        instance_type=next((name for holds, name in kinds if holds), "intermediate-master"),
        is_master=finding.is_master,
        is_co_master=finding.is_co_master,
        # Our own text, which is safe in every shell command once it has no semicolon.
        failure_description=finding.description.replace(";", ","),
        failed_host=key.hostname,
        failed_port=key.port,
        failure_cluster=view.cluster.name,
        failure_cluster_alias=view.cluster.alias,
        failure_cluster_domain=details.cluster_domain,
        count_replicas=finding.count_replicas,
        replica_hosts=tuple(map(str, finding.replicas)),
        aliases={str(one.key): one.instance_alias for one in view.instances if one.instance_alias},
        is_downtimed=finding.is_downtimed,
        auto_master_recovery=details.has_automated_master_recovery,
        auto_intermediate_master_recovery=details.has_automated_intermediate_master_recovery,
        orchestrator_host=hostname,
        recovery_uid=uid or f"{time.time_ns()}:{secrets.token_hex(32)}",
    )


def while_leading(mandate: Mandate, stop_reason: StopReason) -> StopReason:
    """Also a reason: the term is over. The next one begins the recovery again, with its hooks."""
    over_since = math.inf

    def reason() -> str:
        nonlocal over_since
        now = time.monotonic()
        over_since = math.inf if mandate.remaining_seconds() > 0 else min(over_since, now)
        return f"term {mandate.term} is over" if now - over_since > _LAPSE_SECONDS else stop_reason()

    return reason


class HooksOfRecovery:
    """The hooks of one recovery. Without ``facts`` it runs none but a fencing that is required."""

    def __init__(self, runner: HookRunner, facts: HookContext, env: Environment, *, skipped: bool) -> None:
        self._runner = runner
        self._facts = facts
        self._env = env
        self._skipped = skipped
        self._reported = False
        self.ended = asyncio.Event()
        """Set once the recovery has ended."""

    @property
    def facts_text(self) -> str:
        return "" if self._skipped else self._facts.to_json()

    @property
    def fences(self) -> bool:
        return self._runner.has(HookKind.FENCE) and (not self._skipped or self._runner.fence_required)

    def runs_any(self, kinds: Sequence[HookKind]) -> bool:
        return not self._skipped and any(map(self._runner.has, kinds))

    async def run_before(
        self, kinds: Sequence[HookKind], successor: InstanceKey, stop_reason: StopReason
    ) -> str:
        """Returns the reason for a veto, or "". As in orchestrator, only one kind gets a successor."""
        for kind in kinds:
            failures = await self._runner.run(
                kind,
                self._succeeded_by(successor) if kind is HookKind.PRE_GRACEFUL_TAKEOVER else self._facts,
                self._env.journal.note,
                to_the_end=False,
                stop_reason=while_leading(self._env.mandate, stop_reason),
            )
            if failures:
                return "; ".join(failures)
        return ""

    async def fence(self, _failed: InstanceKey, candidate: InstanceKey) -> str:
        """Run FenceProcesses; why they failed, "" if they did not."""
        facts = self._succeeded_by(candidate)
        to_the_end = not self._runner.fence_required
        failures = await self._runner.run(
            HookKind.FENCE, facts, self._env.journal.note, to_the_end=to_the_end
        )
        return "; ".join(failures)

    async def copy(self, donor: InstanceKey, stop_reason: StopReason) -> str:
        """The same for RebuildProcesses."""
        facts, note = self._facts.with_donor(donor.hostname, donor.port), self._env.journal.note
        return "; ".join(
            await self._runner.run(HookKind.REBUILD, facts, note, to_the_end=False, stop_reason=stop_reason)
        )

    async def facts_after(self, result: ChangeResult) -> HookContext | None:
        """The facts for the hooks after the recovery; None if there are none, or they have been started."""
        kinds = _kinds_after(self._facts, succeeded=result.has_successor)
        if self._skipped or self._reported or not any(map(self._runner.has, kinds)):
            return None
        self._reported = True
        facts = replace(self._facts, lost_replicas=tuple(map(str, sorted(result.failures))))
        if not result.has_successor:
            return facts
        return replace(
            self._succeeded_by(result.successor),
            lost_replicas=facts.lost_replicas,
            successor_binlog_coordinates=await self._coordinates(result.successor),
        )

    def alias_of(self, key: InstanceKey) -> str:
        return self._facts.aliases.get(str(key), "")

    def _succeeded_by(self, key: InstanceKey) -> HookContext:
        return replace(
            self._facts,
            successor_host=key.hostname,
            successor_port=key.port,
            successor_alias=self.alias_of(key),
        )

    async def _coordinates(self, key: InstanceKey) -> str:
        try:
            rows = await (await self._env.sessions.on(key)).binary_log_status()
        except MySQLError:
            return ""
        return f"{rows[0]['File']}:{rows[0]['Position']}" if rows else ""


class RecoveryHooks:
    """The hooks of one coordinator. Belongs to its event loop."""

    def __init__(self, store: Store, policy: Callable[[str, str], HookPolicy], event: ReportEvent) -> None:
        """``policy`` takes the name and the alias of a cluster."""
        self._store = store
        self._policy = policy
        self._background: set[asyncio.Task[str]] = set()
        self._event = event
        self._turns: dict[str, asyncio.Lock] = {}
        self._running: dict[str, asyncio.Task[None]] = {}
        self._caught_up_term = 0

    def has_detection(self, cluster: Cluster) -> bool:
        return HookRunner(partial(self._policy, cluster.name, cluster.alias)).has(HookKind.DETECTION)

    def _about(self, facts: HookContext) -> HookRunner:
        return HookRunner(
            partial(self._policy, facts.failure_cluster, facts.failure_cluster_alias), self._background
        )

    def of(self, facts: HookContext, env: Environment, *, skipped: bool) -> HooksOfRecovery:
        return HooksOfRecovery(self._about(facts), facts, env, skipped=skipped)

    async def run_detection(self, facts: HookContext) -> None:
        """Run those of a detection. Their steps are events and audit entries: a recovery may never follow."""
        key = InstanceKey(facts.failed_host, facts.failed_port)

        async def note(message: str) -> None:
            self._event("hook", str(message).partition("\n")[0], key, facts.failure_cluster)
            entry = AuditEntry(at=utc_now(), type="on-failure-detection", instance=key, message=str(message))
            with contextlib.suppress(StoreError):
                await self._store.audit.add(entry)

        await self._about(facts).run(HookKind.DETECTION, facts, note, to_the_end=False)

    async def intend(self, recovery: Recovery, facts: HookContext, term: int) -> None:
        """Durably: the hooks after this recovery are to be run. Raises StoreError."""
        await self._store.journal.write(self._entry(recovery, facts, term, JournalPhase.INTENT))

    def start(
        self,
        recovery: Recovery,
        facts: HookContext,
        term: int,
        note: Report,
        *,
        ended: asyncio.Event | None = None,
    ) -> None:
        """Run them, after those of earlier recoveries of the cluster. Returns at once.

        ``ended`` is for a recovery that is still running: a failed hook can only mark it once it has ended.
        """
        uid = recovery.uid
        task = asyncio.ensure_future(self._after(recovery, facts, term, note, ended))
        self._running[uid] = task
        task.add_done_callback(lambda _: self._running.pop(uid, None))

    async def _after(
        self, recovery: Recovery, facts: HookContext, term: int, note: Report, ended: asyncio.Event | None
    ) -> None:
        turn = self._turns.setdefault(recovery.analysis_entry.cluster_id, asyncio.Lock())
        async with turn:
            failures: list[str] = []
            for kind in _kinds_after(facts, succeeded=bool(facts.successor_host)):
                failures += await self._about(facts).run(kind, facts, note, to_the_end=True)
            self._report(failures, facts)
            if failures and facts.successor_host and self._about(facts).fails_recovery:
                if ended is not None:
                    await ended.wait()
                with contextlib.suppress(StoreError):  # the events have it too
                    await self._store.recoveries.fail(recovery.uid, tuple(failures), term=term)
        with contextlib.suppress(StoreError):  # then they may be run once more
            await self._store.journal.write(self._entry(recovery, facts, term, JournalPhase.DONE))

    async def catch_up(self, term: int) -> None:
        """Once a term: run the hooks that an earlier term or process did not. Raises StoreError."""
        if term == self._caught_up_term:
            return
        unfinished = await self._store.journal.unfinished(POST_HOOKS_KIND)
        self._caught_up_term = term
        newest = {found.recovery.analysis_entry.cluster_id: found for found in unfinished}
        for found in unfinished:
            if found.recovery.uid not in self._running:
                is_newest = newest[found.recovery.analysis_entry.cluster_id] is found
                note = StoreJournal.of_ended(self._store, found.recovery.uid, term).note
                await self._catch_up_with(found, term, note, is_newest=is_newest)

    async def _catch_up_with(self, found: OpenRecovery, term: int, note: Report, *, is_newest: bool) -> None:
        entry = found.journal[-1]
        facts = HookContext.from_json(entry.detail)
        if is_newest and entry.at > shifted(utc_now(), -_CATCH_UP_SECONDS):
            await note(f"the node stopped before the hooks had ended: term {term} runs them")
            self.start(found.recovery, facts, term, note)
            return
        await note("the hooks did not run to their end, and it is too late to run them now")
        await self._store.journal.write(self._entry(found.recovery, facts, term, JournalPhase.FAILED))

    def _report(self, failures: Iterable[str], facts: HookContext) -> None:
        key = InstanceKey(facts.failed_host, facts.failed_port)
        for failure in failures:
            self._event("hook", f"{failure} (failure of {key})", key, facts.failure_cluster)

    @staticmethod
    def _entry(recovery: Recovery, facts: HookContext, term: int, phase: JournalPhase) -> JournalEntry:
        return JournalEntry(
            recovery_uid=recovery.uid,
            term=term,
            step_no=0,
            kind=POST_HOOKS_KIND,
            instance=NO_KEY,
            phase=phase,
            detail=facts.to_json(),
            at=utc_now(),
        )

    async def stop(self) -> None:
        """End the hooks that run; the next term runs them again."""
        tasks = list(self._running.values())
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks, timeout=2.0)
