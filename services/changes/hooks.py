"""Runs the hooks for failure detections and recoveries, and builds the context that they receive.

- Detection hooks run concurrently with the recovery, which never waits for them.
- ``PreFailoverProcesses`` run before the first change. If one fails, the recovery is aborted with no server
  changed. They may be slow, so they are terminated early if the recovery has to stop.
- ``FenceProcesses`` are a journalled step of the plan, and run again if a later term restarts the recovery.
- Post-recovery hooks start when the recovery is resolved, or earlier if the steps after the promotion are
  slow. They run in the background, for one recovery of a cluster at a time. Their intent is journalled first,
  so they run at least once: if this term ends, the next term runs them.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import secrets
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from services.analysis import ReplicationAnalysis
from services.changes.cluster_view import ClusterView
from services.changes.environment import Environment
from services.changes.journal.store_journal import StoreJournal
from services.changes.results import ChangeResult
from services.host.tasks import TaskSet
from services.host.times import add_seconds, utc_now
from services.integrations.publish.hook_commands import HookKind, HookPolicy, HookRunner, Report
from services.integrations.publish.hook_context import HookContext
from services.integrations.publish.processes import StopReason
from services.model.cluster import Cluster
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import AuditEntry, JournalEntry, JournalPhase, Recovery, ReportEvent
from services.mysql.errors import MySQLError
from services.mysql.session import LeaderLease
from services.store.errors import StoreError
from services.store.journal import OpenRecovery
from services.store.store import Store

POST_HOOKS_KIND = "post-hooks"
"""The kind of the journal entries that record the intent to run post-recovery hooks, and their outcome."""
_BACKGROUND_HOOKS_KIND = "background-hooks"
"""The same for those that outlast the others. A later term does not run them again."""
HOOK_KINDS = (POST_HOOKS_KIND, _BACKGROUND_HOOKS_KIND)

_AFTER_FAILOVER = (HookKind.POST_MASTER_FAILOVER, HookKind.POST_FAILOVER)
_AFTER_TAKEOVER = (*_AFTER_FAILOVER, HookKind.POST_GRACEFUL_TAKEOVER)
_AFTER_FAILED_RECOVERY = (HookKind.POST_UNSUCCESSFUL_FAILOVER,)
_AFTER_RELOCATION = (HookKind.POST_INTERMEDIATE_MASTER_FAILOVER, HookKind.POST_FAILOVER)
_AFTER_REPAIR = {
    "DeadIntermediateMaster": _AFTER_RELOCATION,
    "DeadIntermediateMasterAndSomeReplicas": _AFTER_RELOCATION,
    "DeadIntermediateMasterWithSingleReplicaFailingToConnect": _AFTER_RELOCATION,
    "AllIntermediateMasterReplicasFailingToConnectOrDead": _AFTER_RELOCATION,
    "DeadReplicationGroupMemberWithReplicas": _AFTER_RELOCATION,
    "LockedSemiSyncMaster": (HookKind.POST_FAILOVER,),
    "MasterWithTooManySemiSyncReplicas": (HookKind.POST_FAILOVER,),
    "NoWriteableMasterStructureWarning": (HookKind.POST_FAILOVER,),
}
"""The post-recovery hooks for each failure other than a dead master or co-master."""
GRACEFUL_TAKEOVER = "graceful-master-takeover"
"""The ``command`` in the hook context of a planned takeover. A failover has no command."""
TAKE_MASTER = "take-master"
"""The ``command`` in the hook context when a replica swaps places with its intermediate master."""
_LAPSE_SECONDS = 5.0
"""How long a term may lapse before it counts as over. A brief stall of the store only interrupts a term."""
_CATCH_UP_SECONDS = 3600.0
"""Hooks that are overdue by more than this are skipped, because they would report stale information."""


def _post_hook_kinds(facts: HookContext, *, succeeded: bool) -> tuple[HookKind, ...]:
    if facts.command == TAKE_MASTER:
        return (HookKind.POST_TAKE_MASTER,) if succeeded else ()
    if not succeeded:
        return _AFTER_FAILED_RECOVERY
    if facts.command == GRACEFUL_TAKEOVER:
        return _AFTER_TAKEOVER
    return _AFTER_REPAIR.get(facts.failure_type, _AFTER_FAILOVER)


def build_hook_context(
    view: ClusterView, finding: ReplicationAnalysis, *, uid: str = "", hostname: str
) -> HookContext:
    """Build the hook context as it is known before any change. Without ``uid``, a new id is generated."""
    key, details = finding.analyzed_instance_key, finding.cluster_details
    kinds = (
        (finding.is_co_master, "co-master"),
        (finding.is_master, "master"),
        (finding.is_replication_group_member, "group-member"),
    )
    return HookContext(
        failure_type=finding.analysis.value,
        instance_type=next((name for applies, name in kinds if applies), "intermediate-master"),
        is_master=finding.is_master,
        is_co_master=finding.is_co_master,
        # The description is our own text. Without semicolons, it is safe in any shell command.
        failure_description=finding.description.replace(";", ","),
        failed_host=key.hostname,
        failed_port=key.port,
        failure_cluster=view.cluster.name,
        failure_cluster_alias=view.cluster.alias,
        failure_cluster_domain=details.cluster_domain,
        count_replicas=finding.count_replicas,
        replica_hosts=tuple(map(str, finding.replicas)),
        aliases={
            str(server.key): server.instance_alias for server in view.instances if server.instance_alias
        },
        is_downtimed=finding.is_downtimed,
        auto_master_recovery=details.has_automated_master_recovery,
        auto_intermediate_master_recovery=details.has_automated_intermediate_master_recovery,
        orchestrator_host=hostname,
        recovery_uid=uid or f"{time.time_ns()}:{secrets.token_hex(32)}",
    )


def stop_on_term_end(lease: LeaderLease, stop_reason: StopReason) -> StopReason:
    """Wrap ``stop_reason`` to also stop when the term ends. The next term restarts the recovery and hooks."""
    over_since = math.inf

    def reason() -> str:
        nonlocal over_since
        now = time.monotonic()
        over_since = math.inf if lease.remaining_seconds() > 0 else min(over_since, now)
        return f"term {lease.term} is over" if now - over_since > _LAPSE_SECONDS else stop_reason()

    return reason


class ChangeHooks:
    """Runs the hooks of one recovery. If hooks are skipped, only required fencing runs."""

    def __init__(self, runner: HookRunner, facts: HookContext, env: Environment, *, skipped: bool) -> None:
        self._runner = runner
        self._facts = facts
        self._env = env
        self._skipped = skipped
        self._post_hooks_started = False
        self.ended = asyncio.Event()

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
        """Run pre-change hooks and return any veto. As in orchestrator, only one kind gets the successor."""
        for kind in kinds:
            failures = await self._runner.run(
                kind,
                self._with_successor(successor) if kind is HookKind.PRE_GRACEFUL_TAKEOVER else self._facts,
                self._env.journal.note,
                to_the_end=False,
                stop_reason=stop_on_term_end(self._env.lease, stop_reason),
            )
            if failures:
                return "; ".join(failures)
        return ""

    async def fence(self, _failed: InstanceKey, candidate: InstanceKey) -> str:
        """Run FenceProcesses, and return why they failed, or "" on success."""
        facts = self._with_successor(candidate)
        to_the_end = not self._runner.fence_required
        failures = await self._runner.run(
            HookKind.FENCE, facts, self._env.journal.note, to_the_end=to_the_end
        )
        return "; ".join(failures)

    async def copy(self, donor: InstanceKey, stop_reason: StopReason) -> str:
        """Run RebuildProcesses, and return why they failed, or "" on success."""
        facts, note = self._facts.with_donor(donor.hostname, donor.port), self._env.journal.note
        return "; ".join(
            await self._runner.run(HookKind.REBUILD, facts, note, to_the_end=False, stop_reason=stop_reason)
        )

    async def post_hook_context(self, result: ChangeResult) -> HookContext | None:
        """Return the context for the post-recovery hooks, or None if there are none or they have started."""
        kinds = _post_hook_kinds(self._facts, succeeded=result.has_successor)
        if self._post_hooks_started or not self.runs_any(kinds):
            return None
        self._post_hooks_started = True
        lost = tuple(map(str, sorted(result.failures)))
        if not result.has_successor:
            return replace(self._facts, lost_replicas=lost)
        facts = replace(self._with_successor(result.successor), lost_replicas=lost)
        return replace(facts, successor_binlog_coordinates=await self._coordinates(result.successor))

    def alias_of(self, key: InstanceKey) -> str:
        return self._facts.aliases.get(str(key), "")

    def _with_successor(self, key: InstanceKey) -> HookContext:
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
    """Runs the hooks of all of a coordinator's recoveries. Use it only from the coordinator's event loop."""

    def __init__(self, store: Store, policy: Callable[[str, str], HookPolicy], event: ReportEvent) -> None:
        """Use ``policy`` to look up the hook settings by cluster name and alias."""
        self._store = store
        self._policy = policy
        self._background, self._awaiting = TaskSet(), TaskSet()
        self._event = event
        self._cluster_locks: dict[str, asyncio.Lock] = {}
        self._running: dict[str, asyncio.Task[None]] = {}
        self._caught_up_term = 0

    def has_detection(self, cluster: Cluster) -> bool:
        return HookRunner(partial(self._policy, cluster.name, cluster.alias)).has(HookKind.DETECTION)

    def _runner_for(self, facts: HookContext) -> HookRunner:
        return HookRunner(
            partial(self._policy, facts.failure_cluster, facts.failure_cluster_alias), self._background
        )

    def of(self, facts: HookContext, env: Environment, *, skipped: bool) -> ChangeHooks:
        return ChangeHooks(self._runner_for(facts), facts, env, skipped=skipped)

    async def run_detection(self, facts: HookContext) -> None:
        """Run the detection hooks. They log to the events and audit log, since a recovery may not follow."""
        key = InstanceKey(facts.failed_host, facts.failed_port)

        async def note(message: str) -> None:
            self._event("hook", str(message).partition("\n")[0], key, facts.failure_cluster)
            entry = AuditEntry(at=utc_now(), type="on-failure-detection", instance=key, message=str(message))
            with contextlib.suppress(StoreError):
                await self._store.audit.add(entry)

        await self._runner_for(facts).run(HookKind.DETECTION, facts, note, to_the_end=False)

    async def journal_intent(self, recovery: Recovery, facts: HookContext, term: int) -> None:
        """Journal the intent to run the post-recovery hooks. Raises StoreError."""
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
        """Start the post-recovery hooks in the background, after those of the cluster's earlier recoveries.

        Pass ``ended`` if the recovery is still running: a hook can mark it as failed only after it has ended.
        """
        uid = recovery.uid
        task = asyncio.ensure_future(self._run_post_hooks(recovery, facts, term, note, ended))
        self._running[uid] = task
        task.add_done_callback(lambda _: self._running.pop(uid, None))

    async def wait_for(self, recovery_uid: str) -> None:
        """Wait until a recovery's post hooks have ended. Each has a timeout."""
        if (task := self._running.get(recovery_uid)) is not None:
            await asyncio.wait({task})

    async def _run_post_hooks(
        self, recovery: Recovery, facts: HookContext, term: int, note: Report, ended: asyncio.Event | None
    ) -> None:
        lock = self._cluster_locks.setdefault(recovery.analysis_entry.cluster_id, asyncio.Lock())
        runner = self._runner_for(facts)
        async with lock:
            failures: list[str] = []
            for kind in _post_hook_kinds(facts, succeeded=bool(facts.successor_host)):
                failures += await runner.run(kind, facts, note, to_the_end=True)
            key = InstanceKey(facts.failed_host, facts.failed_port)
            for failure in failures:
                self._event("hook", f"{failure} (failure of {key})", key, facts.failure_cluster)
            if failures and facts.successor_host and runner.fails_recovery:
                if ended is not None:
                    await ended.wait()
                with contextlib.suppress(StoreError):  # the failures were also reported as events
                    await self._store.recoveries.fail(recovery.uid, tuple(failures), term=term)
        done = self._entry(recovery, facts, term, JournalPhase.DONE)
        rest = replace(done, kind=_BACKGROUND_HOOKS_KIND, detail="")
        intents = [replace(rest, phase=JournalPhase.INTENT)] if runner.in_background else []
        with contextlib.suppress(StoreError):  # at worst, the hooks run a second time
            await self._store.journal.write(*intents, done)
        if intents:
            self._awaiting.start(self._journal_after(runner.in_background, rest))

    async def _journal_after(self, hooks: Sequence[asyncio.Task[str]], entry: JournalEntry) -> None:
        await asyncio.wait(hooks)
        with contextlib.suppress(StoreError):  # the next term closes the intent
            await self._store.journal.write(replace(entry, at=utc_now()))

    async def catch_up(self, term: int) -> None:
        """Run the hooks that an earlier term or process left unfinished, once per term. Raises StoreError."""
        if term == self._caught_up_term:
            return
        unfinished = await self._store.journal.unfinished(POST_HOOKS_KIND)
        abandoned = (
            item.journal[-1] for item in await self._store.journal.unfinished(_BACKGROUND_HOOKS_KIND)
        )
        await self._store.journal.write(
            *(
                replace(entry, term=term, phase=JournalPhase.FAILED)
                for entry in abandoned
                if entry.term < term
            )
        )
        self._caught_up_term = term
        newest = {pending.recovery.analysis_entry.cluster_id: pending for pending in unfinished}
        for pending in unfinished:
            if pending.recovery.uid not in self._running:
                is_newest = newest[pending.recovery.analysis_entry.cluster_id] is pending
                note = StoreJournal.for_ended_recovery(self._store, pending.recovery.uid, term).note
                await self._rerun_or_skip(pending, term, note, is_newest=is_newest)

    async def _rerun_or_skip(self, item: OpenRecovery, term: int, note: Report, *, is_newest: bool) -> None:
        entry = item.journal[-1]
        facts = HookContext.from_json(entry.detail)
        if is_newest and entry.at > add_seconds(utc_now(), -_CATCH_UP_SECONDS):
            await note(f"the node stopped before the hooks finished: running them again in term {term}")
            self.start(item.recovery, facts, term, note)
            return
        await note("the hooks did not finish, and it is too late to run them again")
        await self._store.journal.write(self._entry(item.recovery, facts, term, JournalPhase.FAILED))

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
        """Cancel the running hooks. The next term runs them again."""
        tasks = [*self._running.values(), *self._awaiting]
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks, timeout=2.0)
