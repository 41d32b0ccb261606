"""Connects the executor to the store, the proxies and the settings of a cluster."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import NoReturn, cast

from services.changes.change import ChangeObserver
from services.changes.client_traffic import Clients
from services.changes.commit_locks import CommitLocks
from services.changes.deposed_locks import DeposedLocks
from services.changes.environment import ClusterStore, Environment, Journal
from services.changes.failed_reconnects import tag_failed_reconnect
from services.changes.open_restarts import OpenRestarts
from services.changes.sessions import Sessions
from services.changes.step_errors import RecoveryInterruptedError
from services.changes.steps.replication_account import ReplicationAccount
from services.changes.wait_reports import WAIT_KIND, WaitReporter
from services.cluster_record.write_gate import WriteReason, write_gate
from services.config import EffectiveSettings
from services.host.tasks import TaskSet
from services.host.times import add_seconds, utc_now
from services.model.keys import NO_KEY, InstanceKey
from services.model.raised_limits import RaisedLimit, format_limits
from services.model.records.durability_record import DurabilityRecord
from services.model.records.recoveries import (
    OPERATION,
    AnalysisEntry,
    DeposedMaster,
    JournalEntry,
    JournalPhase,
    Recovery,
)
from services.model.records.registrations import InstanceTag
from services.model.request_errors import NodeError
from services.model.tags import MISSING_CHANNEL, RAISED_LIMITS, TagTerm
from services.mysql.session import FencedSession, LeaderLease
from services.mysql.watching.standby import StandbyConnections
from services.planning.operations.kinds import kind_of
from services.policies.analysis import durability_policy
from services.policies.polling import login
from services.policies.recovery import timing
from services.store.attribute_records import LIMITS, read_raised_limits
from services.store.errors import MasterChangedError, StoreError
from services.store.schema import LONGEST_NAME
from services.store.store import Store

_WAIT_RECORDS = TaskSet()
"""The store writes that no step waits for."""


class _NoJournal:
    async def write(self, entries: Sequence[JournalEntry]) -> None:
        return

    async def note(self, message: str) -> None:
        return


class _NoCluster:
    """Stands in for the store in a dry run, which runs no step."""

    def __getattr__(self, name: str) -> NoReturn:
        raise AssertionError(f"a dry run must not call {name}")


def dry_run_environment(settings: EffectiveSettings, lease: LeaderLease) -> Environment:
    """Return an environment that can change neither a server nor the store."""
    return Environment(
        recovery_uid="",
        lease=lease,
        sessions=Sessions(login(settings), lease, timing(settings), dry_run=True),
        login=login(settings),
        journal=_NoJournal(),
        cluster=cast(ClusterStore, _NoCluster()),
        utc_now=utc_now,
        timing=timing(settings),
        configured_account=ReplicationAccount(user, settings.ReplicationPassword.reveal())
        if (user := settings.ReplicationUser)
        else None,
        credentials_query=settings.ReplicationCredentialsQuery,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class _ClusterInStore:
    store: Store
    observer: ChangeObserver
    restarts: OpenRestarts
    journal: Journal
    recovery: Recovery
    lease: LeaderLease
    fence_seconds: float
    executed: Callable[[], str]

    @property
    def _id(self) -> str:
        return self.recovery.analysis_entry.cluster_id

    async def hand_over(
        self, old: InstanceKey, new: InstanceKey, deposed: DeposedMaster | None = None
    ) -> None:
        promote = partial(
            self.store.clusters.promote,
            self._id,
            master=new,
            at=utc_now(),
            term=self.lease.term,
            deposed=deposed,
        )
        try:
            await promote(expected=old)
        except MasterChangedError as error:
            # The store has only just recorded a different master change. No newer term has made changes,
            # and the promoted server is writable, so it remains the master.
            await self.journal.note(f"{error}; {new} is writable and is now the master")
            await promote(expected=error.found)
        self.observer.promoted(self._id, old, new)

    async def depose(self, old: InstanceKey, new: InstanceKey) -> None:
        await self.hand_over(old, new, self._deposed(old, self.recovery.uid, self.executed()))

    async def depose_candidate(self, candidate: InstanceKey) -> None:
        # The recovery's evidence is about the failed master, so the delete gate must not apply it here.
        deposed = self._deposed(candidate, recovery_uid="", executed="")
        master = self.recovery.analysis_entry.analyzed_instance_key
        await self.store.clusters.follow_failover(deposed, master=master, expected=master)
        self.observer.changed((candidate,))

    def _deposed(self, key: InstanceKey, recovery_uid: str, executed: str) -> DeposedMaster:
        now = utc_now()
        return DeposedMaster(
            cluster_id=self._id,
            key=key,
            deposed_at=now,
            until=add_seconds(now, self.fence_seconds),
            term=self.lease.term,
            recovery_uid=recovery_uid,
            executed_gtid_set=executed,
        )

    def record_write_state(self, server: InstanceKey, *, is_writable: bool) -> None:
        self.observer.set_write_state(server, is_writable)

    async def require_gtids(self, master: InstanceKey, gtids: str) -> None:
        try:
            await self.observer.require_gtids(master, gtids)
        except (NodeError, StoreError) as error:
            raise RecoveryInterruptedError(f"the cluster record could not be updated: {error}") from None

    async def record_failed_reconnect(self, replica: InstanceKey) -> None:
        await tag_failed_reconnect(self.store, replica)
        self.observer.changed((replica,))

    async def is_master(self, server: InstanceKey) -> bool:
        clusters = await self.store.clusters.load()
        return any((cluster.id, cluster.master_key) == (self._id, server) for cluster in clusters)

    async def why_not_reopen(self, server: InstanceKey) -> str:
        try:
            view = await self.observer.fresh_view_of(server)
            if strays := tuple(stray.key for stray in view.strays):
                view = await self.observer.fresh_view_of(server, strays)
        except NodeError as error:
            raise RecoveryInterruptedError(f"{server} could not be polled: {error}") from None
        master = view.instance(server)
        if master is None or view.cluster.is_fragment or view.cluster.master_key != server:
            return f"{server} is not the master of its cluster"
        if view.unread:
            raise RecoveryInterruptedError(f"{view.unread[0]} has not been polled yet")
        return write_gate(WriteReason.ROLLBACK, master, master, view.with_strays).refusal

    async def record_missing_channels(self, master: InstanceKey, sources: Sequence[InstanceKey]) -> None:
        if sources:
            names = ",".join(map(str, sources))[:LONGEST_NAME]
            await self.store.tags.put(InstanceTag(key=master, name=MISSING_CHANNEL, value=names))
        elif master in await self.store.tags.keys_with(MISSING_CHANNEL):
            await self.store.tags.remove(TagTerm(MISSING_CHANNEL), key=master)

    def restarting_receiver(self, replica: FencedSession) -> AbstractAsyncContextManager[int]:
        return self.restarts.recorded(self._id, replica, self.lease.term)

    async def raised_limits(self, server: InstanceKey) -> dict[str, RaisedLimit]:
        return await read_raised_limits(self.store, server)

    async def store_raised_limits(self, server: InstanceKey, limits: Mapping[str, RaisedLimit]) -> None:
        if limits:
            await LIMITS.put(self.store, server, text := format_limits(limits), dict(limits))
            await self.store.tags.put(InstanceTag(key=server, name=RAISED_LIMITS, value=text))
        else:
            await self.store.tags.remove(TagTerm(RAISED_LIMITS), key=server)

    async def store_durability(self, master: InstanceKey, record: DurabilityRecord) -> None:
        await self.store.durability.put(self._id, master, record, term=self.lease.term)


@dataclass(frozen=True, slots=True)
class Environments:
    store: Store
    observer: ChangeObserver
    clients: Clients
    commit_locks: CommitLocks
    deposed_locks: DeposedLocks
    standby: StandbyConnections
    restarts: OpenRestarts

    def without_journal(
        self, cluster_id: str, settings: EffectiveSettings, lease: LeaderLease
    ) -> Environment:
        entry = AnalysisEntry(
            analyzed_instance_key=NO_KEY, analysis="", cluster_name="", cluster_id=cluster_id
        )
        unregistered = Recovery(uid="", analysis_entry=entry, recovery_start_timestamp="", term=lease.term)
        return replace(self.of(unregistered, settings, lease, _NoJournal(), str), waits=WaitReporter())

    def of(
        self,
        recovery: Recovery,
        settings: EffectiveSettings,
        lease: LeaderLease,
        journal: Journal,
        executed: Callable[[], str],
    ) -> Environment:
        """Build a change's environment. ``executed`` returns the old master's last known GTID set."""
        entry = recovery.analysis_entry
        key = entry.analyzed_instance_key

        def report_wait(message: str) -> None:
            is_requested = recovery.recovery_type == OPERATION or kind_of(recovery.type).is_takeover
            kind, name = ("operation", recovery.type) if is_requested else ("recovery", "recovery")
            self.observer.event(kind, f"{name} of {key}: {message}", key, entry.cluster_name)

        def record_wait(what: str) -> None:
            entry = JournalEntry(
                recovery_uid=recovery.uid,
                term=lease.term,
                step_no=0,
                kind=WAIT_KIND,
                phase=JournalPhase.DONE,
                detail=what,
                at=utc_now(),
            )
            _WAIT_RECORDS.start(_write_if_possible(self.store, entry))

        base, is_switch = dry_run_environment(settings, lease), recovery.recovery_type != OPERATION
        return replace(
            base,
            recovery_uid=recovery.uid,
            sessions=Sessions(base.login, lease, base.timing, spare=self.standby),
            journal=journal,
            cluster=_ClusterInStore(
                store=self.store,
                observer=self.observer,
                restarts=self.restarts,
                journal=journal,
                recovery=recovery,
                lease=lease,
                fence_seconds=float(settings.FenceOldMasterSeconds),
                executed=executed,
            ),
            clients=self.clients,
            announce_writer=self.observer.announce_writer,
            commit_locks=self.commit_locks,
            deposed_locks=self.deposed_locks,
            cluster_id=entry.cluster_id,
            is_managed=durability_policy(settings).is_managed,
            detach_lost=settings.DetachLostReplicasAfterMasterFailover,
            waits=WaitReporter(report_wait, record_wait if is_switch else None),
        )


async def _write_if_possible(store: Store, entry: JournalEntry) -> None:
    with suppress(StoreError):  # it only explains a finding
        await store.journal.write(entry)
