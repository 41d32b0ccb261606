"""The known instances under their own names: one server that is reached under several names is one instance.

What is registered, stored or looked up is shown here; `services.monitoring.inventory` merges what polls find.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Set
from dataclasses import replace

from services.model.classification import classified
from services.model.cluster import ClusterIdentity
from services.model.instance import Instance, Observation
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.topology.duplicate_names import possible_duplicates
from services.model.topology.name_table import NameTable, mentions_host, with_known_names
from services.monitoring.known_instances import KnownInstances
from services.monitoring.policy import InventoryPolicy
from services.monitoring.poll_times import PollTimes
from services.monitoring.transport.report_exchange import ReportReader

__all__ = ["NamedInstances"]

_DUPLICATES_SECONDS = 60.0
"""A restart of a server may make it look like another one, and is no change of its state."""


class NamedInstances:
    """``is_judged`` is whether problems of a server are reported."""

    def __init__(self, policy: InventoryPolicy, is_judged: Callable[[InstanceKey], bool]) -> None:
        self._policy = policy
        self._known = KnownInstances(policy.tree, policy.analysis, is_judged)
        self._instances = self._known.all
        self._reports = ReportReader()
        self._identities: dict[str, ClusterIdentity] = {}
        self._names = NameTable(policy.names)
        self._renames: list[tuple[InstanceKey, InstanceKey]] = []
        self.polls = PollTimes(self._instances, self._known.unpolled, policy)
        self._duplicates: tuple[int, float, tuple[tuple[Instance, ...], ...]] = (-1, 0.0, ())
        """For which state of the topology they were computed, and until when that counts."""

    @property
    def policy(self) -> InventoryPolicy:
        return self._policy

    @policy.setter
    def policy(self, policy: InventoryPolicy) -> None:
        if policy.names != self._policy.names:
            self._names.policy = policy.names
            self.reset_names()
        self._policy = self.polls.policy = policy
        self._known.topology.policy, self._known.analysis.policy = policy.tree, policy.analysis
        for instance in list(self._instances.values()):
            self._set(instance)

    @property
    def names(self) -> NameTable:
        return self._names

    def possible_duplicates(self, now: float) -> tuple[tuple[Instance, ...], ...]:
        """Groups of instances that may be one server under several names."""
        placed, until, groups = self._duplicates
        if placed != self._known.topology.clusters.number or now >= until:
            groups = possible_duplicates(self._instances.values())
            self._duplicates = self._known.topology.clusters.number, now + _DUPLICATES_SECONDS, groups
        return groups

    def take_renames(self) -> tuple[tuple[InstanceKey, InstanceKey], ...]:
        """Servers that look-ups have renamed since the last call: the name before, and the new one."""
        renames, self._renames = tuple(self._renames), []
        return renames

    def add_name(self, endpoint: InstanceKey, own: InstanceKey, now: float) -> None:
        """Both names lead to one server: only ``own`` is known from now on, and ``endpoint`` means it."""
        if endpoint != own and endpoint in self._instances:
            self._renames.append((endpoint, own))
            self._move(endpoint, own, now)
            return
        before = self._names.names_of(own)
        self._names.add_name(endpoint, own, now)
        after = self._names.names_of(own)
        if after != before:
            self._show_names_of({own.hostname, *(name.hostname for name in (endpoint, *before, *after))})

    def _show_names_of(self, hosts: Set[str]) -> None:
        """Names of these hosts lead elsewhere, or are new: change the instances that have them."""
        for instance in [one for one in self._instances.values() if mentions_host(one, hosts)]:
            self._set(instance)

    def claim_names(self, names: Mapping[str, str]) -> None:
        """Registered names, each with its host. One counts once it was seen to lead there."""
        if not names:
            self._names.set_claims({})
            return
        by_host: defaultdict[str, list[str]] = defaultdict(list)
        for name, host in names.items():
            by_host[host].append(name)
        claims = {
            InstanceKey(name, own.port): own
            for own in self._instances
            for name in by_host.get(own.hostname, ())
        }
        self._names.set_claims({key: own for key, own in claims.items() if key not in self._instances})

    def reset_names(self) -> None:
        self._names.reset()
        for instance in list(self._instances.values()):
            self._set(replace(instance, also_known_as=()) if instance.also_known_as else instance)

    def _renamed(self, seen: Observation, own: InstanceKey, now: float) -> Observation:
        """The report as one on the server's own name. The name that was polled is not known any more."""
        assert seen.instance is not None, "a server that reports its own name was polled"
        self._move(seen.key, own, now)
        return replace(seen, key=own, instance=replace(seen.instance, key=own), own_key=None)

    def _move(self, key: InstanceKey, own: InstanceKey, now: float) -> None:
        before = self._instances[key]
        if own not in self._instances:
            self._known.put(with_fields(before, {"key": own}))
            self.polls.rename(key, own, now)
        self._remove(key)
        self.add_name(key, own, now)
        self._set(self._instances[own])

    def _is_deposed(self, key: InstanceKey) -> bool:
        return any(key in identity.deposed for identity in self._identities.values())

    def _remove(self, key: InstanceKey) -> None:
        self._known.remove(key)
        self.polls.remove(key)
        self._reports.forget((key,))

    def _set(self, instance: Instance) -> None:
        """Change what is known by other means than a report: the next one has to be whole."""
        self._reports.forget((instance.key,))
        self._put(instance)

    def _put(self, instance: Instance) -> Instance:
        """Returns it as it is known from now on."""
        instance = self._without_ignored_replicas(instance)
        if not self._names.is_empty:
            instance = with_known_names(instance, self._names)
        instance = classified(instance, self._policy.classification)
        self._known.put(instance)
        return instance

    def _without_ignored_replicas(self, instance: Instance) -> Instance:
        ignores, resolve = self.policy.ignores_replica, self._names.resolve
        kept = tuple(key for key in instance.replicas if not (ignores(key) or ignores(resolve(key))))
        return instance if len(kept) == len(instance.replicas) else replace(instance, replicas=kept)

    def set_registered(self, key: InstanceKey, **registrations: object) -> None:
        """Set fields of a known server that show what is registered about it."""
        known = self._instances.get(key)
        if known is not None:
            shown = with_fields(known, registrations)
            self._known.put(classified(shown, self._policy.classification))
