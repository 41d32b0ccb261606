"""Runs one recovery from its registration in the store to its result there, or resumes an interrupted one.

``Coordinator`` decides when to start it and ``DeadMasterRecovery`` changes the servers; this module adds the
store, the hooks, the audit and the events.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import Protocol

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.config import Settings, settings_for
from services.execution.clients import Clients
from services.execution.dead_master import DeadMasterRecovery, RecoveryResult
from services.execution.environment import Environment, Sessions
from services.execution.errors import ExecutionError
from services.execution.journalled_plan import hook_facts, last_seen
from services.execution.store_journal import StoreJournal
from services.execution.wait_reports import Waits
from services.lifecycle.cluster_states import Hold, State
from services.lifecycle.cluster_view import ClusterView
from services.lifecycle.explanation import RECORD_KIND, record_to_json
from services.lifecycle.hooks import HooksOfRecovery, RecoveryHooks, facts_of
from services.lifecycle.reasons import WhyNot, blocked_by
from services.mysql.session import Mandate, MandateOverError
from services.planning.candidates import PromotionPolicy
from services.planning.co_master import for_co_master
from services.planning.frozen import indirect_replicas
from services.policies.polling import login
from services.policies.recovery import promotion_policy, timing
from services.recovery.detections import entry_of
from services.recovery.downtimes import register_downtimes
from services.recovery.pre_failover import PreFailover, VetoedError
from services.recovery.preconditions import Preconditions
from services.store.errors import (
    ClusterBlockedError,
    ClusterBusyError,
    MasterChangedError,
    StoreError,
    StoreTimeoutError,
)
from services.store.journal import OpenRecovery
from services.store.recoveries import RecoveryOutcome
from services.store.store import Store
from services.store.times import seconds_until, shifted, utc_now
from services.topology.instance import Instance
from services.topology.keys import NO_KEY, InstanceKey
from services.topology.records import (
    MASTER_RECOVERY,
    DeposedMaster,
    JournalEntry,
    JournalPhase,
    Recovery,
)

__all__ = ["Attempt", "RecoveryObserver", "RecoveryRefusedError", "RecoveryRequest", "RecoveryRunner"]

_SETTLE_SECONDS = 1.2
"""A new term waits so long before it acts, if any server neither answers nor refuses: a session of an
earlier, paused Leader there ends after 1 s (``wait_timeout``)."""


class RecoveryRefusedError(Exception):
    """The recovery was not attempted or did not promote a server; the text says why. ``why`` is set if the
    reason is to be shown with the finding."""

    def __init__(self, text: str, why: WhyNot | None = None) -> None:
        super().__init__(text)
        self.why = why


class RecoveryObserver(Protocol):
    """Receives what happens in a recovery."""

    def event(self, kind: str, message: str, instance: InstanceKey, cluster: str) -> None: ...

    def promoted(self, cluster_id: str, failed: InstanceKey, successor: InstanceKey) -> None:
        """The cluster has another master: its identity goes with it, from now on."""
        ...

    def changed(self, keys: tuple[InstanceKey, ...]) -> None:
        """These servers were changed: poll them again."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryRequest:
    """Parameters of a recovery."""

    automatic: bool = False
    designated: InstanceKey = NO_KEY
    skip_hooks: bool = False
    accept_loss: bool = False
    """Promote a replica although a rule refuses it for transactions that may be lost."""


@dataclass(frozen=True, slots=True)
class Attempt:
    """A recovery that is to be made: of which failure, with which right to act."""

    view: ClusterView
    finding: ReplicationAnalysis
    request: RecoveryRequest
    mandate: Mandate
    hold: Hold

    @property
    def key(self) -> InstanceKey:
        """The failed master."""
        return self.finding.analyzed_instance_key


