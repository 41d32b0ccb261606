"""Implements the failover of a master as a change that the change runner executes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.changes.change import ChangeRun, Conclusion, Registration
from services.changes.cluster_states import State
from services.changes.cluster_view import ClusterView, FreshViews
from services.changes.errors import ChangeRefusedError
from services.changes.failover.failover_run import DeadMasterRecovery
from services.changes.failover.returned_master import PollCluster
from services.changes.results import ChangeResult
from services.host.times import seconds_until, utc_now
from services.model.advice import Advice, joined, merged
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.notes import Note, NoteCode
from services.model.records.recoveries import MASTER_RECOVERY, JournalEntry
from services.model.request_errors import NodeError
from services.mysql.session import LeaderLease
from services.planning.failover.loss import known_exposure
from services.planning.frozen_cluster import indirect_replicas
from services.policies.recovery import promotion_policy
from services.recovery.failover.inherited_channels import with_inherited_channels
from services.recovery.failover.pre_failover import view_after_hooks
from services.recovery.failover.ready_sessions import PreparedSessions
from services.recovery.failure_detections import build_analysis_entry
from services.recovery.recovery_change import RecoveryChange, RecoveryContext, RecoveryRequest, build_outcome
from services.recovery.silent_master.member_views import FailureQuorum
from services.recovery.silent_master.silent_masters import SilentMasters
from services.recovery.start_queue import Urgency, failover_urgency
from services.registrations.own_downtimes import register_downtimes
from services.store.exposures import add_exposure


@dataclass(frozen=True, slots=True)
class FailoverContext:
    recovery: RecoveryContext
    member_views: FailureQuorum
    ready: PreparedSessions
    silent: SilentMasters
    forced: dict[str, InstanceKey] = field(default_factory=dict)
    """The designated candidate of each loss-accepting request that awaits a running failover, by cluster."""


class Failover(RecoveryChange):
    state = State.CONFIRMING

    def __init__(
        self,
        context: FailoverContext,
        view: ClusterView,
        finding: ReplicationAnalysis,
        request: RecoveryRequest,
        lease: LeaderLease,
    ) -> None:
        super().__init__(context.recovery, view, finding, request)
        self._shared, self._lease, self.backoff_name = context, lease, view.cluster.id
        self._is_alive = finding.recovery is RecoveryKind.LIVING_MASTER
        self._stray_poll: asyncio.Task[tuple[Instance, ...]] | None = None

    def urgency(self) -> Urgency:
        return failover_urgency(self.view, self.finding, self.context.runner.settings_of(self.view))

    @asynccontextmanager
    async def scope(self) -> AsyncIterator[None]:
        async with super().scope():
            # Opening sessions changes nothing, so it overlaps with the quorum check and the store access.
            replicas = self.view.replicas_of(self.subject)
            self.sessions, self._opening = self._shared.ready.take(self.view, replicas, self._lease)
            self.sessions.is_connect_unanswered = self._shared.silent.is_connect_unanswered
            try:
                yield
            finally:
                self._opening.cancel()
                if self._stray_poll is not None:
                    self._stray_poll.cancel()
                await self.sessions.close()

    async def confirm(self) -> Registration:
        members, began = self._shared.member_views, time.monotonic()
        if members.requires_quorum(self.finding):
            agreement = await members.agree(self.view, self.subject)
            if not agreement.is_dead:
                raise ChangeRefusedError(
                    f"no failure quorum for {self.subject}: {'; '.join(agreement.facts)}"
                )
            waited = f"confirmed by a majority of the raft members in {time.monotonic() - began:.3f} s"
            self.finding = replace(self.finding, reasons=(*self.finding.reasons, waited, *agreement.facts))
        if self.finding.recovery is RecoveryKind.LOST_DATA:
            await self._confirm_lost_data()
        # The failover may end the finding before that has lasted long enough to be registered.
        self.context.detections.report(self.view, self.finding, skip_hooks=self.skips_hooks)
        self._start_stray_poll()
        return Registration(
            build_analysis_entry(self.view, self.finding), MASTER_RECOVERY, "MasterRecoveryGTID"
        )

    async def _confirm_lost_data(self) -> None:
        self.view = await self.context.runner.observer.fresh_view_of(self.subject)
        if not any(finding.recovery is RecoveryKind.LOST_DATA for finding in self.view.findings):
            raise ChangeRefusedError(f"{self.subject} no longer needs to be replaced")

    def _start_stray_poll(self) -> None:
        """Poll the members outside the tree in the background. Only the choice of a successor needs them."""
        if self._stray_poll is not None:
            self._stray_poll.cancel()
        self._stray_poll = asyncio.create_task(_poll_strays(self.context.runner.observer, self.view.strays))

    async def _polled_strays(self) -> tuple[Instance, ...]:
        assert self._stray_poll is not None, "a failover is confirmed before it is executed"
        self.view = replace(self.view, strays=await self._stray_poll)
        return self.view.strays

    async def begin(self, run: ChangeRun) -> None:
        await super().begin(run)
        if (failed := self.view.instance(self.subject)) is not None:
            seconds = round(_out_of_service_seconds(failed), 3)
            text = f"last successful contact with {self.subject}: {seconds:.3f} s ago"
            await run.journal.note(Note.of(NoteCode.LAST_CONTACT, text, seconds=seconds))
        with run.env.waits.waiting_for(
            "sessions on the replicas (a previous leader may still hold locks on them)"
        ):
            await self._opening

    async def refresh(self, run: ChangeRun, hook_seconds: float) -> None:
        if not self._is_alive:
            await self.abort_if_reachable(run, hook_seconds)
        self.view = await view_after_hooks(self.context, self.view, self.finding, automatic=self.is_automatic)
        self._start_stray_poll()

    async def execute(self, run: ChangeRun) -> Conclusion:
        view, key, runner = self.view, self.subject, self.context.runner
        if run.settings.DurabilityPolicy != "unmanaged":
            view = view.with_durability(await runner.store.durability.of_cluster(view.cluster.id))
        failed = view.instance(key) or Instance(key=key)
        if run.settings.ExternalSourceFilters:
            failed = await with_inherited_channels(runner.store, view.cluster.id, failed)
        policy = replace(
            promotion_policy(run.settings),
            designated=self.request.designated,
            fences=run.hooks is not None and run.hooks.fences,
            forced=self.request.accept_loss,
            reopens=self.request.is_forced,
        )
        replicas = self._shared.silent.without_witness_restarts(view.replicas_of(key))
        descendants = (*indirect_replicas(failed, view.instances), *view.side_replicas)
        is_dead = self.finding.recovery is RecoveryKind.DEAD_MASTER
        poll = self._poll_cluster if is_dead and self.is_automatic and policy.durability.is_managed else None
        with runner.clients.kept_from_failed(view.cluster.id):
            result = await _dead_master_recovery(self._shared, run, poll).run(
                failed,
                replicas,
                policy,
                is_alive=self._is_alive,
                below=descendants,
                read_strays=self._polled_strays,
            )
        view = replace(view, strays=self.view.strays)
        return self.without_repeated_hooks(_build_conclusion(self._shared, run, result, view))

    async def _poll_cluster(self) -> tuple[Instance, ...]:
        """Poll the cluster and its strays. Return no servers if the policy could not reopen the master."""
        strays = tuple(stray.key for stray in self.view.strays)
        with suppress(NodeError):
            view = await self.context.runner.observer.fresh_view_of(self.subject, strays)
            is_master = view.cluster.master_key == self.subject and not view.cluster.is_fragment
            if is_master and not view.unread and self.context.preconditions.is_switched_on(view.cluster.id):
                return view.with_strays
        return ()

    def vetoed(self, run: ChangeRun, why: str) -> Conclusion:
        return replace(_build_conclusion(self._shared, run, ChangeResult(errors=(why,))), for_hooks=None)


async def _poll_strays(views: FreshViews, strays: tuple[Instance, ...]) -> tuple[Instance, ...]:
    if keys := tuple(stray.key for stray in strays if stray.is_last_check_valid):
        with suppress(NodeError):  # fall back on the previous polls
            polled = await views.fresh_view_of(keys[0], keys[1:])
            return tuple(polled.instance(stray.key) or stray for stray in strays)
    return strays


def _out_of_service_seconds(master: Instance) -> float:
    if master.commit_wait is not None:
        return float(master.commit_wait.seconds)
    if master.is_last_check_valid:
        return 0.0
    if contact := max(master.contact_at, master.seen_at):
        return time.monotonic() - contact
    seen = master.last_seen_timestamp  # before this node started
    return max(0.0, -seconds_until(seen)) if seen else 0.0


async def resume_failover(
    context: FailoverContext, run: ChangeRun, entries: Sequence[JournalEntry]
) -> Conclusion:
    return _build_conclusion(context, run, await _dead_master_recovery(context, run).resume(entries))


def _dead_master_recovery(
    context: FailoverContext, run: ChangeRun, poll: PollCluster | None = None
) -> DeadMasterRecovery:
    cluster_id = run.recovery.analysis_entry.cluster_id
    announce, forced = partial(context.recovery.runner.announce, run), partial(context.forced.get, cluster_id)
    return DeadMasterRecovery(run.env, cluster_id, run.subject, announce, forced, poll=poll)


def _build_conclusion(
    context: FailoverContext, run: ChangeRun, result: ChangeResult, view: ClusterView | None = None
) -> Conclusion:
    cluster_id = run.recovery.analysis_entry.cluster_id
    preconditions, runner = context.recovery.preconditions, context.recovery.runner

    async def afterwards() -> None:
        if result.is_master_back:  # its next failure is a new one, and must not wait
            preconditions.succeeded(cluster_id)
            return
        if not result.has_successor:
            preconditions.failed(cluster_id, _why_failed(result))
            if result.refusal is not None and view is not None and not _missed_a_replica(run, view):
                preconditions.refused(view)
            return
        preconditions.succeeded(cluster_id)
        context.silent.replaced(cluster_id)
        # If the successor died too, downtimes on its replicas would block the next failover.
        lost = [key for key in result.failures if result.verified and (view is None or view.instance(key))]
        if run.settings.RejoinPolicy in ("auto", "rebuild"):  # keep operator downtimes: they pause rejoins
            downtimes = await runner.store.registrations.downtimes(utc_now())
            kept = {downtime.key for downtime in downtimes if not downtime.is_for_lost_server}
            lost = [key for key in lost if key not in kept]
        await register_downtimes(
            runner.store.registrations,
            [run.subject, *lost],
            result.successor,
            owner=runner.hostname,
            minutes=run.settings.MasterFailoverLostInstancesDowntimeMinutes,
        )
        for decision in run.env.record.decisions[-1:]:  # the old master may never return to be compared
            if exposure := known_exposure(decision.frozen, result.abandoned):
                await add_exposure(runner.store, exposure, utc_now())

    return Conclusion(
        outcome=build_outcome(
            result, is_successful=result.has_successor and result.verified and not result.warning
        ),
        summary=_summarize(result, run.subject, run.seconds),
        refusal="" if result.has_successor else result.error or "no replica was promoted",
        for_hooks=result,
        warning=_warning_of(result) if result.has_successor else "",
        afterwards=afterwards,
        blocks=result.verified,  # a successor that was not verified as writable may be dead too
    )


def _why_failed(result: ChangeResult) -> Advice:
    if (refusal := result.refusal) is None:
        return merged(error if isinstance(error, Advice) else Advice(error) for error in result.errors)
    others = (error for error in result.errors if error != str(refusal))
    return Advice(joined((str(replace(refusal, way="")), *others)), refusal.way)


def _missed_a_replica(run: ChangeRun, view: ClusterView) -> bool:
    """Return whether the failover could not use a replica that polls reach. A retry may then succeed."""
    excluded = (replica.key for last in run.env.record.decisions[-1:] for replica in last.frozen.unreachable)
    polled = map(view.instance, excluded)
    return any(replica is not None and replica.is_last_check_valid for replica in polled)


def _summarize(result: ChangeResult, key: InstanceKey, took: float) -> str:
    """Summarize the failover in one line for the audit log and the event log."""
    if not result.has_successor:
        return f"nobody was promoted in place of {key}: {result.error}"
    message = f"promoted {result.successor} in place of {key} in {took:.3f} s"
    message += "" if result.opened else ", and left it read-only"
    return "; ".join(filter(None, (message, _warning_of(result))))


def _warning_of(result: ChangeResult) -> str:
    """Describe every way in which a promotion falls short of a complete, usable cluster."""
    lost = ", ".join(f"{lost} ({why})" for lost, why in sorted(result.failures.items()))
    parts = (
        "" if result.verified else f"it could not be verified: {result.error}",
        result.warning,
        result.abandoned and f"transactions lost: {result.abandoned}",
        lost and f"lost: {lost}",
        *result.consequences,
    )
    return "; ".join(filter(None, parts))
