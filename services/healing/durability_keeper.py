"""Enforces ``DurabilityPolicy`` with the plans from `services.planning.semi_sync.policy_changes`."""

from __future__ import annotations

from dataclasses import replace

from services.analysis.no_recovery_reasons import observe_only_reason
from services.changes.cluster_states import State
from services.changes.cluster_view import ClusterView
from services.changes.errors import ChangeRefusedError
from services.changes.failed_reconnects import with_failed_reconnects
from services.cluster_record.write_gate import WriteReason, write_gate
from services.healing.attempts import Attempts
from services.model.advice import Advice, Command
from services.model.durability_policy import is_excluded_from_automation, is_pending_writable, is_unprotected
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.clients.active_clients import has_waiting_client
from services.mysql.errors import MySQLError
from services.mysql.session import LeaderLease
from services.operations.service import OperationService
from services.planning.operations.request import OperationRequest
from services.planning.plan import Plan
from services.planning.semi_sync.policy_changes import due_plans
from services.planning.semi_sync.transitions import Transition
from services.policies.analysis import durability_policy
from services.policies.polling import login
from services.recovery.coordinator import Coordinator
from services.recovery.reason_events import NotRecovered

_MAX_CONSECUTIVE_PLANS = 50
_MAX_BACKOFF_SECONDS = 10.0


