"""Handles servers that return after a failover: fences a deposed master, then applies ``RejoinPolicy``."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from services.analysis.no_recovery_reasons import observe_only_reason
from services.changes.cluster_view import ClusterView, patient_view
from services.changes.environments import dry_run_environment
from services.changes.errors import ChangeRefusedError
from services.changes.failover.deposed import fence_deposed
from services.changes.runner import ChangeRunner
from services.changes.steps.fencing import is_fenced
from services.changes.steps.replication_account import ReplicationAccount
from services.cluster_record.leftover_channels import leftover_channel_advice
from services.config import Settings
from services.config.settings import values_in_use
from services.healing.attempts import Attempts
from services.healing.commit_waits import CommitWaits
from services.healing.deletions import BY_POLICY, Deletion, RebuildPausedError, UnclonableError
from services.healing.failbacks import confirm_failback
from services.healing.hidden_differences import record_differences
from services.healing.incomplete_copies import update_unsaved_data_tag
from services.healing.lost_servers import Loss, find_former_cluster, find_loss, record_proof, was_refetched
from services.healing.rebuilds import Rebuilds
from services.healing.rewind_planner import NotRewindableError, SessionsRemainError
from services.host.times import seconds_until, utc_now
from services.model.advice import Advice, Command, joined
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.memory_tables import RECONCILE_MEMORY_TABLES
from services.model.records.declined_repair import DeclinedRepair
from services.model.records.durability_record import NO_RECORD
from services.model.records.recoveries import AuditEntry
from services.model.rejoin_state import (
    is_restored_master,
    needs_purged_logs,
    purged_logs_advice,
    rebuild_advice,
    rejoin_advice,
    why_not_comparable,
)
from services.monitoring.cluster_identities import deposed_by_others
from services.mysql.errors import MySQLError
from services.mysql.session import LeaderLease
from services.operations.service import OperationService
from services.planning.compatibility import why_settings_incompatible
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.planning.rejoin.delete_evidence import manual_changes, special_replica_reasons
from services.planning.rejoin.rebuild import REBUILD
from services.planning.rejoin.refetch import needs_refetch
from services.planning.rejoin.rejoin import REJOIN, extra_transactions, stranded_replicas, without_relay_log
from services.planning.rejoin.rewind import REWIND
from services.policies.analysis import replication_policy
from services.policies.polling import login
from services.registrations.own_downtimes import end_downtime
from services.store.attribute_records import DECLINED_REPAIRS

_PAUSED_RETRY_SECONDS = 4.0
_AWAIT_MASTER_SECONDS = 0.5
_SESSION_EXIT_SECONDS = 120.0
"""How long after the fence a copy is put off for a rewind that waits for killed sessions."""
_MAX_REMEMBERED = 200
_AUTOMATIC = frozenset({"auto", "rebuild"})
_ERRANT_GTID_OPERATIONS = frozenset(
    {"gtid-errant-inject-empty", "gtid-errant-reset-master", RECONCILE_MEMORY_TABLES}
)
REJOIN_REQUESTS = (REJOIN, *_ERRANT_GTID_OPERATIONS)
"""The operations whose server may be outside its cluster, so that its master must be looked up first."""


class _MasterAwaitedError(Exception):
    """Raised if a master cannot be read yet, and will commit nothing until this server has rejoined it."""

    def __init__(self, master: Instance) -> None:
        super().__init__()
        self.is_running = master.last_check_outcome.has_replied or master.may_be_waiting_for_ack


class ReturningServers:
    """Fences and rejoins returning servers, on the leader's event loop. Its methods raise StoreError."""

    def __init__(
        self,
        runner: ChangeRunner,
        settings: Callable[[], Settings],
        operations: OperationService,
        rebuilds: Rebuilds,
        attempts: Attempts,
        *,
        waits: CommitWaits,
    ) -> None:
        self._runner, self._store, self._observer = runner, runner.store, runner.observer
        self._settings, self._operations = settings, operations
        self._rebuilds, self._waits, self._attempts = rebuilds, waits, attempts
        self._fencing: set[InstanceKey] = set()
        self._reported: dict[InstanceKey, str] = {}
        self._not_rewindable: deque[tuple[InstanceKey, str, int]] = deque(maxlen=_MAX_REMEMBERED)
        """The servers that are not examined again, each with its failover and its start time."""
        self._examined: deque[tuple[InstanceKey, str, int]] = deque(maxlen=_MAX_REMEMBERED)
        """The same for the servers that were checked for data that a rebuild cannot save."""

    async def answered(self, instance: Instance, lease: LeaderLease) -> None:
        """Fence a deposed master that is reachable again, before all else (failover rule 12)."""
        key = instance.key
        if self._runner.observes_only:
            await self._report_return(instance)
            return
        if key in self._fencing:
            return
        self._fencing.add(key)
        try:
            if instance.read_only and await self._rebuilds.is_running(key):
                return  # CLONE needs super_read_only off
            if not instance.read_only and await self._accept_failback(instance, lease):
                return
            credentials = login(self._settings())
            examine = partial(
                record_proof, self._store, instance, lease.term, views=self._observer, login=credentials
            )
            compare = partial(record_differences, self._store, self._observer, credentials, instance)
            make_room = partial(self._waits.make_room_for_fence, instance, lease=lease)
            message = await fence_deposed(
                instance,
                credentials,
                lease,
                self._store,
                examine,
                compare=compare,
                make_room=make_room,
                locks=self._runner.deposed_locks,
            )
        finally:
            self._fencing.discard(key)
        if message:
            self._observer.event("deposed", message, key, "")
            self._observer.changed((key,))
        elif is_fenced(instance) and not instance.is_replica and self._policies != {"none"}:
            self._attempts.start(key, partial(self._try_rejoin, instance, lease))

    async def _accept_failback(self, instance: Instance, lease: LeaderLease) -> bool:
        """Accept a manual failback that no leader observed, because fencing would stop all writes."""
        clusters, key = self._store.clusters, instance.key
        deposals = [record for record in await clusters.deposed_masters() if record.key == key]
        if not instance.registered_replicas or len(deposals) != 1 or deposals[0].term == lease.term:
            return False
        if (loss := await find_loss(self._store, instance)) is None:
            return False
        if (successor := await confirm_failback(self._observer, key, loss.master)) is None:
            return False
        if successor.is_last_check_valid:
            why = f"{loss.master} is its replica"
            await clusters.rejoined(loss.cluster_id, key)
        else:
            why = f"the replicas of {loss.master}, which is down and now deposed, follow it"
            deposed = deposed_by_others(loss.cluster_id, successor)
            await clusters.follow_failover(deposed, master=key, expected=loss.master)
        await self._report_once(f"{key} is no longer deposed: it is writable, and {why}", key, "")
        self._observer.changed((key,))
        return True

    async def _report_return(self, instance: Instance) -> None:
        for record in await self._store.clusters.deposed_masters():
            if record.key == instance.key and not record.seen_again_at:
                await self._store.clusters.seen_again(record.cluster_id, record.key, utc_now())
                why = observe_only_reason("make sure that it is read-only, and apply RejoinPolicy")
                self._observer.event(
                    "observe", f"the deposed master {record.key} is back: {why}", record.key, ""
                )

    def start_due_rejoins(self, view: ClusterView, lease: LeaderLease) -> None:
        """Start background attempts to rejoin replicas that missed a failover or cannot read a relay log."""
        master = view.instance(view.cluster.master_key)
        if master is not None and master.is_last_check_valid and not view.cluster.is_fragment:
            for replica in view.instances:
                if (
                    needs_refetch(replica, master)
                    and self._runner.settings_of(view).RejoinPolicy in _AUTOMATIC
                ):
                    self._attempts.start(replica.key, partial(self._try_refetch, replica, master, lease))
        for replica in stranded_replicas(view.cluster, view.instances) if self._policies & _AUTOMATIC else ():
            purged = None
            if not view.cluster.is_fragment and purged_logs_advice(
                replica, view.instance(replica.master_key)
            ):
                purged = Loss(cluster_id=view.cluster.id, master=view.cluster.master_key)
            self._attempts.start(replica.key, partial(self._try_rejoin, replica, lease, purged))

    @property
    def _policies(self) -> set[str]:
        return values_in_use(self._settings(), "RejoinPolicy")

    async def _try_refetch(self, replica: Instance, master: Instance, lease: LeaderLease) -> None:
        """Replace an unreadable relay log, once per position: a damaged binary log causes the same error."""
        key, longest_pause = replica.key, float(self._settings().RecoveryRetryMaxSeconds)
        try:
            reasons = await self._rebuilds.deletions.pauses(master.cluster_id, replica, master)
            if replica.receiver_state is ThreadState.STOPPED and not replica.last_io_errno:
                reasons.append("its IO thread was stopped")
            if reasons:
                longest_pause = min(longest_pause, _PAUSED_RETRY_SECONDS)
            elif await was_refetched(self._store, replica):
                reasons.append("it was already fetched again at this position")
            elif replica.is_last_check_valid:
                await self.rejoin(OperationRequest(name=REJOIN, key=key, by=BY_POLICY), lease)
        except ChangeRefusedError as error:
            reasons = [str(error)]
        finally:
            self._attempts.postpone(key, longest_pause)
        if reasons:
            text = f"the unreadable relay log of {key} is not repaired automatically: {'; '.join(reasons)}"
            await self._report_once(text, key, master.cluster_name)

    async def _try_rejoin(self, seen: Instance, lease: LeaderLease, purged: Loss | None = None) -> None:
        """Apply RejoinPolicy. ``purged`` replaces the failover record if the source purged required logs."""
        key, loss = seen.key, await find_loss(self._store, seen) or purged
        longest_pause = float(self._settings().RecoveryRetryMaxSeconds)
        try:
            if loss is None:
                await self._record_decline(seen, "it cannot repair this")
            elif await self._apply_policy(seen, loss, lease):
                self._reported.pop(key, None)
                if seen.declined_repair:
                    await self._record_decline(seen, "")
        except _MasterAwaitedError as error:
            longest_pause = 0.0  # its next poll starts the next attempt
            if error.is_running:
                await asyncio.sleep(_AWAIT_MASTER_SECONDS)
                self._observer.poll_again(key)
        except ChangeRefusedError as error:
            if isinstance(error, RebuildPausedError):
                longest_pause = min(longest_pause, _PAUSED_RETRY_SECONDS)
            now = (await self._observer.fresh_view_of(key)).instance(key)
            if now is None or now.master_key == seen.master_key:  # else a DBA or an earlier term moved it
                await self._report_once(f"{key} cannot rejoin automatically: {error}", key, "")
                (message,) = error.args
                await self._record_decline(seen, message.cause if isinstance(message, Advice) else message)
        finally:
            if longest_pause:
                self._attempts.postpone(key, longest_pause)

    async def _apply_policy(self, seen: Instance, loss: Loss, lease: LeaderLease) -> bool:
        """Apply RejoinPolicy, and return whether the server has rejoined or is being rebuilt."""
        view = await self._observer.fresh_view_of(loss.master, (seen.key,))
        server, master = view.instance(seen.key), view.instance(loss.master)
        if server is None or master is None or server.master_key != seen.master_key:
            return False
        policy = self._runner.settings_of(view).RejoinPolicy
        if self._runner.observes_only:
            await self._report_once(
                f"{server.key}: {observe_only_reason('apply RejoinPolicy')}", server.key, view.cluster.name
            )
            return False
        # The next attempt must be able to read the master, which must apply what its external source sent.
        may_be_stuck = master.may_be_waiting_for_ack or (
            master.external_channels and server.external_channels and server.executed != master.executed
        )
        if policy in _AUTOMATIC and server.is_last_check_valid and may_be_stuck:
            await self._rebuilds.donors.unblock(master.key, lease)
        if policy == "none" or not server.is_last_check_valid:
            return False
        if not master.is_last_check_valid:
            if policy in _AUTOMATIC and master.durability != NO_RECORD and not view.replicas_of(master.key):
                raise _MasterAwaitedError(master)
            return False
        return await self._rejoin_or_advise(server, master, view, loss, lease)

    async def _rejoin_or_advise(
        self, server: Instance, master: Instance, view: ClusterView, loss: Loss, lease: LeaderLease
    ) -> bool:
        settings = self._runner.settings_of(view)
        policy, mismatch = (
            settings.RejoinPolicy,
            why_settings_incompatible(server, master, replication_policy(settings)),
        )
        purged = purged_logs_advice(server, view.instance(server.master_key))
        advice: str = purged or rejoin_advice(server, master, mismatch)
        is_comparable = not why_not_comparable(server, master)
        if not purged and server.replication_running and server.cluster_name == master.cluster_name:
            return False  # the server was repaired in the meantime
        if policy in _AUTOMATIC and is_comparable and not mismatch:
            pauses = await self._rebuilds.deletions.pauses(loss.cluster_id, server, master)
            extra = extra_transactions(server, master)
            if policy == "rebuild" or settings.RejoinByRewind or not extra:  # or else it only advises
                pauses += await self._pause_for_writers(server, master)
            if policy == "rebuild" and not pauses and await self._copy_after_failed_rewind(server, lease):
                return True
            if master.leftover_source == server.key:  # a rejoin or rebuild would remove that channel
                pauses = [*pauses, leftover_channel_advice(master)]
            if pauses := [*pauses, *manual_changes(server, master)]:
                raise RebuildPausedError(Advice(joined(pauses), advice))
            if extra and settings.RejoinByRewind and await self._try_rewind(server, view, loss, lease):
                return True
            if policy == "rebuild" and (extra or purged or needs_purged_logs(server, master)):
                await self._release_old_master(server, master, view, lease)
                try:
                    await self._delete_and_rejoin(server, master, view, loss, lease)
                except ChangeRefusedError as error:
                    known = replace(server, needs_accept_loss=isinstance(error, UnclonableError))
                    advice = rejoin_advice(known, master) if extra else rebuild_advice(known)
                    raise type(error)(Advice(str(error), advice)) from None
                return True
            # An interrupted reload has the GTIDs of a complete one, so only an operator can vouch for it.
            if not extra and not purged and not is_restored_master(server, master):
                await self.rejoin(OperationRequest(name=REJOIN, key=server.key, by=BY_POLICY), lease)
                self._attempts.succeeded(server.key)
                return True
        await self._report_once(advice, server.key, view.cluster.name)
        if is_comparable and not mismatch and (purged or extra_transactions(server, master)):
            await self._check_what_can_be_saved(server, view, loss, lease)
        why = (
            f"{policy} does not copy data"
            if policy == "auto" and is_comparable and not mismatch
            else "it cannot repair this"
        )
        await self._record_decline(server, why)
        return False

    async def _pause_for_writers(self, server: Instance, master: Instance) -> list[str]:
        """Keep a server deposed while only its lock stops privileged clients from writing to it."""
        is_blocked = master.semi_sync_master_enabled and not master.semi_sync_master_clients
        is_urgent = is_blocked or master.durability.is_held
        if not (users := await self._runner.deposed_locks.recent_writers(server.key, is_urgent=is_urgent)):
            return []
        return [
            f"clients of {', '.join(users)} keep trying to write to it, which read_only does not prevent: "
            f"first stop them, or route them to {master.key}"
        ]

    async def _check_what_can_be_saved(
        self, server: Instance, view: ClusterView, loss: Loss, lease: LeaderLease
    ) -> None:
        """Tag what the advised rebuild could not save. This reads every table's name, so it is done once."""
        if (run := (server.key, loss.recovery_uid, server.started_at)) in self._examined:
            return
        deletion = Deletion(target=server.key, cluster_id=loss.cluster_id, is_automatic=False, loss=loss)
        account = await self._replication_account(view, lease)
        evidence = await self._rebuilds.deletions.examine(deletion, view, loss.master, account, dry_run=True)
        await update_unsaved_data_tag(self._store, server, evidence.facts)
        self._examined.append(run)

    async def _copy_after_failed_rewind(self, server: Instance, lease: LeaderLease) -> bool:
        approved = await self._rebuilds.approval_of_failed_rewind(server) if server.is_half_rewound else ""
        if approved:
            request = OperationRequest(name=REBUILD, key=server.key, force=True, by=BY_POLICY)
            await self._rebuilds.request(request, lease, is_automatic=True, approved=approved)
        return bool(approved)

    async def _try_rewind(self, server: Instance, view: ClusterView, loss: Loss, lease: LeaderLease) -> bool:
        """Start a rewind and return True, or report why the server needs a copy."""
        key = server.key
        if await self._rebuilds.is_running(key):
            return True
        if server.is_replica or (key, loss.recovery_uid, server.started_at) in self._not_rewindable:
            return False
        last = await self._store.operations.latest(REWIND, key)
        if last is not None and not last.is_successful and last.recovery_start_timestamp >= loss.at:
            if await self._rebuilds.is_repeatable(key, loss.at, REWIND):
                return False
            raise ChangeRefusedError("its last rewind failed or was cancelled, and will not be retried")
        try:
            request = OperationRequest(name=REWIND, key=key, force=True, by=BY_POLICY)
            await self._rebuilds.request(request, lease, is_automatic=True)
        except SessionsRemainError as error:
            is_overdue = not loss.fenced_at or -seconds_until(loss.fenced_at) > _SESSION_EXIT_SECONDS
            if not is_overdue or self._runner.settings_of(view).RejoinPolicy != "rebuild":
                raise RebuildPausedError(str(error)) from None
            return False
        except NotRewindableError as error:
            self._not_rewindable.append((key, loss.recovery_uid, server.started_at))
            await self._report_once(str(error), key, view.cluster.name)
            return False
        return True

    async def _release_old_master(
        self, replica: Instance, master: Instance, view: ClusterView, lease: LeaderLease
    ) -> None:
        """Detach a replica that awaits a DBA, if it prevents the rebuild that blocked commits depend on."""
        is_blocked = master.semi_sync_master_enabled and not master.semi_sync_master_clients
        # Otherwise detaching would apply transactions that the DBA holds back.
        is_harmless = replica.replication_running and (
            replica.using_oracle_gtid or not replica.sql_delay_seconds
        )
        is_wanted = self._runner.settings_of(view).DetachLostReplicasAfterMasterFailover and is_harmless
        is_in_way = (
            special_replica_reasons(replica) and replica.master_key in await self._runner.deposed_masters()
        )
        if is_blocked and is_wanted and is_in_way:
            request = OperationRequest(name="detach-replica", key=replica.key, by=BY_POLICY)
            await self._operations.run(request, lease, partial(self._observer.fresh_view_of, replica.key))

    async def _delete_and_rejoin(
        self, server: Instance, master: Instance, view: ClusterView, loss: Loss, lease: LeaderLease
    ) -> None:
        """Rebuild the server, or discard only its relay log if that suffices. Both need the delete gate."""
        key, deletions = server.key, self._rebuilds.deletions
        if await self._rebuilds.is_running(key):
            return
        if not await self._rebuilds.is_repeatable(key, loss.at):
            raise ChangeRefusedError("its last rebuild failed or was vetoed, and will not be retried")
        applied = without_relay_log(server)
        if not loss.recovery_uid or extra_transactions(applied, master) or needs_purged_logs(applied, master):
            request = OperationRequest(name=REBUILD, key=key, force=True, by=BY_POLICY)
            await self._rebuilds.request(request, lease, is_automatic=True)
            return
        deletion = Deletion(target=key, cluster_id=loss.cluster_id, is_automatic=True, loss=loss)
        evidence = await deletions.examine(
            deletion, view, NO_KEY, await self._replication_account(view, lease)
        )
        await deletions.decide(deletion, await self._observer.fresh_view_of(loss.master, (key,)), evidence)
        request = OperationRequest(
            name=REJOIN, key=key, argument=str(evidence.facts.saved or ""), by=BY_POLICY
        )
        await self.rejoin(request, lease)

    async def _replication_account(self, view: ClusterView, lease: LeaderLease) -> ReplicationAccount | None:
        env = dry_run_environment(self._runner.settings_of(view), lease)
        try:
            return await env.replication_account(await env.sessions.on(view.cluster.master_key))
        except MySQLError:
            return None
        finally:
            await env.sessions.close()

    async def _record_decline(self, server: Instance, why: str) -> None:
        """Store for the server's finding why it is left to the DBA, or with "" that it no longer is."""
        await DECLINED_REPAIRS.put(
            self._store, str(server.key), DeclinedRepair(server.key, server.started_at, why)
        )

    async def _report_once(self, text: str, key: InstanceKey, cluster: str) -> None:
        """Write an audit entry and an event, unless the message repeats the last one for this server."""
        if text == self._reported.get(key):
            return
        self._reported[key] = text
        await self._store.audit.add(AuditEntry(at=utc_now(), type="deposed", instance=key, message=text))
        self._observer.event("deposed", text, key, cluster)

    async def request(
        self, request: OperationRequest, lease: LeaderLease, *, dry_run: bool = False
    ) -> OperationResult:
        """Run one of the `REJOIN_REQUESTS`. Raises ChangeRefusedError."""
        run = self.rejoin if await self.handles_request(request) else self._operations.poll_and_run
        return await run(request, lease, dry_run=dry_run)

    async def handles_request(self, request: OperationRequest) -> bool:
        """Return whether the request must go through ``rejoin``, not directly to ``OperationService``."""
        if request.name not in _ERRANT_GTID_OPERATIONS:
            return request.name == REJOIN
        return any(record.key == request.key for record in await self._store.clusters.deposed_masters())

    async def rejoin(
        self, request: OperationRequest, lease: LeaderLease, *, dry_run: bool = False
    ) -> OperationResult:
        """Rejoin a lost server to its cluster, or fix its errant GTIDs. Raises ChangeRefusedError."""
        key = request.key
        server = (await patient_view(self._observer, key)).instance(key) or Instance(key=key)
        loss = await find_former_cluster(self._store, server)
        if loss is None:
            raise ChangeRefusedError(
                f"{key} is neither a deposed master nor a read-only former member, and did not miss a "
                f"failover: use {Command('relocate')} to move a replica"
            )

        async def view_of(others: tuple[InstanceKey, ...]) -> ClusterView:
            return await patient_view(self._observer, loss.master, (key, *others))

        if request.name == REJOIN and not dry_run:
            began = time.monotonic()
            view = await patient_view(self._observer, loss.master)
            await self._rebuilds.donors.unblock_if_hanging(loss.master, view, began, lease)
        resolved = replace(request, other=loss.master, argument=request.argument or loss.had)
        result = await self._operations.run(resolved, lease, view_of, dry_run=dry_run)
        if request.name == REJOIN and not dry_run and server.is_lost_in_recovery:
            await end_downtime(self._store.registrations, key, "it has rejoined its cluster")
            self._observer.changed((key,))
        return result
