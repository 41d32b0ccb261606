"""All clusters with their states, kept until something changes: many pages and streams read the same one."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from services.analysis import ReplicationAnalysis
from services.host.times import utc_now
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.recoveries import NOT_MASTER_RECOVERY, OPERATION, Recovery
from services.model.records.registrations import RecoveriesOff
from services.model.topology.tree import Cluster, Topology
from services.monitoring.measuring.past import Past
from services.node.interface import Node
from services.planning.operations.kinds import kind_of
from services.recovery.failover.outlook import Holding, Outlook, hindrances
from services.recovery.failover.outlooks import Outlooks
from services.store.errors import StoreError
from services.store.recoveries import RecoveryFilter
from services.views.clusters import ClusterFacts, State, state_of, worst_lag
from services.views.headline import Health
from services.views.servers import Context, ServerStatus, status_of
from services.views.succession import Protection, Succession, protection_of, succession_of
from services.views.words import Names

__all__ = ["ClusterLine", "Overview", "Overviews", "holding_of", "names_of"]

_STORE_SECONDS = 1.0
"""What the store holds is read again after so long,"""
_RUNNING_SECONDS = 0.2
"""or after so long while a recovery runs."""
_PATIENCE_SECONDS = 0.5
"""An answer waits no longer for the store, and then shows what is known."""
_TURN_SECONDS = 0.005


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterLine:
    """A cluster as the page shows it."""

    cluster: Cluster
    servers: tuple[Instance, ...]
    """With those that were left behind with an old master."""
    old_masters: frozenset[InstanceKey]
    master: Instance | None
    statuses: Mapping[InstanceKey, ServerStatus]
    state: State
    succession: Succession
    protection: Protection
    outlook: Outlook
    about: Context
    lag_seconds: int | None
    lag_trend: Sequence[int | None]
    recoveries_off: RecoveriesOff | None
    """Recoveries of this cluster alone are switched off."""
    made_at: float
    """In seconds since 1970."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Overview:
    lines: tuple[ClusterLine, ...]
    """The worst first, then by alias."""
    names: Names
    holding: Holding
    unacknowledged: tuple[Recovery, ...] = ()
    """The newest ones, of failures."""

    def line_of(self, cluster: Cluster) -> ClusterLine | None:
        """Also for a fragment, which is shown with its cluster."""
        for line in self.lines:
            if line.cluster.name == cluster.name:
                return line
        same = (line for line in self.lines if cluster.id and line.cluster.id == cluster.id)
        return next(same, None)


@dataclass(frozen=True, slots=True)
class _Stored:
    """What the store holds about recoveries."""

    holding: tuple[Recovery, ...] = ()
    unacknowledged: tuple[Recovery, ...] = ()
    found: Holding = field(default_factory=Holding)


async def holding_of(node: Node) -> Holding:
    """What could hold a recovery back now."""
    holding = _holding(node, Holding())
    try:
        recoveries = await node.store.recoveries.holding(utc_now())
        off = await node.store.registrations.recoveries_off(utc_now())
    except StoreError as error:
        return replace(holding, store_error=str(error))
    return replace(holding, recoveries=recoveries, off=off)


def _holding(node: Node, stored: Holding) -> Holding:
    return replace(
        stored,
        acting=node.acting().node,
        enabled=node.global_recoveries_enabled,
        not_acted_upon={one.analyzed_instance_key: one.obstacles for one in node.analysis},
    )


def names_of(node: Node) -> Names:
    settings = node.settings
    return Names(
        node.topology.instances,
        without=settings.RemoveTextFromHostnameDisplay,
        default_port=settings.DefaultInstancePort,
    )


