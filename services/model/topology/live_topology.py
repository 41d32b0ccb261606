"""The topology of servers that change: what did not change is not computed again.

Three kinds of changes differ in what they cost. A server that merely works (positions, lag, the time of its
last poll) is shown anew, alone. If the state of a server changes, the places of all that are linked with it
are computed again. Time that passes changes servers that were not polled for a while. In each case the result
is that of `services.model.topology.tree.derive`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Set
from dataclasses import dataclass
from itertools import chain

from services.model.cluster import Cluster, ClusterIdentity
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.aliases import AliasContest
from services.model.topology.change_log import ChangeLog
from services.model.topology.deadlines import Deadlines
from services.model.topology.links import Links
from services.model.topology.places import (
    LinkedServers,
    Place,
    TreePolicy,
    errant_of,
    next_change,
    place,
    shown,
    state_of,
)
from services.model.topology.snapshot import Topology, TopologyChanges

__all__ = ["LiveTopology"]


class LiveTopology:
    """``known`` are the instances of the caller, as they are at each call: call ``changed`` after a change.

    ``instances`` logs which have changed in the topology, ``clusters`` the names of those whose servers may
    have other places.
    """

    def __init__(self, known: Mapping[InstanceKey, Instance], policy: TreePolicy) -> None:
        self.instances: ChangeLog[InstanceKey] = ChangeLog()
        self.clusters: ChangeLog[str] = ChangeLog()
        self._known = known
        self._policy = policy
        self._identities: dict[str, ClusterIdentity] = {}
        self._identities_of: dict[InstanceKey, frozenset[str]] = {}
        """By master and deposed masters."""
        self._links = Links(known)
        self._linked: dict[InstanceKey, LinkedServers] = {}
        self._aliases = AliasContest()
        self._ages = Deadlines()
        self._shown = Topology({}, (), 0.0)
        self._misplaced: set[InstanceKey] = set()
        self._moved: set[InstanceKey] = set()

    # what changes it

    @property
    def policy(self) -> TreePolicy:
        return self._policy

    @policy.setter
    def policy(self, policy: TreePolicy) -> None:
        if policy != self._policy:
            self._policy = policy
            self._misplaced.update(self._known)

    def changed(self, before: Instance | None, after: Instance) -> None:
        """A known server was ``before``; None if it was not known."""
        if before is None or state_of(before) != state_of(after):
            self._links.put(after)
            self._misplaced.add(after.key)
        else:
            self._moved.add(after.key)

    def removed(self, key: InstanceKey) -> None:
        self._links.remove(key)
        self._misplaced.add(key)

    def set_identities(self, identities: Iterable[ClusterIdentity]) -> None:
        before, self._identities = self._identities, {identity.id: identity for identity in identities}
        changed = [
            identity
            for old, new in ((before, self._identities), (self._identities, before))
            for identity in old.values()
            if new.get(identity.id) != identity
        ]
        if not changed:
            return
        of: defaultdict[InstanceKey, set[str]] = defaultdict(set)
        for identity in self._identities.values():
            for key in _named_by(identity):
                of[key].add(identity.id)
        self._identities_of = {key: frozenset(ids) for key, ids in of.items()}
        for key in chain.from_iterable(map(_named_by, changed)):
            self._misplaced.update({key, *self._links.replicas_of(key)})

    # what it is

    def replicas_of(self, key: InstanceKey) -> tuple[InstanceKey, ...]:
        """Servers that name this one as their source, or as the primary of their group."""
        return self._links.replicas_of(key)

    def identities_of(self, key: InstanceKey) -> frozenset[str]:
        """Return the ids of the clusters that have this server as their master or as a deposed one."""
        return self._identities_of.get(key, frozenset())

    @property
    def last(self) -> Topology:
        """As of the last call of `at`."""
        return self._shown

    def at(self, now: float) -> Topology:
        """The topology as of ``now``."""
        try:
            return self._brought_to(now)
        except BaseException:
            self._begin_again()
            raise

    def _begin_again(self) -> None:
        """After an error it is not known what was done: compute everything the next time."""
        before, self._shown = self._shown, Topology({}, (), 0.0)
        self._linked, self._aliases, self._ages = {}, AliasContest(), Deadlines()
        self._misplaced = set(self._known)
        self.instances.note(before.instances)
        self.clusters.note(cluster.name for cluster in before.clusters)

    def _brought_to(self, now: float) -> Topology:
        due = self._ages.take_due(now)
        if not (self._misplaced or self._moved or due):
            if now != self._shown.now:
                self._shown = self._shown.after(TopologyChanges(now=now, instances={}))
            return self._shown
        before = self._shown
        placed = self._place() if self._misplaced else _Placed()
        moved = {*self._moved, *due, *self._misplaced}
        self._misplaced, self._moved = set(), set()
        changed = {
            key: self._show(key, linked.places[key], now)
            for key in moved | placed.keys | self._with_other_errant(moved)
            if (linked := self._linked.get(key)) is not None and key in linked.places
        }
        changes = TopologyChanges(
            now=now,
            instances=changed,
            gone=placed.gone,
            clusters=placed.clusters,
            ended=placed.ended,
        )
        self._shown = before.after(changes)
        self.instances.note(chain(changed, changes.gone))
        if placed.names:
            self.clusters.note(placed.names)
        return self._shown

    def _show(self, key: InstanceKey, place: Place, now: float) -> Instance:
        instance = self._known[key]
        self._ages.set(key, next_change(instance, self._policy, now))
        return shown(instance, place, self._known, self._policy, now)

    def _with_other_errant(self, sources: Iterable[InstanceKey]) -> set[InstanceKey]:
        """Replicas whose errant transactions are others now, because the source has other transactions."""
        found = set()
        for source in sources:
            linked = self._linked.get(source)
            if linked is None:
                continue
            for key in linked.below.get(source, ()):
                before = self._shown.instances.get(key)
                errant = errant_of(self._known[key], linked.places[key], self._known)
                if before is None or before.gtid_errant != errant:
                    found.add(key)
        return found

    def _place(self) -> _Placed:
        """Compute the places again of all that were or are linked with a misplaced server."""
        former: dict[int, LinkedServers] = {}
        linked: list[LinkedServers] = []
        done: set[InstanceKey] = set()
        open_ends = set(self._misplaced)
        while open_ends:
            key = open_ends.pop()
            was_linked = self._linked.get(key)
            if was_linked is not None and id(was_linked) not in former:
                former[id(was_linked)] = was_linked
                open_ends |= was_linked.keys
            if key in self._known and key not in done:
                keys = self._links.linked_with(key)
                linked.append(self._place_linked(keys))
                done |= keys
                open_ends |= keys
        before = {key: place for one in former.values() for key, place in one.places.items()}
        after = {key: place for one in linked for key, place in one.places.items()}
        for key in chain.from_iterable(one.keys for one in former.values()):
            del self._linked[key]
        for one in linked:
            self._linked.update(dict.fromkeys(one.keys, one))
        ended = [claim for one in former.values() for claim in one.claims]
        new = [claim for one in linked for claim in one.claims]
        clusters = self._aliases.replace(ended, new)
        return _Placed(
            keys={key for key, place in after.items() if before.get(key) != place},
            gone=before.keys() - after.keys(),
            clusters=[one for name, one in clusters.items() if self._shown.cluster_by_name(name) != one],
            ended={claim.cluster.name for claim in ended} - clusters.keys(),
            names={claim.cluster.name for claim in chain(ended, new)} | clusters.keys(),
        )

    def _place_linked(self, keys: Collection[InstanceKey]) -> LinkedServers:
        instances = [self._known[key] for key in keys]
        named = {*keys, *(instance.master_key for instance in instances)}
        ids = {one for key in named for one in self._identities_of.get(key, ())}
        return place(instances, [self._identities[one] for one in ids], self._policy)


@dataclass(frozen=True, slots=True)
class _Placed:
    """What has changed by computing places again."""

    keys: Set[InstanceKey] = frozenset()
    """Servers that have another place."""
    gone: Set[InstanceKey] = frozenset()
    """Servers that are not shown any more: they are not known, or only another name of a known one."""
    clusters: Collection[Cluster] = ()
    """Those that are new or different."""
    ended: Collection[str] = ()
    names: Collection[str] = ()
    """Of all clusters whose servers were placed, and of others that got or lost an alias by that."""


def _named_by(identity: ClusterIdentity) -> Iterable[InstanceKey]:
    return identity.master_key, *identity.deposed
