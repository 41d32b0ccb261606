"""The active node of a simulation. It polls simulated servers, and recovers them with the product's code.

The topology, analysis, preconditions, cluster states and plans are the product's, and so is the code that
executes, rolls back and resumes plans. ``SimulatedNode`` connects them as ``Coordinator`` does.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from types import SimpleNamespace
from typing import Any, cast

from services.analysis import AnalysisCode, AnalysisPolicy, RecoveryKind, ReplicationAnalysis, analyze
from services.changes.cluster_locks import ClusterLocks
from services.changes.cluster_states import ClusterStates, Hold, State
from services.changes.cluster_view import ClusterView
from services.changes.environment import Environment
from services.changes.failover.failover_run import DeadMasterRecovery
from services.changes.operation_run import OperationRun
from services.changes.results import ChangeResult
from services.changes.sessions import Sessions
from services.changes.step_errors import ExecutionError
from services.config import Settings
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.records.recoveries import JournalEntry
from services.model.topology.merging import merge
from services.model.topology.tree import ClusterIdentity, TreePolicy, derive
from services.monitoring.known_instances import KnownInstances
from services.monitoring.poll_changes import Changes
from services.monitoring.semi_sync_tracker import SemiSyncTracker
from services.mysql.connection import Login
from services.planning.eligibility import PromotionPolicy
from services.planning.frozen_cluster import indirect_replicas
from services.planning.plan import Plan
from services.planning.relocation.orphans import EarlierRounds
from services.planning.semi_sync.commit_holders import after_promotion
from services.policies.recovery import promotion_policy
from services.recovery.preconditions import Preconditions, repair_backoff_key
from services.recovery.repairs.kinds import REPAIRS, plan_repair, replaces_master
from services.recovery.repairs.repair_change import run_rounds
from tests.simulation.recoveries import polls
from tests.simulation.recoveries.checker import Checker
from tests.simulation.recoveries.servers import Server, Servers
from tests.simulation.recoveries.steps import Steps
from tests.support.changes.fakes import MemoryCluster
from tests.support.findings import advice_of

_DEFAULTS = Settings(
    RecoverMasterClusterFilters=("*",),
    RecoverIntermediateMasterClusterFilters=("*",),
    RecoveryRetryMaxSeconds=4,
    AheadReplicaWaitSeconds=3,
)
_ALL_REPAIRS = replace(
    _DEFAULTS,
    RecoverNonWriteableMaster=True,
    RecoverLockedSemiSyncMaster=True,
    CoMasterRecoveryMustPromoteOtherCoMaster=False,
)
_ANALYSIS = AnalysisPolicy(
    instance_poll_seconds=1,
    reasonable_locked_semi_sync_master_seconds=3,
    recovers_master=lambda _name, _alias: True,
    recovers_intermediate_master=lambda _name, _alias: True,
)
_TREE = TreePolicy(instance_poll_seconds=1)
_NO_CHANGES = Changes()
_POLL_SECONDS = 1.0
_CLUSTER = "c"
"""The id of the only cluster."""
_UTC = "2026-11-23T08:00:00Z"


class LeaderLease:
    setup = "simulated"
    term = 1

    def remaining_seconds(self) -> float:
        return 30.0

    holder = "test"

    def rivalled(self, where: InstanceKey) -> None:
        self.superseded(where)

    def superseded(self, where: InstanceKey) -> None:
        return


@dataclass(slots=True)
class Journal:
    """An in-memory recovery journal, which survives the death of the leader."""

    failed: InstanceKey
    log: Callable[[str], None]
    first: Callable[[], None]
    """Called before the first entry: from then on the recovery has to be completed or undone."""
    is_repair: bool = False
    entries: list[JournalEntry] = field(default_factory=list)

    async def write(self, entries: Sequence[JournalEntry]) -> None:
        if not self.entries:
            self.first()
        self.entries += entries
        await asyncio.sleep(0.002)

    async def note(self, message: str) -> None:
        self.log(f"  {message}")


class SimulatedNode:
    def __init__(
        self,
        servers: Servers,
        checker: Checker,
        steps: Steps,
        log: Callable[[str], None],
        *,
        all_repairs: bool,
    ) -> None:
        self.results: list[ChangeResult] = []
        self.advice = ""
        """The node's latest message to the operator about the master."""
        self._settings = _ALL_REPAIRS if all_repairs else _DEFAULTS
        self._analysis = replace(_ANALYSIS, recover_non_writeable_master=all_repairs)
        self._servers = servers
        self._checker = checker
        self._steps = steps
        self.now = steps.now
        self._log = log
        self._known = KnownInstances(_TREE, self._analysis, lambda _key: True)
        self._semi_sync = SemiSyncTracker(self._known, lambda *_: self._settings.AbsentReplicaSeconds)
        for server in servers:
            self._known.put(polls.template(servers, server))
        self._identity = ClusterIdentity(id=_CLUSTER, master_key=checker.master)
        self._forced: InstanceKey | None = None
        self._unfinished: list[Journal] = []
        self._begin_term()

    def _begin_term(self) -> None:
        self._leads = True
        self._states = ClusterStates()
        self._locks = ClusterLocks(self._states, lambda _key: None)
        self._preconditions = Preconditions(lambda: self._settings)
        self._preconditions.recoveries_enabled = True
        self._tasks: list[asyncio.Task[None]] = []

    @property
    def is_free(self) -> bool:
        return self._states.of(_CLUSTER) is State.WATCHED and not self._unfinished

    @property
    def is_working(self) -> bool:
        return not all(task.done() for task in self._tasks)

    async def watch(self, delay: float = 0.0) -> None:
        await asyncio.sleep(delay)
        while True:
            if self._leads:
                self.poll()
                if self._unfinished:
                    self._resume()
                for view in self._views():
                    self._consider(view)
            self.raise_failures()
            await asyncio.sleep(_POLL_SECONDS)

    def raise_failures(self) -> None:
        for task in [task for task in self._tasks if task.done()]:
            self._tasks.remove(task)
            task.result()  # raises a violated invariant or a bug

    async def die(self) -> None:
        """Simulate the death of the leader. The next leader knows only what is in the store."""
        self._leads = False
        tasks, self._tasks = self._tasks, []
        for task in tasks:
            task.cancel()
        for result in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(result, Exception):
                raise result
        self._begin_term()

    def poll(self, servers: Iterable[Server] = ()) -> None:
        """Poll the given servers (by default all), and then those that the semi-sync tracker asks for."""
        due = list(servers or self._servers)
        for later in (0.0, 0.001, 0.002):
            now = self.now() + later
            for server in due:
                self._poll_one(server, now)
            due = [
                self._servers.by_key[key] for key in sorted(self._semi_sync.settle(_NO_CHANGES, now).recheck)
            ]

    def _poll_one(self, server: Server, now: float) -> None:
        known, outcome = self._known.all[server.key], self._servers.connect_outcome(server)
        instance = None
        if outcome is CheckOutcome.OK:
            if server.key in self._identity.deposed and not server.read_only:
                self._log(f"{server.name} is deposed and answers: it is closed")
                server.set_read_only()
            instance = with_fields(known, polls.facts(self._servers, server, now))
        seen = Observation(key=server.key, outcome=outcome, error=outcome.value, instance=instance)
        merged = merge(known, seen, now=now, utc=_UTC)
        self._known.put(merged)
        self._semi_sync.on_full_report(known, merged, now)

    def register(self, key: InstanceKey, **registered: object) -> None:
        self._known.put(with_fields(self._known.all[key], registered))

    def promoted(self, old: InstanceKey, new: InstanceKey, *, deposes: bool = True) -> None:
        deposed = (self._identity.deposed | ({old} if deposes else set())) - {new}
        self._identity = replace(self._identity, master_key=new, deposed=deposed)
        self._known.put(after_promotion(self._known.all[new], self._known.all[old]))

    def recover(self, key: InstanceKey, designated: InstanceKey, *, forced: bool) -> None:
        """Start a failover that an operator has requested."""
        policy = replace(promotion_policy(self._settings), designated=designated, forced=forced)

        async def requested() -> None:
            self._forced = designated if forced else None
            if self._unfinished:
                await self._complete(self._unfinished[0], self._states.enter(_CLUSTER, State.RESUMING))
            self._forced = None
            if self.is_free:
                hold = self._states.enter(_CLUSTER, State.CONFIRMING)
                await self._recover(self._fresh_view(key), key, policy, hold)

        self._start(requested())

    def _fresh_view(self, key: InstanceKey) -> ClusterView:
        self.poll()
        return next(view for view in self._views() if view.instance(key) is not None)

    def _views(self) -> list[ClusterView]:
        topology = derive(self._known.all.values(), [self._identity], _TREE, self._steps.now())
        findings = analyze(topology, self._analysis)
        return [
            ClusterView(
                cluster=cluster,
                instances=topology.instances_of(cluster),
                findings=tuple(
                    finding for finding in findings if finding.analyzed_instance_key in cluster.instance_keys
                ),
            )
            for cluster in topology.clusters
            if cluster.id
        ]

    def _consider(self, view: ClusterView) -> None:
        failing = set()
        for finding in view.findings:
            if finding.recovery is RecoveryKind.LIVING_MASTER:
                continue  # only reported, by default
            if finding.actionable:
                failing.add(finding.analyzed_instance_key)
                if replaces_master(view, finding):
                    self._consider_failover(view, finding)
                else:
                    self._consider_repair(view, finding)
            elif finding.analyzed_instance_key == self._identity.master_key and self.is_free:
                # That warning is about the next failover, and does not claim to restore writes.
                warning = advice_of(finding).get(AnalysisCode.ACKNOWLEDGER_STOPPED)
                reasons = (reason for reason in finding.reasons if reason != warning)
                named = next((reason for reason in reasons if "`orchestray" in reason), self.advice)
                if not ("force-master-failover" in named and "--accept-loss" in self.advice):
                    self.advice = named  # otherwise that command was just refused, and its reply counts
        self._preconditions.healthy({instance.key for instance in view.instances} - failing)

    def _consider_failover(self, view: ClusterView, finding: ReplicationAnalysis) -> None:
        key, cluster = finding.analyzed_instance_key, view.cluster.id
        self._preconditions.seen(key)
        is_free = self._states.may_enter(cluster, State.CONFIRMING)
        if self._locks.preemptible_lock(cluster) is None and not is_free:
            return
        why = self._preconditions.why_not(view, finding) or self._locks.preempt(cluster, key)
        if why is not None:
            self.advice = str(why) if "`orchestray" in str(why) else self.advice
            self._log(f"{finding.analysis} of {key} is not recovered: {why}")
            return
        self._log(f"{finding.analysis} of {key}: recovering")
        hold = self._states.enter(cluster, State.CONFIRMING)
        self._start(self._recover(view, key, promotion_policy(self._settings), hold))

    def _consider_repair(self, view: ClusterView, finding: ReplicationAnalysis) -> None:
        """Start a repair if one is due, as ``Repairs.start_if_allowed`` does."""
        if any(other.actionable and replaces_master(view, other) for other in view.findings):
            return
        why = self._preconditions.why_not_repair(view, finding)
        if why is not None or not self._locks.is_free(view.cluster.id, State.REPAIRING):
            return
        if plan_repair(finding, self._settings, self._identity.deposed, view).steps:
            self._start(self._repair(view, finding))

    async def _repair(self, view: ClusterView, finding: ReplicationAnalysis) -> None:
        key = finding.analyzed_instance_key
        if not self._locks.is_free(view.cluster.id, State.REPAIRING):
            return  # another repair began at the same moment
        self._log(f"{finding.analysis} of {key}: recovering")
        journal = Journal(key, self._log, lambda: self._unfinished.append(journal), is_repair=True)
        name = repair_backoff_key(view.cluster.id, key)

        def plan(now: ClusterView, before: EarlierRounds) -> Plan:
            return plan_repair(finding, self._settings, self._identity.deposed, now, before)

        async def view_again() -> ClusterView:
            return self._fresh_view(key)

        with self._locks.hold(view.cluster.id, f"the recovery of {key}") as lock:
            self._checker.begin_recovery(key, self._steps.now(), is_repair=True)
            try:
                result = await run_rounds(
                    self._environment(journal),
                    REPAIRS[finding.recovery],
                    plan,
                    view,
                    poll=view_again,
                    stop_reason=lock.stop_reason,
                )
                if journal in self._unfinished:
                    self._unfinished.remove(journal)
            finally:
                self._checker.end_recovery(key)
        self._log(
            f"  {', '.join(map(str, result.participants)) or 'none'} changed; {'; '.join(result.errors)}"
        )
        self._checker.repairs += result.has_successor
        if result.has_successor:
            self._preconditions.succeeded(name)
        else:
            self._preconditions.failed(name)

    def _start(self, work: Any) -> None:
        self._tasks.append(asyncio.ensure_future(work))

    async def _recover(
        self, view: ClusterView, key: InstanceKey, policy: PromotionPolicy, hold: Hold
    ) -> None:
        self._steps.reached.clear()
        self.advice = ""
        self._checker.begin_recovery(
            key, self._steps.now(), [replica.key for replica in view.replicas_of(key)]
        )
        hold.move_to(State.PREPARING)
        journal = Journal(key, self._log, lambda: self._begin_changes(hold, journal))
        failed, replicas = view.instance(key) or Instance(key=key), view.replicas_of(key)
        work = DeadMasterRecovery(
            self._environment(journal), view.cluster.id, key, forced=lambda: self._forced
        )
        try:
            result = await work.run(failed, replicas, policy, below=indirect_replicas(failed, view.instances))
            self.results.append(result)
            self.advice = "; ".join((*result.errors, result.warning))
            self._unfinished.remove(journal)
            if result.refusal is not None:
                self._checker.refusals += 1
                self._preconditions.refused(view)
            self._resolve(key, succeeded=result.has_successor)
        except ExecutionError as error:
            self._log(f"interrupted: {error}")
        finally:
            self._checker.end_recovery(key)
            hold.end()

    def _begin_changes(self, hold: Hold, journal: Journal) -> None:
        hold.move_to(State.CHANGING)
        self._unfinished.append(journal)

    def _resolve(self, failed: InstanceKey, *, succeeded: bool) -> None:
        if succeeded:
            self._checker.promotions += 1
            self._preconditions.succeeded(_CLUSTER)
        else:
            self._checker.check_rollback(failed)
            self._preconditions.failed(_CLUSTER)

    def _resume(self) -> None:
        """Resume a recovery that an earlier term or an interruption left unfinished."""
        journal = self._unfinished[0]
        if not self._states.may_enter(_CLUSTER, State.RESUMING) or self._preconditions.must_wait(_CLUSTER):
            return
        self._start(self._complete(journal, self._states.enter(_CLUSTER, State.RESUMING)))

    async def _complete(self, journal: Journal, hold: Hold) -> None:
        self._log(f"the recovery of {journal.failed} is resumed")
        self._checker.begin_recovery(journal.failed, self._steps.now(), is_resumed=True)
        self._checker.resumptions += 1
        env = self._environment(journal)
        work = DeadMasterRecovery(env, _CLUSTER, journal.failed, forced=lambda: self._forced)
        try:
            if journal.is_repair:
                await OperationRun(env).resume(journal.entries)
                self._unfinished.remove(journal)
                return
            result = await work.resume(list(journal.entries))
            self.results.append(result)
            self._unfinished.remove(journal)
            self._resolve(journal.failed, succeeded=result.has_successor)
        except ExecutionError as error:
            self._log(f"interrupted again: {error}")
            self.advice = str(error)
            self._preconditions.failed(_CLUSTER)
        finally:
            self._checker.end_recovery(journal.failed)
            hold.end()

    def _environment(self, journal: Journal) -> Environment:
        async def depose(failed: InstanceKey, promoted: InstanceKey) -> None:
            self.promoted(failed, promoted)

        async def depose_candidate(key: InstanceKey) -> None:
            self._identity = replace(self._identity, deposed=self._identity.deposed | {key})

        async def is_master(key: InstanceKey) -> bool:
            return self._identity.master_key == key

        return Environment(
            recovery_uid="simulated",
            lease=LeaderLease(),
            sessions=cast(Sessions, self._steps),
            login=Login("", ""),
            journal=journal,
            utc_now=lambda: _UTC,
            cluster=SimpleNamespace(
                depose=depose,
                hand_over=depose,
                depose_candidate=depose_candidate,
                is_master=is_master,
                record_write_state=MemoryCluster([]).record_write_state,
                why_not_reopen=MemoryCluster([]).why_not_reopen,
            ),
        )