class DurabilityKeeper:
    """Runs due plans as operations, one at a time, until none is left. Use it on the leader's event loop."""

    def __init__(self, coordinator: Coordinator, operations: OperationService, attempts: Attempts) -> None:
        self._coordinator, self._runner = coordinator, coordinator.runner
        self._operations, self._attempts = operations, attempts
        self._observed: dict[str, str] = {}

    def start_due_plans(self, view: ClusterView, lease: LeaderLease) -> NotRecovered:
        """Start any due plans in the background, and return why a restarted master stays read-only."""
        plan = self._next_plan(view)
        if self._runner.observes_only:
            self._report_skipped_plan(view, plan)
        elif plan is not None:
            self._attempts.start(view.cluster.id, lambda: self._converge(view, lease))
        master = view.instance(view.cluster.master_key)
        if master is None or not master.is_last_check_valid or not is_pending_writable(master):
            return ()
        gate = write_gate(WriteReason.RESTARTED, master, master, view.with_strays)
        return tuple(
            (master.key, Advice(f"it stays read-only: {why.cause}", why.fix)) for why in gate.objections[:1]
        )

    def _report_skipped_plan(self, view: ClusterView, plan: Plan | None) -> None:
        before = self._observed.pop(view.cluster.id, "")
        if plan is not None:
            self._observed[view.cluster.id] = plan.id
            if plan.id != before:
                message = f"{self._requester(view, plan)}: {observe_only_reason(plan.summary)}"
                self._runner.observer.event("observe", message, plan.subject, view.cluster.name)

    def _requester(self, view: ClusterView, plan: Plan) -> str:
        """Return the configuration key that asks for the plan."""
        is_managed = durability_policy(self._runner.settings_of(view)).is_managed
        is_for_repair = plan.name == Transition.RECONNECT and not is_managed
        return "RecoverNonWriteableMaster" if is_for_repair else "DurabilityPolicy"

    async def make_available(self, master: InstanceKey, lease: LeaderLease) -> None:
        """Unblock a master before a server copies or reads it, as its commits may wait for that server."""
        view = await self._runner.observer.fresh_view_of(master)
        if view.cluster.master_key == master:
            await self._converge(view, lease, is_needed=True)

    def describe_pause(self, master: Instance, view: ClusterView) -> str:
        """Return what has paused the cluster's policy, and how to end that, or "" if nothing has."""
        if not durability_policy(self._runner.settings_of(view)).is_managed:
            return ""
        if not self._coordinator.may_heal(view.cluster.id):
            return (
                f"recoveries are disabled: run {Command('enable-recoveries', master.key)} or, if they "
                f"are disabled globally, {Command('enable-global-recoveries')}"
            )
        if master.maintenance:
            return f"it is in maintenance: run {Command('end-maintenance', master.key)}"
        if is_excluded_from_automation(master):
            return f"it is downtimed: run {Command('end-downtime', master.key)}"
        return ""

    def _next_plan(self, view: ClusterView, *, is_needed: bool = False) -> Plan | None:
        cluster, master = view.cluster, view.instance(view.cluster.master_key)
        if (
            master is None
            or cluster.is_fragment
            or view.unread
            or not self._coordinator.has_recovery_switches(cluster.id)
        ):
            return None
        if not self._runner.locks.is_free(cluster.id, State.OPERATING):
            return None
        has_lapsed = master.durability.is_protected and is_unprotected(master)
        if has_lapsed and self._runner.is_outdated(view, master.key):
            return None  # the poll may be from before semi-sync was enabled
        settings = self._runner.settings_of(view)
        policy = replace(durability_policy(settings), is_paused=not self._coordinator.may_heal(cluster.id))
        repairs = settings.RecoverNonWriteableMaster
        plans = due_plans(master, view.with_strays, policy, is_needed=is_needed, repairs_read_only=repairs)
        return next((plan for plan in plans if self._attempts.is_due(plan.id)), None)

    async def _would_confirm_client_commit(self, view: ClusterView, plan: Plan) -> bool:
        """Return whether a paused replica's repair must wait, because an operator may be writing there."""
        replica = view.instance(plan.steps[0].instance) if plan.name == Transition.UNBLOCK_APPLIER else None
        if replica is None or replica.key == plan.subject:
            return False
        is_paused = not self._coordinator.may_heal(view.cluster.id) or any(
            is_excluded_from_automation(server)
            for server in view.instances
            if server.key in (replica.key, plan.subject)
        )
        try:
            return is_paused and await has_waiting_client(replica.key, login(self._runner.settings_of(view)))
        except MySQLError:
            return True

    async def _converge(self, view: ClusterView, lease: LeaderLease, *, is_needed: bool = False) -> None:
        cluster, store = view.cluster, self._runner.store

        async def view_of(others: tuple[InstanceKey, ...]) -> ClusterView:
            nonlocal view
            records = await store.durability.of_cluster(cluster.id)
            # Poll the recorded replicas too: one that has left the cluster may have been promoted manually.
            recorded = records[cluster.master_key].replicas if cluster.master_key in records else ()
            polled = await self._runner.observer.fresh_view_of(cluster.master_key, (*others, *recorded))
            view = await with_failed_reconnects(store, polled.with_durability(records))
            if polled.cluster.master_key != cluster.master_key or polled.cluster.is_fragment:
                view = replace(view, instances=(), strays=())  # nothing can be planned for a former master
            return view

        view = view.with_durability(await store.durability.of_cluster(cluster.id))
        for _ in range(_MAX_CONSECUTIVE_PLANS):
            plan = self._next_plan(view, is_needed=is_needed)
            if plan is None:
                return
            if await self._would_confirm_client_commit(view, plan):
                self._attempts.postpone(plan.id, _MAX_BACKOFF_SECONDS)
                continue
            request = OperationRequest(
                name=plan.name,
                key=plan.subject,
                argument=plan.id,
                by=self._requester(view, plan),
                is_paused=not self._coordinator.may_heal(cluster.id),
            )
            try:
                await self._operations.run_planned(request, plan, view, view_of, lease)
            except ChangeRefusedError:  # the runner has already reported the error
                self._attempts.postpone(plan.id, _MAX_BACKOFF_SECONDS)
            else:
                next_plan = self._next_plan(view, is_needed=is_needed)
                if next_plan is not None and next_plan.steps == plan.steps:  # the plan has had no effect yet
                    self._attempts.postpone(plan.id, _MAX_BACKOFF_SECONDS)
