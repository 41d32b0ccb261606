"""Maintains the topology incrementally, recomputing only the parts that have changed.

There are three kinds of change. Routine progress (positions, lag, poll time) updates only the server itself.
A state change recomputes the placement of all linked servers. The passage of time updates servers that have
not been polled recently. The result always equals that of `services.model.topology.tree.derive`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from itertools import chain

from services.model.cluster import Cluster, ClusterIdentity
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.aliases import AliasResolver
from services.model.topology.ancestry import differ_only_in
from services.model.topology.change_log import ChangeLog
from services.model.topology.deadlines import Deadlines
from services.model.topology.links import Links
from services.model.topology.places import (
    LinkedServers,
    Placement,
    TreePolicy,
    compute_placements,
    errant_gtids_of,
    next_change,
    placement_inputs,
    with_derived_fields,
)
from services.model.topology.snapshot import Topology, TopologyChanges


class LiveTopology:
    """The current topology of the caller's live mapping of instances. Call ``changed`` after each update.

    ``instances`` logs the keys of changed servers, and ``restated`` those that may have changed in more than
    their `ROUTINE_FIELDS`. ``clusters`` logs the names of the clusters whose structure may have changed.
    """

    def __init__(self, known: Mapping[InstanceKey, Instance], policy: TreePolicy) -> None:
        self.instances: ChangeLog[InstanceKey] = ChangeLog()
        self.restated: ChangeLog[InstanceKey] = ChangeLog()
        self.clusters: ChangeLog[str] = ChangeLog()
        self._known = known
        self._policy = policy
        self._identities: dict[str, ClusterIdentity] = {}
        self._identities_of: dict[InstanceKey, frozenset[str]] = {}
        """The cluster ids, indexed by the keys of their current and deposed masters."""
        self._links = Links(known)
        self._linked: dict[InstanceKey, LinkedServers] = {}
        self._aliases = AliasResolver()
        self._deadlines = Deadlines()
        self._snapshot = Topology({}, (), 0.0)
        self._needs_placement: set[InstanceKey] = set()
        self._changed: set[InstanceKey] = set()
        self._progressed: set[InstanceKey] = set()

    # updates

    @property
    def policy(self) -> TreePolicy:
        return self._policy

    @policy.setter
    def policy(self, policy: TreePolicy) -> None:
        if policy != self._policy:
            self._policy = policy
            self._needs_placement.update(self._known)

    def changed(self, before: Instance | None, after: Instance) -> None:
        """Record that a server has changed. ``before`` is None for a newly discovered server."""
        if before is None or placement_inputs(before) != placement_inputs(after):
            self._links.put(after)
            self._needs_placement.add(after.key)
        else:
            self._changed.add(after.key)

    def progressed(self, key: InstanceKey) -> None:
        """Record that only the `ROUTINE_FIELDS` of a server have changed."""
        self._progressed.add(key)

    def removed(self, key: InstanceKey) -> None:
        self._links.remove(key)
        self._needs_placement.add(key)

    def set_identity(self, cluster_id: str, identity: ClusterIdentity | None) -> None:
        """Add or replace the identity of a cluster, or remove it if ``identity`` is None."""
        before = self._identities.pop(cluster_id, None)
        if identity is not None:
            self._identities[cluster_id] = identity
        if identity == before:
            return
        keys = _master_keys(identity)
        for key in _master_keys(before) | keys:
            ids = self._identities_of.pop(key, frozenset()) - {cluster_id}
            if key in keys:
                ids |= {cluster_id}
            if ids:
                self._identities_of[key] = ids
            self._needs_placement.update({key, *self._links.replicas_of(key)})

    # queries

    def replicas_of(self, key: InstanceKey) -> tuple[InstanceKey, ...]:
        """Return the servers that have the given server as their source or group primary."""
        return self._links.replicas_of(key)

    def listing(self, key: InstanceKey) -> tuple[InstanceKey, ...]:
        """Return the servers that list the given address among their replicas."""
        return self._links.listing(key)

    def identities_of(self, key: InstanceKey) -> frozenset[str]:
        """Return the ids of the clusters that have this server as their master or as a deposed one."""
        return self._identities_of.get(key, frozenset())

    @property
    def last(self) -> Topology:
        """Return the topology computed by the last call of `at`."""
        return self._snapshot

    def at(self, now: float) -> Topology:
        """Apply the pending changes and return the topology as of the given time."""
        try:
            return self._update(now)
        except BaseException:
            self._reset()
            raise

    def _reset(self) -> None:
        """Discard all derived state after an error, so that the next update recomputes everything."""
        before, self._snapshot = self._snapshot, Topology({}, (), 0.0)
        self._linked, self._aliases, self._deadlines = {}, AliasResolver(), Deadlines()
        self._needs_placement = set(self._known)
        self.instances.note(before.instances)
        self.restated.note(before.instances)
        self.clusters.note(cluster.name for cluster in before.clusters)

    def _update(self, now: float) -> Topology:
        due = self._deadlines.take_due(now)
        if not (self._needs_placement or self._changed or self._progressed or due):
            if now != self._snapshot.now:
                self._snapshot = self._snapshot.after(TopologyChanges(now=now, instances={}))
            return self._snapshot
        before = self._snapshot
        placed = self._recompute_placements() if self._needs_placement else _PlacementChanges()
        restated = {*self._changed, *self._needs_placement, *placed.keys}
        moved = self._progressed.union(due, restated)
        self._needs_placement, self._changed, self._progressed = set(), set(), set()
        changed: dict[InstanceKey, Instance] = {}
        errant: set[InstanceKey] = set()
        for key in moved:
            if (linked := self._linked.get(key)) is None or (place := linked.places.get(key)) is None:
                continue
            old, new = before.instances.get(key), self._derive_instance(key, place, now)
            changed[key] = new
            if old is None or old.gtid_errant != new.gtid_errant:
                restated.add(key)
            if replicas := linked.below.get(key):
                errant.update(self._with_other_errant_gtids(replicas, linked, old, new))
        for key in errant - moved:
            changed[key] = self._derive_instance(key, self._linked[key].places[key], now)
        changes = TopologyChanges(
            now=now, instances=changed, gone=placed.gone, clusters=placed.clusters, ended=placed.ended
        )
        self._snapshot = before.after(changes)
        self.instances.note(chain(changed, changes.gone))
        if restated or errant or changes.gone:
            self.restated.note(chain(restated, errant, changes.gone))
        if placed.names:
            self.clusters.note(placed.names)
        return self._snapshot

    def _derive_instance(self, key: InstanceKey, place: Placement, now: float) -> Instance:
        instance = self._known[key]
        self._deadlines.set(key, next_change(instance, self._policy, now))
        return with_derived_fields(instance, place, self._known, self._policy, now)

    def _with_other_errant_gtids(
        self, replicas: Sequence[InstanceKey], linked: LinkedServers, old: Instance | None, source: Instance
    ) -> Iterator[InstanceKey]:
        """Yield the replicas whose errant transactions have changed because their source's GTID set has."""
        if old is not None and old.executed_gtid_set == source.executed_gtid_set:
            return
        ancestors = frozenset.intersection(*(linked.places[key].ancestors for key in replicas))
        if old is not None and differ_only_in(old.executed_gtid_set, source.executed_gtid_set, ancestors):
            return
        for key in replicas:
            before = self._snapshot.instances.get(key)
            if before is None or before.gtid_errant != errant_gtids_of(
                self._known[key], linked.places[key], self._known
            ):
                yield key

    def _recompute_placements(self) -> _PlacementChanges:
        """Recompute the placement of all servers that are or were linked to a server whose state changed."""
        former: dict[int, LinkedServers] = {}
        linked: list[LinkedServers] = []
        done: set[InstanceKey] = set()
        pending = set(self._needs_placement)
        while pending:
            key = pending.pop()
            was_linked = self._linked.get(key)
            if was_linked is not None and id(was_linked) not in former:
                former[id(was_linked)] = was_linked
                pending |= was_linked.keys
            if key in self._known and key not in done:
                keys = self._links.linked_with(key)
                linked.append(self._place_linked_servers(keys))
                done |= keys
                pending |= keys
        before = {key: place for group in former.values() for key, place in group.places.items()}
        after = {key: place for group in linked for key, place in group.places.items()}
        for key in chain.from_iterable(group.keys for group in former.values()):
            del self._linked[key]
        for group in linked:
            self._linked.update(dict.fromkeys(group.keys, group))
        ended = [claim for group in former.values() for claim in group.claims]
        new = [claim for group in linked for claim in group.claims]
        clusters = self._aliases.replace(ended, new)
        return _PlacementChanges(
            keys={key for key, place in after.items() if before.get(key) != place},
            gone=before.keys() - after.keys(),
            clusters=[
                cluster
                for name, cluster in clusters.items()
                if self._snapshot.cluster_by_name(name) != cluster
            ],
            ended={claim.cluster.name for claim in ended} - clusters.keys(),
            names={claim.cluster.name for claim in chain(ended, new)} | clusters.keys(),
        )

    def _place_linked_servers(self, keys: Collection[InstanceKey]) -> LinkedServers:
        instances = [self._known[key] for key in keys]
        named = {*keys, *(instance.master_key for instance in instances)}
        ids = {cluster_id for key in named for cluster_id in self._identities_of.get(key, ())}
        return compute_placements(
            instances, [self._identities[cluster_id] for cluster_id in ids], self._policy
        )


@dataclass(frozen=True, slots=True)
class _PlacementChanges:
    keys: Set[InstanceKey] = frozenset()
    """The servers whose placement has changed."""
    gone: Set[InstanceKey] = frozenset()
    """The servers that have left the topology, because they were forgotten or are duplicate names."""
    clusters: Collection[Cluster] = ()
    """The new and changed clusters."""
    ended: Collection[str] = ()
    names: Collection[str] = ()
    """The names of all recomputed clusters, and of others that gained or lost an alias as a result."""


def _master_keys(identity: ClusterIdentity | None) -> Set[InstanceKey]:
    return set() if identity is None else {identity.master_key, *identity.deposed}
