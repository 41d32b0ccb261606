"""Keeps each server under one canonical name, even if it is reachable under several.

This module applies registrations, stored state and name lookups. The `inventory` module merges poll results.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Set
from dataclasses import replace

from services.model.classification import apply_classification
from services.model.instance import Instance, Observation
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.topology.duplicate_names import possible_duplicates
from services.model.topology.name_table import NameTable, mentions_host, with_known_names
from services.monitoring.known_instances import KnownInstances
from services.monitoring.policy import InventoryPolicy
from services.monitoring.poll_times import PollTimes
from services.monitoring.transport.report_exchange import ReportReader

_DUPLICATES_SECONDS = 60.0
"""The cache lifetime for duplicates. A restart can create one without any change in the topology."""
_SERVERS_PER_SECOND_OF_PAUSE = 500


class NamedInstances:
    """The known instances, keyed by canonical name. ``is_judged`` selects the servers to analyze."""

    def __init__(self, policy: InventoryPolicy, is_judged: Callable[[InstanceKey], bool]) -> None:
        self._policy = policy
        self._known = KnownInstances(policy.tree, policy.analysis, is_judged)
        self._instances = self._known.all
        self._reports = ReportReader()
        self._names = NameTable(policy.names)
        self._renames: list[tuple[InstanceKey, InstanceKey]] = []
        self.polls = PollTimes(self._instances, self._known.unpolled, policy)
        self._duplicates: tuple[int, float, tuple[tuple[Instance, ...], ...]] = (-1, 0.0, ())
        """The cache of possible duplicates, as (topology version, expiry time, groups)."""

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
        """Return the groups of instances that may be the same server under different names."""
        version, until, groups = self._duplicates
        # The search covers all servers, so a large fleet does not repeat it after every change.
        may_repeat = now >= until - _DUPLICATES_SECONDS + len(self._instances) // _SERVERS_PER_SECOND_OF_PAUSE
        if now >= until or (version != self._known.topology.clusters.number and may_repeat):
            groups = possible_duplicates(self._instances.values())
            self._duplicates = self._known.topology.clusters.number, now + _DUPLICATES_SECONDS, groups
        return groups

    def take_renames(self) -> tuple[tuple[InstanceKey, InstanceKey], ...]:
        """Return the (old name, new name) pairs of the servers that lookups renamed since the last call."""
        renames, self._renames = tuple(self._renames), []
        return renames

    def add_name(self, endpoint: InstanceKey, own: InstanceKey, now: float) -> None:
        """Register ``endpoint`` as another name for ``own``, and keep the server only under ``own``."""
        if endpoint != own and endpoint in self._instances:
            self._renames.append((endpoint, own))
            self._rename(endpoint, own, now)
            return
        before = self._names.names_of(own)
        self._names.add_name(endpoint, own, now)
        after = self._names.names_of(own)
        if after != before:
            self._refresh_names({own.hostname, *(name.hostname for name in (endpoint, *before, *after))})

    def _refresh_names(self, hosts: Set[str]) -> None:
        """Update the instances that refer to these hosts, whose name mappings are new or have changed."""
        for instance in [known for known in self._instances.values() if mentions_host(known, hosts)]:
            self._set(instance)

    def claim_names(self, names: Mapping[str, str]) -> None:
        """Set the registered name-to-host mappings. Each takes effect once it is seen to reach that host."""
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

    def _apply_own_name(self, seen: Observation, own: InstanceKey, now: float) -> Observation:
        """Rename the polled server to its canonical name, and return the observation under that name."""
        assert seen.instance is not None, "only a successful poll can report a server's own name"
        self._rename(seen.key, own, now)
        return replace(seen, key=own, instance=replace(seen.instance, key=own), own_key=None)

    def _rename(self, key: InstanceKey, own: InstanceKey, now: float) -> None:
        before = self._instances[key]
        if own not in self._instances:
            self._known.put(with_fields(before, {"key": own}))
            self.polls.rename(key, own, now)
        self._remove(key)
        self.add_name(key, own, now)
        self._set(self._instances[own])

    def _remove(self, key: InstanceKey) -> None:
        self._known.remove(key)
        self.polls.remove(key)
        self._reports.forget((key,))

    def _set(self, instance: Instance) -> None:
        """Update an instance from a source other than a report, and require a full report next time."""
        self._reports.forget((instance.key,))
        self._put(instance)

    def _put(self, instance: Instance) -> Instance:
        instance = self._without_ignored_replicas(instance)
        if not self._names.is_empty:
            instance = with_known_names(instance, self._names)
        instance = apply_classification(instance, self._policy.classification)
        self._known.put(instance)
        return instance

    def _without_ignored_replicas(self, instance: Instance) -> Instance:
        ignores, resolve = self.policy.ignores_replica, self._names.resolve
        kept = tuple(key for key in instance.replicas if not (ignores(key) or ignores(resolve(key))))
        return instance if len(kept) == len(instance.replicas) else replace(instance, replicas=kept)

    def set_registered(self, key: InstanceKey, **registrations: object) -> None:
        known = self._instances.get(key)
        if known is not None:
            shown = with_fields(known, registrations)
            self._known.put(apply_classification(shown, self._policy.classification))
