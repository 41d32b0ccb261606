"""Servers that are back after a failover: a deposed master is fenced, then ``RejoinPolicy`` applies."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from services.config import Settings
from services.config.cluster_settings import values_in_use
from services.execution.deposed import fence_deposed
from services.execution.fencing import is_fenced
from services.lifecycle.cluster_view import ClusterView
from services.lifecycle.errors import ChangeRefusedError
from services.lifecycle.reasons import only_observed
from services.lifecycle.runner import ChangeRunner
from services.mysql.session import Mandate
from services.operations.attempts import Attempts
from services.operations.lost_servers import Loss, expendable_transactions, find_loss, record_proof
from services.operations.rebuilds import Rebuilds
from services.operations.service import OperationService
from services.planning.operation import OperationResult
from services.planning.rebuild import REBUILD
from services.planning.rejoin import REJOIN, extra_transactions, stranded_replicas, without_relay_log
from services.planning.request import OperationRequest
from services.policies.polling import login
from services.recovery.downtimes import end_downtime
from services.store.times import utc_now
from services.topology.aliases import LOST_IN_RECOVERY
from services.topology.durability import is_left_alone
from services.topology.gtid_text import parse_gtids
from services.topology.instance import Instance, ThreadState
from services.topology.keys import InstanceKey
from services.topology.records import AuditEntry
from services.topology.rejoining import way_back, why_not_comparable

__all__ = ["ReturningServers"]

_BY = "RejoinPolicy"
_AUTOMATIC = frozenset({"auto", "rebuild"})
_OF_ERRANT = frozenset({"gtid-errant-inject-empty", "gtid-errant-reset-master"})


class ReturningServers:
    """Belongs to the leader's event loop. Its methods raise StoreError."""

    def __init__(
        self,
        runner: ChangeRunner,
        settings: Callable[[], Settings],
        operations: OperationService,
        rebuilds: Rebuilds,
        attempts: Attempts,
    ) -> None:
        self._runner, self._store, self._observer = runner, runner.store, runner.observer
        self._settings, self._operations, self._rebuilds, self._attempts = (
            settings,
            operations,
            rebuilds,
            attempts,
        )
        self._fencing: set[InstanceKey] = set()
        self._reported: dict[InstanceKey, str] = {}

    async def answered(self, instance: Instance, mandate: Mandate) -> None:
        """Make a deposed master read-only, first of all (rule 12 of docs/recovery.md)."""
        key = instance.key
        if self._runner.observes_only:
            await self._observe(instance)
            return
        if key in self._fencing:
            return
        self._fencing.add(key)
        try:
            if instance.read_only and await self._rebuilds.is_running(key):
                return  # CLONE needs super_read_only off
            examine = partial(record_proof, self._store, instance, mandate.term)
            message = await fence_deposed(instance, login(self._settings()), mandate, self._store, examine)
        finally:
            self._fencing.discard(key)
        if message:
            self._observer.event("deposed", message, key, "")
            self._observer.changed((key,))
        elif is_fenced(instance) and not instance.is_replica and self._policies != {"none"}:
            self._attempts.start(key, partial(self._return, instance, mandate))

    async def _observe(self, instance: Instance) -> None:
        for one in await self._store.clusters.deposed_masters():
            if one.key == instance.key and not one.seen_again_at:
                await self._store.clusters.seen_again(one.cluster_id, one.key, utc_now())
                what = only_observed("make sure that it is read-only, and apply RejoinPolicy")
                self._observer.event("observe", f"the deposed master {one.key} is back: {what}", one.key, "")

    def consider(self, view: ClusterView, mandate: Mandate) -> None:
        """For replicas that missed a failover. Returns at once."""
        for one in stranded_replicas(view.cluster, view.instances) if self._policies & _AUTOMATIC else ():
            self._attempts.start(one.key, partial(self._return, one, mandate))

    @property
    def _policies(self) -> set[str]:
        return values_in_use(self._settings(), "RejoinPolicy")

    async def _return(self, seen: Instance, mandate: Mandate) -> None:
        key, loss = seen.key, await find_loss(self._store, seen)
        try:
            if loss is not None and await self._apply_policy(seen, loss, mandate):
                self._attempts.succeeded(key)
                self._reported.pop(key, None)
        except ChangeRefusedError as error:
            now = (await self._observer.fresh_view_of(key)).instance(key)
            if now is None or now.master_key == seen.master_key:  # else a DBA or an earlier term was faster
                await self._say(f"{key} does not rejoin by itself: {error}", key, "")
        finally:
            self._attempts.postpone(key, float(self._settings().RecoveryRetryMaxSeconds))

    async def _apply_policy(self, seen: Instance, loss: Loss, mandate: Mandate) -> bool:
        """Returns whether it has rejoined, or is being rebuilt."""
        view = await self._observer.fresh_view_of(loss.master, (seen.key,))
        server, master = view.instance(seen.key), view.instance(loss.master)
        if server is None or master is None or server.master_key != seen.master_key:
            return False
        policy = self._runner.settings_of(view).RejoinPolicy
        if self._runner.observes_only:
            await self._say(
                f"{server.key}: {only_observed('apply RejoinPolicy')}", server.key, view.cluster.name
            )
            return False
        if policy in _AUTOMATIC and server.is_last_check_valid and master.may_await_acknowledgement:
            await self._rebuilds.donors.unblock(master.key, mandate)  # the next attempt can read it
        if policy == "none" or not server.is_last_check_valid or not master.is_last_check_valid:
            return False
        if policy in _AUTOMATIC and await self._may_change(server, master, loss):
            if not extra_transactions(server, master):
                await self.rejoin(OperationRequest(name=REJOIN, key=server.key, by=_BY), mandate)
                return True
            if policy == "rebuild":
                await self._drop_extra(server, master, loss, mandate)
                return True
        await self._say(way_back(server, master), server.key, view.cluster.name)
        return False

    async def _may_change(self, server: Instance, master: Instance, loss: Loss) -> bool:
        was_stopped = server.is_replica and server.receiver_state is ThreadState.STOPPED
        is_reconfigured = not server.read_only or (was_stopped and not server.last_io_errno)
        if (
            is_reconfigured
            or is_left_alone(server)
            or is_left_alone(master)
            or why_not_comparable(server, master)
        ):
            return False
        off = await self._store.registrations.recoveries_off(utc_now())
        return not any(one.cluster_id in ("", loss.cluster_id) for one in off)

    async def _drop_extra(self, server: Instance, master: Instance, loss: Loss, mandate: Mandate) -> None:
        """By a rebuild, unless the extra transactions are only in its relay log."""
        key, way = server.key, way_back(server, master)
        last = await self._store.operations.latest(REBUILD, key)
        if last is not None and not last.is_successful and last.recovery_start_timestamp >= loss.at:
            if last.is_running:
                return
            raise ChangeRefusedError(f"its rebuild failed or was vetoed, and is not repeated; {way}")
        expendable, why = await expendable_transactions(self._store, loss)
        if later := extra_transactions(server, master) - parse_gtids(expendable, mariadb=server.is_mariadb):
            why = why or f"{later} may have been written after the failover"
            raise ChangeRefusedError(f"its extra transactions may have been acknowledged ({why}); {way}")
        if not extra_transactions(without_relay_log(server), master):
            await self.rejoin(OperationRequest(name=REJOIN, key=key, argument=expendable, by=_BY), mandate)
            return
        is_stopped = server.is_replica and server.applier_state is ThreadState.STOPPED
        if server.sql_delay_seconds or server.has_replication_filters or is_stopped:
            raise ChangeRefusedError(
                f"a delayed, filtered or stopped replica is rebuilt only on request; {way}"
            )
        request = OperationRequest(name=REBUILD, key=key, force=True, by=_BY)
        await self._rebuilds.request(request, mandate, expendable=expendable)

    async def _say(self, text: str, key: InstanceKey, cluster: str) -> None:
        """Once, and again when it changes."""
        if text == self._reported.get(key):
            return
        self._reported[key] = text
        await self._store.audit.add(AuditEntry(at=utc_now(), type="deposed", instance=key, message=text))
        self._observer.event("deposed", text, key, cluster)

    async def is_about_one(self, request: OperationRequest) -> bool:
        """Whether ``rejoin`` carries it out, and not ``OperationService`` alone."""
        if request.name not in _OF_ERRANT:
            return request.name == REJOIN
        return any(one.key == request.key for one in await self._store.clusters.deposed_masters())

    async def rejoin(
        self, request: OperationRequest, mandate: Mandate, *, dry_run: bool = False
    ) -> OperationResult:
        """Make it a replica of its cluster's master, or fix its errant GTIDs. Raises ChangeRefusedError."""
        key = request.key
        server = (await self._observer.fresh_view_of(key)).instance(key) or Instance(key=key)
        loss = await find_loss(self._store, server)
        if loss is None:
            raise ChangeRefusedError(
                f"{key} is not a deposed master, and did not miss a failover: `orchestray -c relocate` "
                "moves a replica"
            )

        async def view_of(others: tuple[InstanceKey, ...]) -> ClusterView:
            return await self._observer.fresh_view_of(loss.master, (key, *others))

        named = replace(request, other=loss.master, argument=request.argument or loss.had)
        result = await self._operations.run(named, mandate, view_of, dry_run=dry_run)
        if request.name == REJOIN and not dry_run and server.downtime_reason == LOST_IN_RECOVERY:
            await end_downtime(self._store.registrations, key, "it has rejoined its cluster")
            self._observer.changed((key,))
        return result