class Overviews:
    """Of one process and one node."""

    def __init__(self, outlooks: Outlooks) -> None:
        self._outlooks = outlooks
        self._lock = asyncio.Lock()
        self._stored, self._read_at, self._read_seq = _Stored(), 0.0, -1
        self._reading: asyncio.Task[None] | None = None
        self._made_of: tuple[object, ...] = ()
        self._made: Overview | None = None
        self._names: tuple[object, Names] = (None, Names(()))

    async def of(self, node: Node) -> Overview:
        """The present one. Others get their turn while it is made."""
        async with self._lock:
            stored = await self._stored_now(node)
            topology, analysis, settings = node.topology, node.analysis, node.settings
            minute = int(time.time() // 60)
            enabled, acting = node.global_recoveries_enabled, node.acting().node
            made_of = (topology, analysis, settings, stored, minute, enabled, acting)
            if self._made is None or not _same(made_of, self._made_of):
                self._made = await self._make(node, topology, analysis, stored)
                self._made_of = made_of
            return self._made

    async def _stored_now(self, node: Node) -> _Stored:
        """The same object while nothing differs. A store that hangs delays one answer, and not for long."""
        seconds = _RUNNING_SECONDS if any(one.is_running for one in self._stored.holding) else _STORE_SECONDS
        is_fresh = time.monotonic() - self._read_at < seconds and node.events.last_seq == self._read_seq
        if not is_fresh and (self._reading is None or self._reading.done()):
            self._reading = asyncio.ensure_future(self._read(node))
            await asyncio.wait({self._reading}, timeout=_PATIENCE_SECONDS)
        return self._stored

    async def _read(self, node: Node) -> None:
        seq, found = node.events.last_seq, await holding_of(node)
        unacknowledged = self._stored.unacknowledged
        if not found.store_error:
            try:
                which = RecoveryFilter(unacknowledged=True, failures=True)
                unacknowledged = await node.store.recoveries.page(which, now=utc_now())
            except StoreError as error:
                found = replace(found, store_error=str(error))
        stored = _Stored(tuple(found.recoveries), unacknowledged, replace(found, not_acted_upon={}))
        if stored != self._stored:
            self._stored = stored
        self._read_at, self._read_seq = time.monotonic(), seq

    def _names_of(self, node: Node, topology: Topology) -> Names:
        made_of = (topology.clusters, node.settings)
        if not isinstance(self._names[0], tuple) or not _same(made_of, self._names[0]):
            self._names = made_of, names_of(node)
        return self._names[1]

    async def _make(
        self, node: Node, topology: Topology, analysis: Iterable[ReplicationAnalysis], stored: _Stored
    ) -> Overview:
        names = self._names_of(node, topology)
        findings = {one.analyzed_instance_key: one for one in analysis}
        holding = _holding(node, stored.found)
        by_cluster: defaultdict[str, list[Recovery]] = defaultdict(list)
        for one in _newest(stored):
            by_cluster[one.analysis_entry.cluster_id].append(one)
        fragments: defaultdict[str, list[Cluster]] = defaultdict(list)
        whole = {cluster.id for cluster in topology.clusters if cluster.id and not cluster.is_fragment}
        for cluster in topology.clusters:
            if cluster.is_fragment and cluster.id in whole:
                fragments[cluster.id].append(cluster)
        about = Context(
            name=names,
            now=utc_now(),
            reasonable_lag_seconds=node.settings.ReasonableReplicationLagSeconds,
            findings=findings,
            stopped_at=node.past.stopped_at,
        )
        lines, began = list[ClusterLine](), time.monotonic()
        for supposed in await self._outlooks.all_of(topology, node.settings):
            cluster = supposed.cluster
            if cluster.is_fragment and cluster.id in whole:
                continue
            outlook = hindrances(supposed, node.settings, holding)
            left = fragments[cluster.id] if cluster.id else []
            recoveries = by_cluster[cluster.id] if cluster.id else []
            lines.append(
                _line(
                    outlook,
                    about,
                    topology=topology,
                    past=node.past,
                    fragments=left,
                    recoveries=recoveries,
                    off=next((one for one in holding.off if one.cluster_id == cluster.id != ""), None),
                    names=names,
                )
            )
            if time.monotonic() - began > _TURN_SECONDS:
                await asyncio.sleep(0)
                began = time.monotonic()
        lines.sort(key=lambda line: (line.state.health.rank, line.cluster.alias, line.cluster.name))
        return Overview(
            lines=tuple(lines), names=names, holding=holding, unacknowledged=stored.unacknowledged
        )


def _newest(stored: _Stored) -> list[Recovery]:
    """Of failures and takeovers, each once; the newest first."""
    by_uid = {one.uid: one for one in (*stored.holding, *stored.unacknowledged)}
    return sorted(by_uid.values(), key=lambda one: -one.id)


def _line(
    outlook: Outlook,
    about: Context,
    *,
    topology: Topology,
    past: Past,
    fragments: Sequence[Cluster],
    recoveries: Sequence[Recovery],
    off: RecoveriesOff | None,
    names: Names,
) -> ClusterLine:
    """``fragments``: servers that were left behind with old masters of the cluster."""
    cluster, master = outlook.supposed.cluster, outlook.supposed.master
    running = next((one for one in recoveries if _replaces_master(one)), None)
    if running is not None:
        about = replace(about, held_by=running.analysis_entry.analyzed_instance_key)
    old_masters = frozenset(one.master_key for one in fragments)
    members = (
        *topology.instances_of(cluster),
        *(one for each in fragments for one in topology.instances_of(each)),
    )
    servers = tuple(sorted(members, key=lambda one: one.key)) if fragments else members
    statuses = {one.key: status_of(one, about, is_old_master=one.key in old_masters) for one in servers}
    succession = succession_of(outlook, topology, names, about.now)
    facts = ClusterFacts(
        cluster=cluster,
        servers=servers,
        master=master,
        statuses=statuses,
        succession=succession,
        recoveries=recoveries,
        about=about,
        name=names,
    )
    state = state_of(facts)
    if state.health is Health.NO_MASTER:
        succession = Succession(
            outcome="none", name="Needs action", reason="restore the master, or force a failover"
        )
    elif state.health is Health.RECOVERING:
        succession = Succession(outcome="safe", name="A replica", reason="is taking over")
    return ClusterLine(
        cluster=cluster,
        servers=servers,
        old_masters=old_masters,
        master=master,
        statuses=statuses,
        state=state,
        succession=succession,
        protection=protection_of(master, topology.replicas_of(cluster.master_key)),
        outlook=outlook,
        about=about,
        lag_seconds=None if state.health is Health.NO_MASTER else worst_lag(facts),
        lag_trend=past.trend(cluster.instance_keys, time.time()),
        recoveries_off=off,
        made_at=time.time(),
    )


def _replaces_master(recovery: Recovery) -> bool:
    if not recovery.is_running or kind_of(recovery.type).is_takeover:
        return False
    return recovery.recovery_type not in (OPERATION, NOT_MASTER_RECOVERY)


def _same(one: tuple[object, ...], other: tuple[object, ...]) -> bool:
    return len(one) == len(other) and all(
        new is old or (isinstance(new, (str, int)) and new == old)
        for new, old in zip(one, other, strict=True)
    )
