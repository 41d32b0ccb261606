"""Deposed masters that answer again: fenced at once, then reported or made replicas (``RejoinPolicy``)."""

from __future__ import annotations

import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, replace
from typing import Any, Protocol

from services.config import Settings, settings_for
from services.execution.deposed import fence_deposed
from services.execution.fencing import is_fenced
from services.lifecycle.cluster_view import ClusterView, FreshViews
from services.lifecycle.errors import ChangeRefusedError
from services.mysql.session import Mandate
from services.operations.service import OperationService
from services.planning.operation import OperationResult
from services.planning.rejoin import REJOIN
from services.planning.request import OperationRequest
from services.policies.polling import login
from services.store.errors import StoreError
from services.store.store import Store
from services.store.times import utc_now
from services.topology.aliases import LOST_IN_RECOVERY
from services.topology.instance import Instance
from services.topology.keys import InstanceKey
from services.topology.records import AuditEntry
from services.topology.rejoining import own_transactions, way_back, why_not_comparable

__all__ = ["DeposedMasters"]

_BY = "RejoinPolicy"
_OF_ERRANT = frozenset({"gtid-errant-inject-empty", "gtid-errant-reset-master"})


class _Observer(FreshViews, Protocol):
    def event(self, kind: str, message: str, instance: InstanceKey, cluster: str) -> None: ...

    def changed(self, keys: tuple[InstanceKey, ...]) -> None: ...


@dataclass(slots=True)
class _Return:
    """What was done about one deposed master that answers. Times are of the monotonic clock."""

    not_before: float = 0.0
    pause: float = 0.0
    is_running: bool = False
    reported: str = ""


class DeposedMasters:
    """Belongs to the leader's event loop. ``spawn`` runs a task in the background."""

    def __init__(
        self,
        store: Store,
        settings: Callable[[], Settings],
        observer: _Observer,
        operations: OperationService,
        spawn: Callable[[Coroutine[Any, Any, None]], None],
    ) -> None:
        self._store = store
        self._settings = settings
        self._observer = observer
        self._operations = operations
        self._spawn = spawn
        self._fencing: set[InstanceKey] = set()
        self._returns: dict[InstanceKey, _Return] = {}

    async def answered(self, instance: Instance, mandate: Mandate) -> None:
        """Make it read-only, first of all (rule 12 of docs/recovery.md). Raises StoreError."""
        key = instance.key
        if key in self._fencing:
            return
        self._fencing.add(key)
        try:
            message = await fence_deposed(instance, login(self._settings()), mandate, self._store)
        finally:
            self._fencing.discard(key)
        if message:
            self._observer.event("deposed", message, key, "")
            self._observer.changed((key,))
        elif is_fenced(instance) and not instance.is_replica:
            self._have_return(key, mandate)

    def _have_return(self, key: InstanceKey, mandate: Mandate) -> None:
        """Once it is seen to be fenced; again after a pause that grows, while it is not a replica."""
        settings = self._settings()
        if settings.RejoinPolicy == "none" and not settings.ClusterSettings:
            return
        known, now = self._returns.setdefault(key, _Return()), time.monotonic()
        if known.is_running or now < known.not_before:
            return
        known.pause = min(max(1.0, 2 * known.pause), float(settings.RecoveryRetryMaxSeconds))
        known.is_running = True
        self._spawn(self._return(key, known, mandate))

    async def _return(self, key: InstanceKey, known: _Return, mandate: Mandate) -> None:
        try:
            request = await self._to_its_master(OperationRequest(name=REJOIN, key=key, by=_BY))
            view = await self._observer.fresh_view_of(request.other, (key,))
            old = view.instance(key)
            if old is None or not old.is_last_check_valid or old.is_replica:
                return
            policy = settings_for(self._settings(), view.cluster.name, view.cluster.alias).RejoinPolicy
            if policy == "none":
                return
            if policy == "auto" and await self._may_rejoin(view, request):
                await self.rejoin(request, mandate)
                known.pause = 1.0
            else:
                await self._report(view, request, known)
        except ChangeRefusedError as error:
            if not await self._is_replica(key):
                await self._say(f"{key} does not rejoin by itself: {error}", key, "", known)
        finally:
            known.is_running, known.not_before = False, time.monotonic() + known.pause

    async def _is_replica(self, key: InstanceKey) -> bool:
        """Perhaps by now: the rejoin that an earlier term began was completed, or a person was faster."""
        old = (await self._observer.fresh_view_of(key)).instance(key)
        return old is not None and old.is_replica

    async def _may_rejoin(self, view: ClusterView, request: OperationRequest) -> bool:
        """It has nothing of its own, and nobody has switched recoveries off or wants it left alone."""
        old, new = view.instance(request.key), view.instance(request.other)
        if old is None or new is None or why_not_comparable(old, new) or own_transactions(old, new):
            return False
        if old.maintenance or (old.is_downtimed and old.downtime_reason != LOST_IN_RECOVERY):
            return False
        off = await self._store.registrations.recoveries_off(utc_now())
        return not any(one.cluster_id in ("", view.cluster.id) for one in off)

    async def _report(self, view: ClusterView, request: OperationRequest, known: _Return) -> None:
        old, new = view.instance(request.key), view.instance(request.other)
        if old is not None and new is not None and new.is_last_check_valid:
            await self._say(way_back(old, new), old.key, view.cluster.name, known)

    async def _say(self, text: str, key: InstanceKey, cluster: str, known: _Return) -> None:
        """Once, and again when it changes."""
        if text == known.reported:
            return
        known.reported = text
        await self._store.audit.add(AuditEntry(at=utc_now(), type="deposed", instance=key, message=text))
        self._observer.event("deposed", text, key, cluster)

    async def is_about_one(self, request: OperationRequest) -> bool:
        """Whether ``rejoin`` carries it out, and not ``OperationService`` alone. Raises StoreError."""
        if request.name not in _OF_ERRANT:
            return request.name == REJOIN
        return any(one.key == request.key for one in await self._store.clusters.deposed_masters())

    async def rejoin(
        self, request: OperationRequest, mandate: Mandate, *, dry_run: bool = False
    ) -> OperationResult:
        """Make it a replica of its cluster's master, or what only it has harmless. Raises
        ChangeRefusedError."""
        named = await self._to_its_master(request)

        async def view_of(others: tuple[InstanceKey, ...]) -> ClusterView:
            return await self._observer.fresh_view_of(named.other, (named.key, *others))

        return await self._operations.run(named, mandate, view_of, dry_run=dry_run)

    async def _to_its_master(self, request: OperationRequest) -> OperationRequest:
        try:
            deposed = await self._store.clusters.deposed_masters()
            masters = {one.id: one.master_key for one in await self._store.clusters.load()}
        except StoreError as error:
            raise ChangeRefusedError(f"nothing was done: {error}") from None
        found = [one for one in deposed if one.key == request.key and one.cluster_id in masters]
        if not found:
            raise ChangeRefusedError(
                f"{request.key} is not a deposed master: `orchestray -c relocate` moves a replica"
            )
        latest = found[-1]
        return replace(request, other=masters[latest.cluster_id], argument=latest.executed_gtid_set)
