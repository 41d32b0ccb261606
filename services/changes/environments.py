"""Connects the executor to the store, the proxies and the settings of a cluster."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial

from services.changes.change import ChangeObserver
from services.changes.clients import Clients
from services.changes.environment import Environment, Journal
from services.changes.sessions import Sessions
from services.changes.step_errors import RecoveryInterruptedError
from services.changes.steps.replication_account import read_account
from services.changes.wait_reports import Waits
from services.config import EffectiveSettings
from services.host.times import shifted, utc_now
from services.model.keys import InstanceKey
from services.model.records.recoveries import OPERATION, DeposedMaster, JournalEntry, Recovery
from services.model.request_errors import NodeError
from services.mysql.session import Mandate
from services.planning.operations.request import TAKEOVERS
from services.planning.write_gate import Claim, write_gate
from services.policies.polling import login
from services.policies.recovery import timing
from services.store.errors import MasterChangedError
from services.store.store import Store

__all__ = ["Environments", "dry_run_environment"]


class _NoJournal:
    async def write(self, entries: Sequence[JournalEntry]) -> None:
        return

    async def note(self, message: str) -> None:
        return


async def _forbidden(old: InstanceKey, new: InstanceKey) -> None:
    raise AssertionError(f"a dry run must not replace {old} by {new}")


def dry_run_environment(settings: EffectiveSettings, mandate: Mandate) -> Environment:
    """It can change neither a server nor the store."""
    return Environment(
        recovery_uid="",
        mandate=mandate,
        sessions=Sessions(login(settings), mandate, timing(settings), dry_run=True),
        login=login(settings),
        journal=_NoJournal(),
        utc_now=utc_now,
        depose=_forbidden,
        hand_over=_forbidden,
        timing=timing(settings),
        replication_account=partial(read_account, query=settings.ReplicationCredentialsQuery),
    )


@dataclass(frozen=True, slots=True)
class Environments:
    store: Store
    observer: ChangeObserver
    clients: Clients

    def of(
        self,
        recovery: Recovery,
        settings: EffectiveSettings,
        mandate: Mandate,
        journal: Journal,
        executed: Callable[[], str],
    ) -> Environment:
        """``executed`` gives what the old master was last seen to have."""
        entry, clusters = recovery.analysis_entry, self.store.clusters
        key = entry.analyzed_instance_key

        async def hand_over(old: InstanceKey, new: InstanceKey, deposed: DeposedMaster | None = None) -> None:
            promote = partial(
                clusters.promote,
                entry.cluster_id,
                master=new,
                at=utc_now(),
                term=mandate.term,
                deposed=deposed,
            )
            try:
                await promote(expected=old)
            except MasterChangedError as error:
                # The cluster was given another master a moment ago, and the store has it only now. No newer
                # term has acted, and the promoted server is writable: it stays the master.
                await journal.note(f"{error}; {new} is writable, and is now the master")
                await promote(expected=error.found)
            self.observer.promoted(entry.cluster_id, old, new)

        async def depose(old: InstanceKey, new: InstanceKey) -> None:
            now = utc_now()
            deposed = DeposedMaster(
                cluster_id=entry.cluster_id,
                key=old,
                deposed_at=now,
                until=shifted(now, float(settings.FenceOldMasterSeconds)),
                term=mandate.term,
                recovery_uid=recovery.uid,
                executed_gtid_set=executed(),
            )
            await hand_over(old, new, deposed)

        async def is_master(server: InstanceKey) -> bool:
            return any(
                (one.id, one.master_key) == (entry.cluster_id, server) for one in await clusters.load()
            )

        async def why_not_reopen(server: InstanceKey) -> str:
            try:
                view = await self.observer.fresh_view_of(server)
                if strays := tuple(one.key for one in view.strays):
                    view = await self.observer.fresh_view_of(server, strays)
            except NodeError as error:
                raise RecoveryInterruptedError(f"{server} could not be polled: {error}") from None
            master = view.instance(server)
            if master is None or view.cluster.is_fragment or view.cluster.master_key != server:
                return f"{server} is not the master of its cluster"
            if view.unread:
                raise RecoveryInterruptedError(f"{view.unread[0]} has not been polled yet")
            return write_gate(Claim.ROLLBACK, master, master, view.with_strays).refusal

        def report_wait(what: str) -> None:
            is_requested = recovery.recovery_type == OPERATION or recovery.type in TAKEOVERS
            kind, name = ("operation", recovery.type) if is_requested else ("recovery", "recovery")
            self.observer.event(kind, f"{name} of {key}: {what}", key, entry.cluster_name)

        reading = dry_run_environment(settings, mandate)
        return replace(
            reading,
            recovery_uid=recovery.uid,
            sessions=Sessions(reading.login, mandate, reading.timing),
            journal=journal,
            depose=depose,
            hand_over=hand_over,
            is_master=is_master,
            why_not_reopen=why_not_reopen,
            store_durability=partial(self.store.durability.put, entry.cluster_id, term=mandate.term),
            hold_clients=partial(self.clients.held, entry.cluster_id, note=journal.note),
            detach_lost=settings.DetachLostReplicasAfterMasterFailover,
            waits=Waits(report_wait),
        )