class RecoveryRunner:
    """Belongs to the leader's event loop. ``node`` is host and token of this one."""

    def __init__(
        self,
        store: Store,
        settings: Callable[[], Settings],
        observer: RecoveryObserver,
        node: tuple[str, str],
        *,
        preconditions: Preconditions,
        hooks: RecoveryHooks,
        before: PreFailover,
        clients: Clients,
    ) -> None:
        self._store = store
        self._settings = settings
        self._observer = observer
        self._hostname, self._token = node
        self._preconditions = preconditions
        self._hooks = hooks
        self._before = before
        self._clients = clients
        self._forced: dict[str, InstanceKey] = {}
        self._settled_at = time.monotonic() + _SETTLE_SECONDS

    def elected(self, earlier_for: float) -> None:
        """A new term. ``earlier_for``: as ``Coordinator.elected`` has it."""
        self._settled_at = time.monotonic() + max(_SETTLE_SECONDS, earlier_for)

    @contextlib.contextmanager
    def forcing(self, cluster_id: str, request: RecoveryRequest) -> Iterator[None]:
        """While a request that accepts a loss waits for a running recovery, that one accepts it too."""
        if request.accept_loss:
            self._forced[cluster_id] = request.designated
        try:
            yield
        finally:
            if request.accept_loss:
                self._forced.pop(cluster_id, None)

    async def register(self, attempt: Attempt) -> Recovery:
        """Record in the store that the cluster is being recovered. Raises RecoveryRefusedError."""
        recovery = Recovery(
            uid=f"{time.time_ns()}:{secrets.token_hex(32)}",
            analysis_entry=entry_of(attempt.view, attempt.finding),
            recovery_start_timestamp=utc_now(),
            term=attempt.mandate.term,
            processing_node_hostname=self._hostname,
            processing_node_token=self._token,
            type=MASTER_RECOVERY,
            recovery_type="MasterRecoveryGTID",
        )
        registered = await self._registered(recovery, attempt.view, automatic=attempt.request.automatic)
        attempt.hold.move_to(State.PREPARING)
        return registered

    async def _registered(self, recovery: Recovery, view: ClusterView, *, automatic: bool) -> Recovery:
        try:
            return await self._store.recoveries.begin(recovery, automatic=automatic)
        except ClusterBlockedError as error:
            left, why = seconds_until(error.blocking.blocked_until), blocked_by(error.blocking, view.cluster)
            self._preconditions.failed(view.cluster.id, why, within=left)
            raise RecoveryRefusedError(str(why), why) from None
        except ClusterBusyError as error:
            why = WhyNot("busy", str(error))
            self._preconditions.failed(view.cluster.id, why)
            raise RecoveryRefusedError(str(error), why) from None
        except StoreTimeoutError as error:
            text = f"the store did not answer, so the recovery may have been started: {error}"
            raise RecoveryRefusedError(text, WhyNot("store", text)) from None
        except StoreError as error:
            text = f"the recovery was not started: {error}"
            raise RecoveryRefusedError(text, WhyNot("store", text)) from None

    async def run(
        self,
        recovery: Recovery,
        attempt: Attempt,
        sessions: Sessions,
        opening: asyncio.Future[None],
        *,
        as_they_were: Callable[[Iterable[Instance]], tuple[Instance, ...]],
        seen_by: Iterable[str],
    ) -> InstanceKey:
        """Returns the promoted server. Raises RecoveryRefusedError if there is none; after any other error it
        has to be resumed.

        ``as_they_were`` undoes in replicas what a witness changed.
        """
        view, finding, request = attempt.view, attempt.finding, attempt.request
        key, mandate, hold = attempt.key, attempt.mandate, attempt.hold
        is_alive = finding.recovery is RecoveryKind.LIVING_MASTER
        failed = view.instance(key) or Instance(key=key)
        journal = StoreJournal(self._store, recovery.uid, partial(hold.move_to, State.CHANGING))
        self._observer.event("recovery", f"{finding.analysis} of {key}: recovering", key, view.cluster.name)
        env = self.environment(recovery, mandate, journal, failed, sessions)
        facts = facts_of(view, finding, uid=recovery.uid, hostname=self._hostname)
        hooks = self._hooks.of(facts, env, skipped=request.skip_hooks)
        env = replace(env, fence=hooks.fence, hook_facts=hooks.facts_text)
        for reason in (*finding.reasons, *seen_by):
            await journal.note(f"{finding.analysis}: {reason}")
        began = time.monotonic()
        try:
            with env.waits.for_(
                "sessions on the replicas (a previous leader may still hold its locks there)"
            ):
                await opening
            await self.settle(view)
            try:
                view = await self._before.run(
                    recovery, view, finding, hooks, env, automatic=request.automatic
                )
            except VetoedError as veto:
                hooks.veto()
                result = RecoveryResult(errors=(str(veto),))
            else:
                failed = view.instance(key) or failed
                again = self.environment(recovery, mandate, journal, failed, sessions)
                env = replace(again, fence=hooks.fence, hook_facts=hooks.facts_text)
                replicas = as_they_were(view.replicas_of(key))
                policy = self._policy(recovery, attempt, failed, replicas, hooks)
                announce = partial(self._announce, recovery, hooks, mandate, journal)
                work = DeadMasterRecovery(env, view.cluster.id, key, announce)
                below = indirect_replicas(failed, view.instances)
                with self._clients.kept_from_failed(view.cluster.id):
                    result = await work.run(failed, replicas, policy, is_alive=is_alive, below=below)
            await self.keep_record(env)
            await self._resolve(recovery, result, mandate, journal, began=began, hooks=hooks)
            if result.refusal is not None:
                self._preconditions.refused(view)
        except (ExecutionError, MandateOverError, StoreError) as error:
            if hold.state is State.CHANGING:
                raise
            raise RecoveryRefusedError(f"the recovery stopped before it changed a server: {error}") from None
        finally:
            hooks.ended.set()
            await env.sessions.close()
            await journal.close()
        if not result.succeeded:
            raise RecoveryRefusedError("; ".join(result.errors) or "nobody was promoted")
        return result.successor

    async def _announce(
        self,
        recovery: Recovery,
        hooks: HooksOfRecovery,
        mandate: Mandate,
        journal: StoreJournal,
        result: RecoveryResult,
    ) -> None:
        """Clients must find the new master while replicas are still being re-pointed."""
        entry = recovery.analysis_entry
        self._observer.changed((entry.analyzed_instance_key, *entry.replicas))
        facts = await hooks.facts_after(result)
        if facts is not None:
            await self._hooks.intend(recovery, facts, mandate.term)
            self._hooks.start(recovery, facts, mandate.term, journal.note, ended=hooks.ended)

    def _policy(
        self,
        recovery: Recovery,
        attempt: Attempt,
        failed: Instance,
        replicas: tuple[Instance, ...],
        hooks: HooksOfRecovery,
    ) -> PromotionPolicy:
        settings, request = self._settings_for(recovery), attempt.request
        policy = replace(
            promotion_policy(settings),
            designated=request.designated,
            fences=hooks.fences,
            forced=request.accept_loss,
        )
        if attempt.finding.recovery is not RecoveryKind.DEAD_CO_MASTER:
            return policy
        must = settings.CoMasterRecoveryMustPromoteOtherCoMaster and not request.accept_loss
        return for_co_master(failed, replicas, policy, must=must)

    async def keep_record(self, env: Environment) -> None:
        """What explains the recovery afterwards. It must not fail for that."""
        if not env.record.steps and not env.record.decisions:
            return
        entry = JournalEntry(
            recovery_uid=env.recovery_uid,
            term=env.mandate.term,
            step_no=0,
            kind=RECORD_KIND,
            phase=JournalPhase.DONE,
            detail=record_to_json(env.record),
            at=env.utc_now(),
        )
        with contextlib.suppress(StoreError):
            await self._store.journal.write(entry)

    def _settings_for(self, recovery: Recovery) -> Settings:
        entry = recovery.analysis_entry
        return settings_for(self._settings(), entry.cluster_name, entry.cluster_alias)

    async def settle(self, view: ClusterView) -> None:
        """Wait until statements of an earlier term can no longer take effect."""
        if all(one.last_check_outcome.is_definite for one in view.instances):
            return
        left = self._settled_at - time.monotonic()
        if left > 0:
            await asyncio.sleep(left)

    async def resume(self, found: OpenRecovery, mandate: Mandate) -> InstanceKey:
        """Complete or roll back. Returns the promoted server or NO_KEY; raises as ``run`` does."""
        recovery = found.recovery
        journal = StoreJournal(self._store, recovery.uid)
        key = recovery.analysis_entry.analyzed_instance_key
        env = self.environment(recovery, mandate, journal, last_seen(key, found.journal))
        began = time.monotonic()
        try:
            await journal.note(f"taken up by term {mandate.term}; it was begun by term {recovery.term}")
            work = DeadMasterRecovery(env, recovery.analysis_entry.cluster_id, key)
            result = await work.resume(found.journal)
            await self.keep_record(env)
            hooks = self._hooks.resumed(hook_facts(found.journal), env)
            await self._resolve(recovery, result, mandate, journal, began=began, hooks=hooks)
        finally:
            await env.sessions.close()
            await journal.close()
        if (
            recovery.term != mandate.term
        ):  # an earlier term's recovery that is void now is tried again at once
            self._preconditions.succeeded(recovery.analysis_entry.cluster_id)
        return result.successor

    def environment(
        self,
        recovery: Recovery,
        mandate: Mandate,
        journal: StoreJournal,
        failed: Instance,
        sessions: Sessions | None = None,
    ) -> Environment:
        """For a recovery that is registered."""
        settings, entry = self._settings_for(recovery), recovery.analysis_entry

        async def depose(old: InstanceKey, new: InstanceKey) -> None:
            now = utc_now()
            deposed = DeposedMaster(
                cluster_id=entry.cluster_id,
                key=old,
                deposed_at=now,
                until=shifted(now, float(settings.FenceOldMasterSeconds)),
                term=mandate.term,
                recovery_uid=recovery.uid,
                executed_gtid_set=failed.executed,
            )
            promote = partial(
                self._store.clusters.promote,
                entry.cluster_id, master=new, at=now, term=mandate.term, deposed=deposed,
            )  # fmt: skip
            try:
                await promote(expected=old)
            except MasterChangedError as error:
                # The cluster was given another master a moment ago, and the store has it only now. No newer
                # term has acted, and the promoted server is open: it stays the master.
                await journal.note(f"{error}; {new} is open, and is its master now")
                await promote(expected=error.found)
            self._observer.promoted(entry.cluster_id, old, new)

        async def is_master(key: InstanceKey) -> bool:
            records = await self._store.clusters.load()
            return any((one.id, one.master_key) == (entry.cluster_id, key) for one in records)

        def report_wait(what: str) -> None:
            key = entry.analyzed_instance_key
            self._observer.event("recovery", f"recovery of {key}: {what}", key, entry.cluster_name)

        credentials, bounds = login(settings), timing(settings)
        return Environment(
            recovery_uid=recovery.uid,
            mandate=mandate,
            sessions=sessions or Sessions(credentials, mandate, bounds),
            login=credentials,
            journal=journal,
            utc_now=utc_now,
            depose=depose,
            timing=bounds,
            is_master=is_master,
            forced=partial(self._forced.get, entry.cluster_id),
            detach_lost=settings.DetachLostReplicasAfterMasterFailover,
            waits=Waits(report_wait),
        )

    async def _resolve(
        self,
        recovery: Recovery,
        result: RecoveryResult,
        mandate: Mandate,
        journal: StoreJournal,
        *,
        began: float,
        hooks: HooksOfRecovery | None,
    ) -> None:
        settings, entry = self._settings_for(recovery), recovery.analysis_entry
        outcome = RecoveryOutcome(
            is_successful=result.succeeded and result.verified and not result.warning,
            successor_key=result.successor,
            successor_alias=hooks.alias_of(result.successor) if hooks is not None else "",
            lost_replicas=tuple(sorted(result.lost)),
            participating_instance_keys=result.participants,
            all_errors=(*result.errors, result.warning) if result.warning else result.errors,
        )
        key = entry.analyzed_instance_key
        message = _summary_of(result, key, time.monotonic() - began)
        await journal.note(message)
        facts = await hooks.facts_after(result) if hooks is not None else None
        if facts is not None:
            await self._hooks.intend(recovery, facts, mandate.term)
        await journal.keep()  # so that a recovery that has ended has all its steps
        await self._store.recoveries.resolve(
            recovery.uid,
            outcome,
            at=utc_now(),
            term=mandate.term,
            # If the successor was not seen to be writable it may be dead too: then nothing is blocked.
            block_seconds=float(settings.RecoveryPeriodBlockSeconds) if result.verified else 0.0,
        )
        if result.succeeded:
            self._preconditions.succeeded(entry.cluster_id)
            with contextlib.suppress(StoreError):  # it is over, and right: this is only for people
                await register_downtimes(
                    self._store.registrations,
                    # If the successor died too, downtimes on its replicas would block the next failover.
                    [key, *(result.lost if result.verified else ())],
                    result.successor,
                    owner=self._hostname,
                    minutes=settings.MasterFailoverLostInstancesDowntimeMinutes,
                )
        else:
            self._preconditions.failed(entry.cluster_id, "; ".join(result.errors))
        self._observer.event("recovery", message, key, entry.cluster_name)
        self._observer.changed((key, *entry.replicas))
        if facts is not None:
            self._hooks.start(recovery, facts, mandate.term, journal.note)


def _summary_of(result: RecoveryResult, key: InstanceKey, took: float) -> str:
    """The result in one line, for the audit and the events."""
    if not result.succeeded:
        return f"nobody was promoted in place of {key}: {'; '.join(result.errors)}"
    message = f"promoted {result.successor} in place of {key} in {took:.3f} s"
    message += "" if result.opened else ", without opening it"
    if result.warning:
        message += f"; {result.warning}"
    if result.abandoned:
        message += f"; transactions lost: {result.abandoned}"
    if result.lost:
        lost = ", ".join(f"{lost} ({why})" for lost, why in sorted(result.lost.items()))
        message += f"; lost: {lost}"
    return message
