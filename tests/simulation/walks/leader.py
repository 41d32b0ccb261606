"""One term of the node in a simulated walk: failovers, repairs and the durability policy.

Every decision and the sequence of steps are the product's. `Leader` connects them as the Leader actor does.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast

from services.analysis import ReplicationAnalysis
from services.changes.cluster_view import ClusterView
from services.changes.environment import Environment
from services.changes.failover.dead_master import DeadMasterRecovery
from services.changes.operation_run import OperationRun
from services.changes.results import ChangeResult
from services.changes.sessions import Sessions
from services.changes.step_errors import ExecutionError
from services.config import Settings
from services.model.durability_policy import is_pending_writable
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.durability_record import DurabilityRecord
from services.model.records.recoveries import DeposedMaster
from services.model.records.registrations import Downtime
from services.model.topology.aliases import LOST_IN_RECOVERY
from services.monitoring.lost_server_downtimes import LOST_SECONDS
from services.mysql.connection import Login
from services.planning.failover.frozen_cluster import indirect_replicas
from services.planning.failover.orphans import EarlierRounds
from services.planning.plan import Plan
from services.planning.semi_sync.policy_changes import due_plans
from services.planning.write_gate import WriteReason, write_gate
from services.policies.analysis import durability_policy
from services.policies.recovery import promotion_policy
from services.recovery.preconditions import Preconditions, repair_backoff_key
from services.recovery.repairs.change import run_rounds
from services.recovery.repairs.kinds import REPAIRS, plan_repair, replaces_master
from tests.simulation.recoveries.node import Journal, Mandate
from tests.simulation.walks.monitor import Monitor, utc_at
from tests.simulation.walks.steps import WalkSteps
from tests.simulation.walks.store import Change, Store

__all__ = ["Leader"]

_PLANS_IN_A_ROW = 20
_POSTPONED_SECONDS = 2.0


class Leader:
    def __init__(
        self, monitor: Monitor, store: Store, steps: WalkSteps, settings: Settings, log: Callable[[str], None]
    ) -> None:
        self.monitor, self.store, self.settings, self.log, self.now = monitor, store, settings, log, steps.now
        self.reasons: dict[InstanceKey, str] = {}
        """For each server, why its finding is not acted on."""
        self.last_errors = ""
        self.forced: InstanceKey | None = None
        self.tasks: dict[object, asyncio.Task[Any]] = {}
        """The running tasks, keyed by the cluster or server that each one locks."""
        self._steps, self._preconditions = steps, Preconditions(lambda: settings)
        self._not_before: dict[object, float] = {}

    # Tasks

    def start(self, holds: object, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        assert self.is_free(holds)
        self.tasks[holds] = asyncio.ensure_future(work)
        return self.tasks[holds]

    def is_free(self, holds: object) -> bool:
        if holds in self.tasks and self.tasks[holds].done():
            self.tasks.pop(holds).result()  # a violation, or a bug
        return holds not in self.tasks

    @property
    def is_busy(self) -> bool:
        return not all([self.is_free(holds) for holds in list(self.tasks)])  # noqa: C419

    def may_change(self, cluster_id: str) -> bool:
        return self.is_free(cluster_id) and all(
            change.cluster_id != cluster_id for change in self.store.unfinished
        )

    def is_due(self, attempt: object) -> bool:
        return self.now() >= self._not_before.get(attempt, 0.0)

    def postpone(self, attempt: object) -> None:
        self._not_before[attempt] = self.now() + _POSTPONED_SECONDS

    def is_switched_off(self, cluster_id: str) -> bool:
        return any(switch.cluster_id in ("", cluster_id) for switch in self.store.switches)

    def begin_downtime(self, key: InstanceKey, reason: str) -> None:
        begins_at, ends_at = utc_at(self.now()), utc_at(self.now() + LOST_SECONDS)
        self.store.downtimes[key] = Downtime(
            key=key, owner="node", reason=reason, begins_at=begins_at, ends_at=ends_at
        )
        self.monitor.apply_registrations()

    # Deciding what to start

    def resume_unfinished(self) -> None:
        self._preconditions.take_over(tuple(self.store.switches))
        for change in self.store.unfinished:
            if self.is_free(change.cluster_id) and self.is_due(change):
                self.start(change.cluster_id, self.resume(change))

    def consider(self, view: ClusterView) -> None:
        failing = [finding for finding in view.findings if finding.actionable]
        for instance in view.instances:
            self.reasons.pop(instance.key, None)
        has_failed = any(replaces_master(view, finding) for finding in failing)
        for finding in failing if view.cluster.id else ():
            if replaces_master(view, finding):
                self._consider_failover(view, finding)
            elif finding.recovery in REPAIRS and not has_failed:
                self._consider_repair(view, finding)
        keys = {instance.key for instance in view.instances}
        self._preconditions.healthy(keys - {finding.analyzed_instance_key for finding in failing})
        if self.may_change(view.cluster.id) and self._next_plan(view) is not None:
            self.start(view.cluster.id, self.converge(view.cluster.master_key))
        master = view.instance(view.cluster.master_key)
        if master is not None and master.is_last_check_valid and is_pending_writable(master):
            self.reasons[master.key] = write_gate(
                WriteReason.RESTARTED, master, master, view.with_strays
            ).refusal

    def _consider_failover(self, view: ClusterView, finding: ReplicationAnalysis) -> None:
        key = finding.analyzed_instance_key
        self._preconditions.seen(key)
        if not self.may_change(view.cluster.id):
            return
        if (why := self._preconditions.why_not(view, finding)) is not None:
            self.reasons[key] = str(why)
            return
        self.log(f"{finding.analysis} of {key}: failing over")
        self.start(view.cluster.id, self.fail_over(view, key))

    def _consider_repair(self, view: ClusterView, finding: ReplicationAnalysis) -> None:
        if self._preconditions.why_not_repair(view, finding) or not self.may_change(view.cluster.id):
            return
        if plan_repair(finding, self.settings, self.monitor.identities.deposed_keys, view).steps:
            self.start(view.cluster.id, self._repair(view, finding))

    # Changes

    def register(self, cluster_id: str, subject: InstanceKey, *, is_failover: bool = False) -> Change:
        journal = Journal(subject, self.log, lambda: self.store.unfinished.append(change))
        uid = str(len(self.store.changes))
        change = Change(
            uid=uid, cluster_id=cluster_id, subject=subject, began=self.now(), journal=journal,
            is_failover=is_failover, had=self.monitor.instance(subject).executed,
        )  # fmt: skip
        self.store.changes.append(change)
        return change

    async def _run(self, change: Change, work: Awaitable[Any]) -> Any:
        """Run the change and return its result, or None if it was interrupted and remains unfinished."""
        try:
            result = await work
        except ExecutionError as error:
            self.log(f"interrupted: {error}")
            self.last_errors = str(error)
            self.postpone(change)
            return None
        if change in self.store.unfinished:
            self.store.unfinished.remove(change)
        return result

    async def fail_over(
        self, view: ClusterView, key: InstanceKey, designated: InstanceKey = NO_KEY, *, forced: bool = False
    ) -> bool:
        self._steps.reached.clear()
        change = self.register(view.cluster.id, key, is_failover=True)
        failed, env = view.instance(key), self.environment(change)
        policy = replace(promotion_policy(self.settings), designated=designated, forced=forced)
        below = indirect_replicas(failed, view.instances)
        work = DeadMasterRecovery(env, change.cluster_id, key, forced=lambda: self.forced)

        async def strays() -> tuple[Instance, ...]:
            return view.strays

        result = await self._run(
            change, work.run(failed, view.replicas_of(key), policy, below=below, read_strays=strays)
        )
        if result is not None:
            self._conclude(change, result)
            if result.refusal is not None:
                self._preconditions.refused(view)
        return result is not None and result.has_successor

    def _conclude(self, change: Change, result: ChangeResult) -> None:
        self.last_errors = "; ".join((*result.errors, result.warning))
        if not result.has_successor:
            self._preconditions.failed(change.cluster_id, self.last_errors)
            return
        self._preconditions.succeeded(change.cluster_id)
        change.lost, downtimes = tuple(result.failures), self.store.downtimes
        keeps_pauses = self.settings.RejoinPolicy != "none"
        lost = [key for key in result.failures if result.verified and not (keeps_pauses and key in downtimes)]
        downtimes.pop(result.successor, None)
        for key in (change.subject, *lost):
            self.begin_downtime(key, LOST_IN_RECOVERY)

    async def resume(self, change: Change) -> None:
        self.log(f"the change of {change.subject} is resumed")
        env, entries = self.environment(change), list(change.journal.entries)
        if not change.is_failover:
            await self._run(change, OperationRun(env).resume(entries))
            return
        work = DeadMasterRecovery(env, change.cluster_id, change.subject, forced=lambda: self.forced)
        if (result := await self._run(change, work.resume(entries))) is not None:
            self._conclude(change, result)

    async def _repair(self, view: ClusterView, finding: ReplicationAnalysis) -> None:
        key = finding.analyzed_instance_key
        self.log(f"{finding.analysis} of {key}: repairing")

        def plan(now: ClusterView, before: EarlierRounds) -> Plan:
            return plan_repair(finding, self.settings, self.monitor.identities.deposed_keys, now, before)

        async def poll() -> ClusterView:
            return self.monitor.fresh_view_of(key)

        change, repair = self.register(view.cluster.id, key), REPAIRS[finding.recovery]
        work = run_rounds(self.environment(change), repair, plan, view, poll=poll, stop_reason=lambda: "")
        result, name = await self._run(change, work), repair_backoff_key(view.cluster.id, key)
        if result is not None and result.has_successor:
            self._preconditions.succeeded(name)
        else:
            self._preconditions.failed(name)

    async def operate(self, view: ClusterView, plan: Plan) -> str:
        """Run a plan, and return its error."""
        self.log(f"{plan.name} of {', '.join(key.hostname for key in plan.servers)}")
        change = self.register(view.cluster.id, plan.subject)
        outcome = await self._run(change, OperationRun(self.environment(change)).run(plan, view.with_strays))
        if error := self.last_errors if outcome is None else outcome.error:
            self.log(f"  failed: {error}")
        return error

    def _next_plan(self, view: ClusterView, *, is_needed: bool = False) -> Plan | None:
        cluster, master = view.cluster, view.instance(view.cluster.master_key)
        if master is None or cluster.is_fragment or not cluster.id:
            return None
        policy = replace(durability_policy(self.settings), is_paused=self.is_switched_off(cluster.id))
        plans = due_plans(master, view.with_strays, policy, is_needed=is_needed)
        return next((plan for plan in plans if self.is_due(plan.id)), None)

    async def converge(self, master: InstanceKey, *, is_needed: bool = False) -> None:
        last = None
        for _ in range(_PLANS_IN_A_ROW):
            view = self.monitor.fresh_view_of(master) if last else self.monitor.view_of(master)
            plan = self._next_plan(view, is_needed=is_needed) if view.cluster.master_key == master else None
            if plan is None:
                return
            if (last is not None and plan.steps == last.steps) or await self.operate(view, plan):
                self.postpone(plan.id)
            last = plan

    def environment(self, change: Change) -> Environment:
        cluster_id, monitor, clusters = change.cluster_id, self.monitor, self.store.clusters

        async def depose(old: InstanceKey, new: InstanceKey) -> None:
            now, change.successor = utc_at(self.now()), new
            deposed = DeposedMaster(
                cluster_id=cluster_id, key=old, deposed_at=now, until=now, term=1, recovery_uid=change.uid,
                executed_gtid_set=change.had,
            )  # fmt: skip
            clusters.promote(cluster_id, new, now, deposed)
            monitor.identities.promoted(cluster_id, old, new)
            await monitor.synchronise()

        async def depose_candidate(key: InstanceKey) -> None:
            now, master = utc_at(self.now()), clusters.records[cluster_id].master_key
            deposed = DeposedMaster(
                cluster_id=cluster_id, key=key, deposed_at=now, until=now, term=1, recovery_uid=""
            )
            await clusters.follow_failover(deposed, master=master, expected=master)
            await monitor.synchronise()

        def record_write_state(key: InstanceKey, *, is_writable: bool) -> None:
            monitor.inventory.set_write_state(key, self.now(), is_writable=is_writable)

        async def is_master(key: InstanceKey) -> bool:
            return clusters.is_master(cluster_id, key)

        async def store_durability(master: InstanceKey, record: DurabilityRecord) -> None:
            self.store.put_durability(cluster_id, master, record)
            monitor.apply_registrations()

        async def why_not_reopen(key: InstanceKey) -> str:
            view = monitor.fresh_view_of(key)
            master = view.instance(key)
            if master is None or view.cluster.is_fragment or view.cluster.master_key != key:
                return f"{key} is not the master of its cluster"
            return write_gate(WriteReason.ROLLBACK, master, master, view.with_strays).refusal

        return Environment(
            recovery_uid=change.uid,
            mandate=Mandate(),
            sessions=cast(Sessions, self._steps),
            login=Login("", ""),
            journal=change.journal,
            utc_now=lambda: utc_at(self.now()),
            cluster=SimpleNamespace(
                depose=depose,
                hand_over=depose,
                depose_candidate=depose_candidate,
                is_master=is_master,
                record_write_state=record_write_state,
                why_not_reopen=why_not_reopen,
                store_durability=store_durability,
            ),
        )
