"""Plans a rewind, and checks its conditions on the server and in the record of its failover."""

from __future__ import annotations

from dataclasses import replace

from services.changes.errors import ChangeRefusedError
from services.changes.step_errors import StepFailedError
from services.changes.steps.rewinding import prepare_undo
from services.healing.deletions import Deletions, Evidence, loss_refusal
from services.healing.failover_history import read_failover
from services.healing.leftover_sessions import why_sessions_remain
from services.healing.rebuild_planner import RebuildPlanner
from services.model.coordinates import NO_COORDINATES
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.plurals import pluralize
from services.model.rejoin_state import rebuild_advice
from services.mysql.errors import MySQLError
from services.planning.plan import Plan, Refusal
from services.planning.rejoin.delete_evidence import has_restarted_since
from services.planning.rejoin.delete_gate import Condition, DeleteDecision
from services.planning.rejoin.rewind import REWIND, plan_rewind, why_crash_unsafe
from services.planning.step_kinds import StepKind
from services.policies.operations import operation_policy
from services.policies.polling import login

_ALWAYS_NEEDED = (Condition.SAVED, Condition.RECORDED_SERVER)
"""The conditions of the delete gate that a requested rewind needs too."""


class NotRewindableError(ChangeRefusedError):
    """Raised when a condition of the rewind fails, so that the server needs a copy."""


class SessionsRemainError(ChangeRefusedError):
    """Raised while killed sessions are still exiting, for example by rolling back a large transaction."""


class RewindPlanner(RebuildPlanner):
    undone = ""
    """The transactions, tables and rows that the rewind undoes, once `examine` has read them."""
    why_unsaved = ""
    """Why the transactions have no file, if the request has accepted that."""
    has_restarted = True
    _start = NO_COORDINATES

    async def _plan_with_donor(self, donor: InstanceKey) -> Plan:
        await self.poll()
        policy = operation_policy(self._runner.settings_of(self.view), REWIND)
        servers = policy.servers(self.view.with_strays)
        plan = plan_rewind(self.target, self.view.cluster.master_key, servers, policy.rejoin, self._start)
        if isinstance(plan, Refusal):
            master = self.view.instance(self.view.cluster.master_key)
            if master is not None and not master.is_last_check_valid:  # a copy needs the master too
                raise ChangeRefusedError(f"{self.target} cannot be rewound yet: {plan.reason}")
            raise self._refusal(plan.reason)
        return plan

    async def examine(self, deletions: Deletions, *, dry_run: bool) -> Evidence:
        """Save the extra transactions, and check them. Call `make_plan` first. Raises ChangeRefusedError."""
        target, failover = self._target, await read_failover(self._runner.store, self.deletion.loss)
        is_master = failover is not None and failover.decision.frozen.failed.key == self.target
        if why := why_crash_unsafe(
            failover.decision.frozen.failed if failover and is_master else None, target
        ):
            raise self._refusal(why)
        assert failover is not None
        self.has_restarted = has_restarted_since(failover.decision.frozen.failed, target)
        if not self.has_restarted:
            await self._await_killed_sessions()
        evidence = await deletions.examine(self.deletion, self.view, NO_KEY, self.account, dry_run=dry_run)
        self.why_unsaved = ""
        if (error := evidence.facts.save_error) and not dry_run and not self.deletion.is_automatic:
            # The undo needs them only from the binary logs, which may be readable although the file failed.
            self.why_unsaved = f"its extra transactions are not saved ({error})"
            evidence = await deletions.examine(self.deletion, self.view, NO_KEY, self.account, dry_run=True)
        if evidence.facts.save_error or evidence.facts.reused:
            why = evidence.facts.save_error or "the master may have reused their GTIDs"
            raise self._refusal(f"its extra transactions cannot be saved ({why})")
        if evidence.start == NO_COORDINATES:
            raise self._refusal("its extra transactions are not all in its own binary logs")
        self._start = evidence.start
        await self.make_plan()
        step = next(step for step in self.plan.steps if step.kind is StepKind.UNDO_TRANSACTIONS)
        try:
            credentials = login(self._runner.settings_of(self.view))
            undo = await prepare_undo(step, credentials, mariadb=target.is_mariadb)
        except StepFailedError as error:
            raise self._refusal(error.reason) from None
        except MySQLError as error:
            raise self._refusal(str(error)) from None
        gtids = evidence.facts.extra.single_line()
        self.undone = f"{pluralize(undo.count, 'transaction')} ({gtids}): {undo.tables}"
        self.plan = replace(self.plan, notes=(f"it undoes {self.undone}", *self.plan.notes))
        return evidence

    async def _await_killed_sessions(self) -> None:
        try:
            why = await why_sessions_remain(self.target, login(self._runner.settings_of(self.view)))
        except MySQLError as error:
            why = str(error)
        if why:
            raise SessionsRemainError(f"{self.target} cannot be rewound yet: {why}")
        await self.make_plan()

    async def decide(self, deletions: Deletions, evidence: Evidence) -> DeleteDecision:
        """Run the delete gate on the latest polls. Raises ChangeRefusedError."""
        # No flag can override the conditions below, so the gate must not advise one.
        evidence = replace(evidence, facts=replace(evidence.facts, accepts_loss=True))
        decision = await deletions.decide(self.deletion, self.view, evidence)
        if why := decision.stated.get(Condition.NO_REPLICAS):  # a copy would do the same harm
            raise ChangeRefusedError(f"{self.target} cannot be rewound: {why}")
        if failed := [
            decision.stated[condition] for condition in _ALWAYS_NEEDED if condition in decision.stated
        ]:
            raise self._refusal("; ".join(failed))
        if not self.why_unsaved:
            return decision
        if not self.deletion.accepts_loss:
            raise loss_refusal(self.deletion, self.why_unsaved)
        return replace(decision, stated={Condition.SAVED: self.why_unsaved, **decision.stated})

    @property
    def _target(self) -> Instance:
        return self.view.instance(self.target) or Instance(key=self.target)

    def _refusal(self, why: str) -> NotRewindableError:
        is_advised = self.deletion.is_automatic or "`orchestray " in why
        advice = "" if is_advised else f"; instead, {rebuild_advice(self._target)}"
        return NotRewindableError(f"{self.target} cannot be rewound: {why}{advice}")
