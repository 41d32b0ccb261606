"""Every known server, the clusters derived from them, and what a report changes.

Each report costs as much as it changes, however many servers are known.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from services.analysis import ReplicationAnalysis
from services.analysis.live_analysis import LiveAnalysis
from services.model.commit_wait import lacks_acknowledgement
from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.keys import InstanceKey
from services.model.poll_reports import Difference, Report
from services.model.topology.ancestry import is_unread
from services.model.topology.change_log import ChangeLog
from services.model.topology.merging import as_promoted, merge, merge_difference
from services.model.topology.name_table import with_known_names
from services.model.topology.tree import ClusterIdentity, Topology
from services.monitoring.cluster_record_tracker import MembershipTracker
from services.monitoring.death_evidence import DeathEvidence
from services.monitoring.earlier_failover import origins_of
from services.monitoring.named_instances import NamedInstances
from services.monitoring.policy import InventoryPolicy
from services.monitoring.poll_changes import (
    Changes,
    has_changed_state,
    is_worse,
    outcome_message,
    partial_failure,
    privileges_message,
)
from services.monitoring.semi_sync_tracker import SemiSyncTracker
from services.planning.semi_sync.commit_holders import after_promotion

__all__ = ["Inventory"]

_IGNORED_SECONDS = 60.0
"""A server that replicates as an ignored user is polled again after so long, if it is discovered again."""
_READER_SECONDS = 300.0
"""The same for an address at which a listed replica has no server."""
_ORIGINS_SECONDS = 10.0
_FORGOTTEN_POLLS = 3  # a forgotten server is not discovered again for so many poll intervals


class Inventory(NamedInstances):
    """Belongs to one event loop. Times are seconds of one monotonic clock, which the caller reads."""

    def __init__(self, policy: InventoryPolicy) -> None:
        super().__init__(policy, self._is_judged)
        self._forgotten: dict[InstanceKey, float] = {}
        self._unsettled: dict[InstanceKey, bool] = {}
        self._deposed: frozenset[InstanceKey] = frozenset()
        self.evidence = DeathEvidence(self._instances)
        self.semi_sync = SemiSyncTracker(self._known, self._absent_seconds)
        self.memberships = MembershipTracker(self._known, lambda: self._identities)
        self._origins: tuple[float, Mapping[str, Collection[InstanceKey]]] = (0.0, {})
        """Until when they count, and the origins of transactions."""

    # what is known

    @property
    def instances(self) -> Mapping[InstanceKey, Instance]:
        return self._instances

    @property
    def watched(self) -> tuple[InstanceKey, ...]:
        """Servers that are polled. One that a filter has left out since it was added is shown as it was."""
        return tuple(key for key in self._instances if not self.policy.ignores_host(key))

    @property
    def registered(self) -> Collection[InstanceKey]:
        """Servers on which something shows that is registered."""
        return self._known.registered

    def topology(self, now: float) -> Topology:
        """The clusters as of ``now``."""
        return self._known.topology.at(now)

    @property
    def changed_instances(self) -> ChangeLog[InstanceKey]:
        """Those that have changed in `topology`."""
        return self._known.topology.instances

    def analysis(self, now: float) -> tuple[ReplicationAnalysis, ...]:
        """What is wrong, judged on the clusters as of ``now``."""
        return self.findings(now).all

    def findings(self, now: float) -> LiveAnalysis:
        """The same by cluster. The result is brought up to date by each call."""
        evidence = self.evidence
        self.memberships.update(now)
        self._known.analysis.update(
            self.topology(now), evidence.failed_witnesses(now), evidence.disputed(now)
        )
        return self._known.analysis

    @property
    def last_findings(self) -> LiveAnalysis:
        """The same as of the last call of `findings`."""
        return self._known.analysis

    def transaction_origins(self, now: float) -> Mapping[str, Collection[InstanceKey]]:
        """As `origins_of` gives it for all servers; computed again after a while."""
        until, origins = self._origins
        if now >= until:
            origins = origins_of(self._instances.values())
            self._origins = now + _ORIGINS_SECONDS, origins
        return origins

    def _is_judged(self, key: InstanceKey) -> bool:
        """Only servers on which a probe has reported are analysed, not those polled once on request."""
        return self.polls.has_report(key) and not self.policy.ignores_host(key)

    def _absent_seconds(self, master: InstanceKey, now: float) -> float:
        # Not brought up to date for each master: that would double the cost of merging reports.
        cluster = self._known.topology.last.cluster_of(master) or self.topology(now).cluster_of(master)
        return self.policy.absent_seconds(cluster.name, cluster.alias) if cluster is not None else 0.0

    def identity(self, cluster_id: str) -> ClusterIdentity | None:
        return self._identities.get(cluster_id)

    # what changes it

    def add(self, key: InstanceKey, now: float, *, explicit: bool = False) -> bool:
        """Watch a server. False if it is known, filtered out or was forgotten a moment ago.

        One that is named ``explicit``-ly, as a seed or in a request, is added even if it was just forgotten.
        """
        if not self._names.is_settled(key):
            self._unsettled[key] = explicit or self._unsettled.get(key, False)
            return False
        given, key = key, self._names.resolve(key)
        if key in self._instances or not key.names_a_server:
            return False
        if self.policy.ignores_host(key) or self.policy.ignores_host(given):
            return False
        if not explicit and self._forgotten.get(key, 0.0) > now:
            return False
        self._forgotten.pop(key, None)
        self.polls.add(key, now)
        self._set(Instance(key=key))
        return True

    def restore(self, instances: Iterable[Instance], now: float = 0.0) -> None:
        instances = list(instances)
        for instance in instances:
            for endpoint in instance.also_known_as:
                self._names.restore(endpoint, instance.key, now)
        for instance in instances:
            is_own_name = self._names.resolve(instance.key) == instance.key
            if instance.key not in self._instances and is_own_name:
                self.polls.add(instance.key, now)
                # The stored times are of another process's clock.
                departures = tuple(replace(one, since=now) for one in instance.departures)
                self._set(replace(instance, departures=departures) if departures else instance)

    def forget(self, keys: Collection[InstanceKey], now: float) -> None:
        until = now + _FORGOTTEN_POLLS * self.policy.poll_seconds
        for key in keys:
            self._remove(key)
            self._forgotten[key] = until

    def host_resolved(self, host: str, name: str | None, now: float) -> frozenset[InstanceKey]:
        """A look-up has ended (see `NameTable.resolved_name`). Returns servers that are known from now on."""
        before = self._names.host_name(host)
        self._names.resolved_name(host, name, now)
        after = self._names.host_name(host)
        waiting = {key: explicit for key, explicit in self._unsettled.items() if key.hostname == host}
        for key in waiting:
            del self._unsettled[key]
        if after != before:
            self._show_names_of({host, before, after})
        for key in [one for one in self._instances if one.hostname == host]:
            own = self._names.resolve(key)
            if own != key and not self._is_deposed(key) and not self.policy.ignores_host(own):
                self._move(key, own, now)  # it was added while the name did not resolve
                self._renames.append((key, own))
        new = [key for key, explicit in waiting.items() if self.add(key, now, explicit=explicit)]
        return frozenset(map(self._names.resolve, new))

    def set_identities(self, identities: Iterable[ClusterIdentity]) -> None:
        self._identities = {identity.id: identity for identity in identities}
        self._deposed = frozenset(key for one in self._identities.values() for key in one.deposed)
        self._known.topology.set_identities(self._identities.values())
        self.memberships.identities_changed()

    def promoted(self, successor: InstanceKey, failed: InstanceKey) -> None:
        """Show it as a master, although its last poll, from before the promotion, says otherwise."""
        known = self._instances.get(successor)
        if known is not None and known.master_key == failed:
            old = self._instances.get(failed)
            self._set(as_promoted(known, None) if old is None else after_promotion(known, old))

    def read(
        self, reports: Iterable[tuple[InstanceKey, Report]], *, now: float, utc: str
    ) -> tuple[Changes, tuple[InstanceKey, ...]]:
        """Merge what a probe has sent. Also returns the servers that it has to report whole."""
        self._look_again_for_forgotten(now)
        read = self._reports.read(reports)
        changes = self.observe(read.whole, now=now, utc=utc)
        moved = (self._merge_difference(key, report, now, utc) for key, report in read.differences)
        changes = replace(changes, moved=tuple(one for one in moved if one is not None))
        return self.semi_sync.settle(changes, now), read.lacking

    def _look_again_for_forgotten(self, now: float) -> None:
        """Servers that link to one that may be discovered again have nothing new: they report whole."""
        over = {key for key, end in self._forgotten.items() if end <= now}
        if over:
            self._forgotten = {key: end for key, end in self._forgotten.items() if key not in over}
            self._reports.forget(
                one.key for one in self._instances.values() if not over.isdisjoint(self._linked(one))
            )

    def _merge_difference(
        self, key: InstanceKey, report: Difference, now: float, utc: str
    ) -> Instance | None:
        known = self._instances.get(key)
        if known is None:
            return None
        merged = merge_difference(known, report, now=now, utc=utc)
        if report.changes and not self._names.is_empty:  # channels name their sources
            merged = with_known_names(merged, self._names)
        self._known.put(merged)
        self.semi_sync.moved(merged)
        self._has_reported(key, now)
        return merged if merged.last_check_outcome is CheckOutcome.OK else None

    def _has_reported(self, key: InstanceKey, now: float) -> None:
        if not self.polls.has_report(key) or key in self._deposed:
            # Its problems count from now on. Of a deposed one they depend on its successor, too.
            self._known.analysis.again(key)
        self.polls.report(key, now)

    def observe(self, observations: Collection[Observation], *, now: float, utc: str) -> Changes:
        """Merge whole reports of probes. Those on servers that are not known (any more) are dropped."""
        readers = {one.key for one in observations if self._is_binlog_reader(one)}
        for key in readers:
            self._remove(key)
            self._forgotten[key] = now + _READER_SECONDS
        changes = self._observe(observations, now, utc)
        if readers:
            changes = replace(changes, dropped=changes.dropped | readers, affects_analysis=True)
        for key in (one.key for one in observations):
            own = key if key in self._instances else self._names.resolve(key)
            if own in self._instances:
                self._has_reported(own, now)
        return changes

    def _is_binlog_reader(self, seen: Observation) -> bool:
        """A tool such as gh-ost registers as a replica, but no server listens at its address."""
        known = self._instances.get(seen.key)
        if seen.outcome is not CheckOutcome.REFUSED or known is None or not is_unread(known):
            return False
        others = self._instances.values()
        return (
            known.last_check_outcome is CheckOutcome.UNKNOWN
            and any(seen.key in one.replicas for one in others)
            and all(seen.key != one.master_key for one in others)
        )

    def observe_on_request(self, observations: Collection[Observation], *, now: float, utc: str) -> Changes:
        """As `observe`, for a single poll on request, which does not make a server analysed."""
        changes = self._observe(observations, now, utc)
        self._reports.forget(one.key for one in changes.polled)
        return changes

    def _observe(self, observations: Iterable[Observation], now: float, utc: str) -> Changes:
        discovered: set[InstanceKey] = set()
        dropped: set[InstanceKey] = set()
        renamed: list[tuple[InstanceKey, InstanceKey]] = []
        poll_now: set[InstanceKey] = set()
        polled: list[Instance] = []
        blocked: list[Instance] = []
        messages: list[tuple[InstanceKey, str]] = []
        affects_analysis = False
        for reported in observations:
            seen = reported
            known = self._instances.get(seen.key)
            if known is None:
                continue
            if seen.own_key is not None and not self._is_deposed(seen.key):
                seen = self._renamed(seen, seen.own_key, now)
                known = self._instances[seen.key]
                renamed.append((reported.key, seen.key))
            if seen.instance is not None and self.policy.ignores_user(seen.instance.replication_user):
                dropped.add(seen.key)
                messages += self._ignored(seen.instance, now)
                continue
            merged = self._without_deposed_source(merge(known, seen, now=now, utc=utc))
            failed = self._new_partial_failure(merged)
            merged = self._put(merged)
            self.semi_sync.observed(known, merged, now)
            self.memberships.polled(known, merged)
            ended = outcome_message(known, merged)
            texts = ended, privileges_message(known, merged), failed
            messages += [(seen.key, text) for text in texts if text]
            worse = is_worse(known, merged)
            if worse:
                poll_now |= self._neighbours(merged)
            affects_analysis = affects_analysis or worse or bool(ended) or has_changed_state(known, merged)
            if seen.instance is not None:
                polled.append(merged)
                discovered |= self._add_linked(merged, now)
            elif merged.may_await_acknowledgement and lacks_acknowledgement(merged.commit_wait):
                blocked.append(merged)
        changes = Changes(
            discovered=frozenset(discovered),
            dropped=frozenset(dropped),
            renamed=tuple(renamed),
            poll_now=frozenset(poll_now),
            affects_analysis=affects_analysis or bool(discovered) or bool(renamed),
            polled=tuple(polled),
            blocked=tuple(blocked),
            messages=tuple(messages),
        )
        return self.semi_sync.settle(changes, now)

    def _without_deposed_source(self, instance: Instance) -> Instance:
        """A promoted server is the master even before its stopped replication channel has been removed."""
        if instance.master_key not in self._deposed or instance.read_only:
            return instance
        is_promoted = any(one.master_key == instance.key for one in self._identities.values())
        is_stopped = instance.receiver_state is not ThreadState.RUNNING
        return as_promoted(instance, None) if is_promoted and is_stopped else instance

    def _new_partial_failure(self, merged: Instance) -> str:
        """Each text is reported once, for the first server that has it, until no server has it any more."""
        failure = partial_failure(merged)
        return f"{merged.key}: {failure}" if failure and not self._known.has_partial_failure(failure) else ""

    def _ignored(self, instance: Instance, now: float) -> list[tuple[InstanceKey, str]]:
        self._remove(instance.key)
        self._forgotten[instance.key] = now + _IGNORED_SECONDS
        message = (
            f"{instance.key}: replicates as {instance.replication_user}, which "
            "DiscoveryIgnoreReplicationUsernameFilters leaves out: it is not polled"
        )
        return [(instance.key, message)] if self.policy.logs_ignored_users else []

    def _add_linked(self, instance: Instance, now: float) -> set[InstanceKey]:
        """Add the source and the replicas of a server; returns those that are new."""
        return {key for key in self._linked(instance) if self.add(key, now)}

    def _linked(self, instance: Instance) -> set[InstanceKey]:
        below = (*instance.replicas, *instance.replication_group_members)
        linked = {key for key in below if not self.policy.ignores_replica(key)}
        sources = {instance.master_key, *(channel.master_key for channel in instance.channels)}
        return linked | {key for key in sources if not self.policy.ignores_master(key)}

    def _neighbours(self, instance: Instance) -> set[InstanceKey]:
        """Its source and its replicas, except those that are known not to answer."""
        near = {*self._known.topology.replicas_of(instance.key), instance.master_key}
        known = (self._instances[key] for key in near if key in self._instances)
        return {other.key for other in known if not other.last_check_outcome.is_silence}
