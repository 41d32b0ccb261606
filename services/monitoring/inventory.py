"""The inventory of all known servers and their clusters, updated from probe reports.

The cost of merging a report depends on how much it changes, not on the number of known servers.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from services.analysis import ReplicationAnalysis
from services.analysis.live_analysis import LiveAnalysis
from services.cluster_record.earlier_failover import index_by_gtid_origin
from services.cluster_record.leftover_channels import (
    ignore_channel_to_predecessor,
    ignore_leftover_channel,
    is_still_master,
)
from services.model.commit_wait import is_waiting_for_ack
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.keys import InstanceKey, shared_key
from services.model.poll_reports import DeltaReport, Report
from services.model.topology.change_log import ChangeLog
from services.model.topology.merging import as_master, as_promoted, merge, merge_difference
from services.model.topology.tree import ClusterIdentity, Topology
from services.monitoring.analysis_quota import AnalysisQuota
from services.monitoring.cluster_record_tracker import ClusterRecordTracker
from services.monitoring.death_evidence import FailureEvidence
from services.monitoring.listed_replicas import ListedReplicas
from services.monitoring.named_instances import NamedInstances
from services.monitoring.outcome_messages import OutcomeMessages
from services.monitoring.policy import InventoryPolicy
from services.monitoring.poll_changes import (
    Changes,
    has_changed_state,
    has_just_failed,
    partial_failure,
    privileges_message,
)
from services.monitoring.poll_pace import PollPace
from services.monitoring.semi_sync_tracker import SemiSyncTracker
from services.planning.semi_sync.commit_holders import after_promotion

_IGNORED_SECONDS = 60.0
"""The delay before a server with an ignored replication user can be rediscovered and polled again."""
_ORIGINS_SECONDS = 10.0
_FORGOTTEN_POLLS = 3  # poll intervals before a forgotten server can be rediscovered


class Inventory(NamedInstances):
    """Holds the known servers. Use it from one event loop, with times in seconds on one monotonic clock."""

    def __init__(self, policy: InventoryPolicy) -> None:
        super().__init__(policy, self._should_analyze)
        self._forgotten: dict[InstanceKey, float] = {}
        self._stated_at: dict[InstanceKey, float] = {}
        """When the Leader last stated a server's role or ``read_only``."""
        self._awaiting_lookup: dict[InstanceKey, bool] = {}
        self._listed = ListedReplicas(self._known, self._names)
        self._identities: dict[str, ClusterIdentity] = {}
        self._deposed: set[InstanceKey] = set()
        self.retired: frozenset[InstanceKey] = frozenset()
        self._outcome_messages = OutcomeMessages()
        self._on_probation: set[InstanceKey] = set()
        """The retired servers that were added unasked. They stay only if their first poll finds a source."""
        self.pace = PollPace()
        self.evidence = FailureEvidence(self._instances)
        self.semi_sync = SemiSyncTracker(self._known, self._absent_seconds)
        self.cluster_records = ClusterRecordTracker(self._known, lambda: self._identities)
        self._origins: tuple[float, Mapping[str, Collection[InstanceKey]]] = (0.0, {})
        """The cache of transaction origins, as (expiry time, origins)."""

    # queries

    @property
    def instances(self) -> Mapping[InstanceKey, Instance]:
        return self._instances

    @property
    def watched(self) -> tuple[InstanceKey, ...]:
        """Return the servers to poll. Servers excluded by a later filter keep their last known state."""
        return tuple(key for key in self._instances if not self.policy.ignores_host(key))

    @property
    def failing(self) -> list[Instance]:
        """Return the servers whose last check failed, wholly or in part."""
        return [self._instances[key] for key in self._known.failing]

    @property
    def unpolled_count(self) -> int:
        return len(self._known.unpolled)

    @property
    def registered(self) -> Collection[InstanceKey]:
        """Return the servers that have a registration, such as a downtime or a promotion rule."""
        return self._known.registered

    def topology(self, now: float) -> Topology:
        return self._known.topology.at(now)

    @property
    def last_topology(self) -> Topology:
        """Return the result of the last call to `topology`, without updating it."""
        return self._known.topology.last

    @property
    def changed_instances(self) -> ChangeLog[InstanceKey]:
        """Return the log of instances that have changed in `topology`."""
        return self._known.topology.instances

    @property
    def restated_instances(self) -> ChangeLog[InstanceKey]:
        """Return the log of those that have changed in more than their `ROUTINE_FIELDS`."""
        return self._known.topology.restated

    def analysis(self, now: float) -> tuple[ReplicationAnalysis, ...]:
        return self.findings(now).all

    def findings(self, now: float, urgent: Iterable[InstanceKey] | None = None) -> LiveAnalysis:
        """Update the analysis and return its findings, grouped by cluster.

        With ``urgent``, only those servers' clusters and a few others are updated. See `has_backlog`.
        """
        evidence, admits = self.evidence, None
        if urgent is None:
            self.cluster_records.update(now)
        else:
            quota = AnalysisQuota(self.topology(now), urgent, is_behind=self.has_backlog)
            self.cluster_records.update(now, admits := quota.admits)
            quota.renew(excluded=self.cluster_records.backlog)  # findings must not rest on an outdated record
        self._known.analysis.update(
            self.topology(now), evidence.failed_witnesses(now), evidence.disputed(now), admits
        )
        return self._known.analysis

    @property
    def has_backlog(self) -> bool:
        """Return whether the last call to `findings` postponed any cluster."""
        return bool(self.cluster_records.backlog or self._known.analysis.backlog)

    @property
    def last_findings(self) -> LiveAnalysis:
        """Return the result of the last call to `findings`, without updating it."""
        return self._known.analysis

    def transaction_origins(self, now: float) -> Mapping[str, Collection[InstanceKey]]:
        """Return the instances that hold transactions from each GTID origin. The result is cached briefly."""
        until, origins = self._origins
        if now >= until:
            origins = index_by_gtid_origin(self._instances.values())
            self._origins = now + _ORIGINS_SECONDS, origins
        return origins

    def _should_analyze(self, key: InstanceKey) -> bool:
        """Return whether to analyze a server. This requires a probe report, not just an on-demand poll."""
        return self.polls.has_report(key) and not self.policy.ignores_host(key)

    def _absent_seconds(self, master: InstanceKey, now: float) -> float:
        # Prefer the last snapshot: refreshing it for each master would double the cost of merging reports.
        cluster = self.last_topology.cluster_of(master) or self.topology(now).cluster_of(master)
        return self.policy.absent_seconds(cluster.name, cluster.alias) if cluster is not None else 0.0

    def identity(self, cluster_id: str) -> ClusterIdentity | None:
        return self._identities.get(cluster_id)

    def identities_of(self, key: InstanceKey) -> list[ClusterIdentity]:
        """Return the identities that have this server as their master or as a deposed one."""
        return [self._identities[cluster_id] for cluster_id in self._known.topology.identities_of(key)]

    # updates

    def add(self, key: InstanceKey, now: float, *, explicit: bool = False, is_seed: bool = False) -> bool:
        """Start monitoring a server. Return False if it is already known, filtered out or recently forgotten.

        A user's request (``explicit``) or a seed is added even if it was recently forgotten. Only the request
        brings back a retired server that does not replicate.
        """
        if not self._names.is_resolved(key):
            self._awaiting_lookup[key] = explicit or is_seed or self._awaiting_lookup.get(key, False)
            return False
        given, key = key, self._names.resolve(key)
        key = shared_key(key.hostname, key.port)
        if explicit:
            self._on_probation.discard(key)
        if key in self._instances or not key.is_server_address:
            return False
        if self.policy.ignores_host(key) or self.policy.ignores_host(given):
            return False
        if not (explicit or is_seed) and self._forgotten.get(key, 0.0) > now:
            return False
        self._forgotten.pop(key, None)
        if key in self.retired and not explicit:
            self._on_probation.add(key)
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
                # The stored times come from another process's clock.
                departures = tuple(replace(departure, since=now) for departure in instance.departures)
                self._set(replace(instance, departures=departures) if departures else instance)

    def forget(self, keys: Collection[InstanceKey], now: float) -> None:
        until = now + _FORGOTTEN_POLLS * self.policy.poll_seconds
        for key in keys:
            self._remove(key)
            self._forgotten[key] = until
            self._stated_at.pop(key, None)
            self._on_probation.discard(key)
            self._outcome_messages.forget(key)
        self.cluster_records.forget(frozenset(keys))

    def host_resolved(self, host: str, name: str | None, now: float) -> frozenset[InstanceKey]:
        """Apply a host name lookup (see `NameTable.resolved_name`), and return the servers that it added."""
        before = self._names.host_name(host)
        self._names.resolved_name(host, name, now)
        after = self._names.host_name(host)
        waiting = {key: explicit for key, explicit in self._awaiting_lookup.items() if key.hostname == host}
        for key in waiting:
            del self._awaiting_lookup[key]
        if after != before:
            self._refresh_names({host, before, after})
        for key in [known for known in self._instances if known.hostname == host]:
            own = self._names.resolve(key)
            if own != key and key not in self._deposed and not self.policy.ignores_host(own):
                self._rename(key, own, now)  # the server was added while its name did not resolve
                self._renames.append((key, own))
        new = [key for key, is_seed in waiting.items() if self.add(key, now, is_seed=is_seed)]
        return frozenset(map(self._names.resolve, new))

    def set_identities(self, identities: Iterable[ClusterIdentity]) -> None:
        before, self._identities = self._identities, {identity.id: identity for identity in identities}
        self._deposed = {key for identity in self._identities.values() for key in identity.deposed}
        for cluster_id in before | self._identities:
            self._known.topology.set_identity(cluster_id, self._identities.get(cluster_id))
        self.cluster_records.identities_changed([*(self.cluster_records.records | self._identities)])

    def set_identity(self, identity: ClusterIdentity) -> None:
        """Add or replace one identity, without visiting the other clusters."""
        before = self._identities.get(identity.id)
        self._identities[identity.id] = identity
        self._known.topology.set_identity(identity.id, identity)
        for key in before.deposed if before is not None else ():
            if not any(key in other.deposed for other in self.identities_of(key)):
                self._deposed.discard(key)
        self._deposed |= identity.deposed
        self.cluster_records.identities_changed([identity.id])

    def promoted(self, successor: InstanceKey, failed: InstanceKey) -> None:
        """Mark the successor as a master, overriding its last poll, which predates the promotion."""
        known = self._instances.get(successor)
        if known is not None and known.master_key == failed:
            old = self._instances.get(failed)
            self._set(as_promoted(known, None) if old is None else after_promotion(known, old))

    def master_replaced(self, failed: InstanceKey, successor: InstanceKey, now: float) -> None:
        """Keep the polls that began before this node's promotion from undoing it, or raising findings."""
        self._ignore_earlier_polls(successor, now)
        self.changed((failed, successor, *self._known.topology.replicas_of(failed)), now)

    def set_write_state(self, key: InstanceKey, now: float, *, is_writable: bool) -> None:
        """Apply an operator's command to the server and its cluster record, without waiting for a poll."""
        if (known := self._instances.get(key)) is not None:
            blocks_all = known.super_read_only and not is_writable
            self._set(replace(known, read_only=not is_writable, super_read_only=blocks_all))
            self._ignore_earlier_polls(key, now)
            self.cluster_records.update(now)
            self.cluster_records.set_write_state(self._instances[key])

    def changed(self, keys: Iterable[InstanceKey], now: float) -> None:
        """Record that orchestray has changed these servers, so that their earlier polls raise no finding."""
        self._known.analysis.outdated.changed(keys, now)

    def _ignore_earlier_polls(self, key: InstanceKey, now: float) -> None:
        self._stated_at[key] = now
        self._reports.forget([key])

    def _is_superseded(self, seen: Observation, now: float) -> bool:
        """Return whether a poll began before the Leader stated a newer fact about the server."""
        has_state = seen.instance is not None or seen.is_writable
        if not has_state or now - seen.age_seconds >= self._stated_at.get(seen.key, -math.inf):
            return False
        self._reports.forget([seen.key])  # a delta from this poll would not apply
        return True

    def ignore_stopped_channel(self, successor: InstanceKey, deposed: InstanceKey) -> None:
        """Mark a manually promoted server as a master, although it still has a channel to the old one."""
        known = self._instances.get(successor)
        if known is not None and known.master_key == deposed:
            self._set(as_master(known))

    def read(
        self, reports: Iterable[tuple[InstanceKey, Report]], *, now: float, utc: str
    ) -> tuple[Changes, tuple[InstanceKey, ...]]:
        """Merge a probe's reports. Return the changes, and the servers for which a full report is needed."""
        self._expire_forgotten(now)
        read = self._reports.read(reports)
        changes = self.observe(read.whole, now=now, utc=utc)
        moved = (self._merge_difference(key, report, now, utc) for key, report in read.differences)
        changes = replace(changes, moved=tuple(instance for instance in moved if instance is not None))
        return self.semi_sync.settle(changes, now), read.lacking

    def _expire_forgotten(self, now: float) -> None:
        """Let forgotten servers be rediscovered after the delay: request full reports of their neighbors."""
        expired = {key for key, end in self._forgotten.items() if end <= now}
        if expired:
            self._listed.end_pauses(expired)
            self._forgotten = {key: end for key, end in self._forgotten.items() if key not in expired}
            self._reports.forget(
                instance.key
                for instance in self._instances.values()
                if not expired.isdisjoint(self._linked_servers(instance))
            )

    def _merge_difference(
        self, key: InstanceKey, report: DeltaReport, now: float, utc: str
    ) -> Instance | None:
        known = self._instances.get(key)
        if known is None:
            return None
        merged = merge_difference(known, report, now=now, utc=utc)
        if merged.leftover_source.hostname and not is_still_master(
            merged, self._instances.get(merged.leftover_source)
        ):
            self._reports.forget([key])  # only a full report brings its source back
        self._known.put_polled(known, merged)
        self.semi_sync.moved(known, merged)
        self._record_report(key, now)
        return merged if merged.last_check_outcome is CheckOutcome.OK else None

    def _record_report(self, key: InstanceKey, now: float) -> None:
        if not self.polls.has_report(key) or key in self._deposed:
            # The first report enables analysis. A deposed master's findings also depend on its successor.
            self._known.analysis.again(key)
        self.polls.report(key, now)

    def observe(self, observations: Collection[Observation], *, now: float, utc: str) -> Changes:
        """Merge full probe reports, ignoring those for unknown servers."""
        readers = self._listed.readers_before_merge(observations)
        self._drop_readers(readers, now)
        changes = self._observe(observations, now, utc)
        if hidden := self._listed.readers_after_merge(observations, now):
            self._drop_readers(hidden, now)
            readers |= hidden
        if readers:
            changes = replace(
                changes,
                discovered=changes.discovered - readers,
                dropped=changes.dropped | readers,
                poll_now=changes.poll_now - readers,
                messages=tuple(message for message in changes.messages if message[0] not in readers),
                affects_analysis=True,
            )
        for key in (seen.key for seen in observations):
            own = key if key in self._instances else self._names.resolve(key)
            if own in self._instances:
                self._record_report(own, now)
        return changes

    def _drop_readers(self, keys: Iterable[InstanceKey], now: float) -> None:
        for key in keys:
            self._remove(key)
            self._forgotten[key] = now + self._listed.next_pause(key)

    def observe_on_request(self, observations: Collection[Observation], *, now: float, utc: str) -> Changes:
        """Merge on-demand polls. Unlike `observe`, this does not enable analysis for the servers."""
        changes = self._observe(observations, now, utc)
        self._reports.forget(instance.key for instance in changes.polled)
        return changes

    def _observe(self, observations: Iterable[Observation], now: float, utc: str) -> Changes:
        discovered: set[InstanceKey] = set()
        dropped: set[InstanceKey] = set()
        renamed: list[tuple[InstanceKey, InstanceKey]] = []
        poll_now: set[InstanceKey] = set()
        polled: list[Instance] = []
        blocked: list[Instance] = []
        messages: list[tuple[InstanceKey, str]] = []
        urgent: set[InstanceKey] = set()
        affects_analysis = False
        for reported in observations:
            seen = reported
            known = self._instances.get(seen.key)
            if known is None or self._is_superseded(seen, now):
                continue
            if self._is_still_retired(seen):
                dropped.add(seen.key)
                self.forget([seen.key], now)
                continue
            if seen.own_key is not None and seen.key not in self._deposed:
                seen = self._apply_own_name(seen, seen.own_key, now)
                known = self._instances[seen.key]
                renamed.append((reported.key, seen.key))
            if seen.instance is not None and self.policy.ignores_user(seen.instance.replication_user):
                dropped.add(seen.key)
                messages += self._drop_ignored(seen.instance, now)
                continue
            merged = self._without_deposed_source(merge(known, seen, now=now, utc=utc))
            failed = self._new_partial_failure(merged)
            merged = self._ignore_leftover_channel(known, self._put(merged), now)
            self.semi_sync.on_full_report(known, merged, now)
            self.cluster_records.polled(known, merged)
            ended = self._outcome_messages.after_poll(known, merged)
            texts = ended, privileges_message(known, merged), failed
            messages += [(seen.key, text) for text in texts if text]
            worse = has_just_failed(known, merged)
            if worse:
                poll_now |= self._neighbours(merged)
            if self._may_need_recovery(merged, has_failed=worse):
                urgent.add(merged.key)
            affects_analysis = affects_analysis or worse or bool(ended) or has_changed_state(known, merged)
            if seen.instance is not None:
                polled.append(merged)
                discovered |= self._add_linked(merged, now)
            elif merged.may_be_waiting_for_ack and is_waiting_for_ack(merged.commit_wait):
                blocked.append(merged)
        for source in self._listed.take_waiting():
            discovered |= self._add_linked(source, now)
        changes = Changes(
            discovered=frozenset(discovered),
            dropped=frozenset(dropped),
            renamed=tuple(renamed),
            poll_now=frozenset(poll_now),
            affects_analysis=affects_analysis or bool(discovered) or bool(renamed),
            urgent=frozenset(urgent),
            polled=tuple(polled),
            blocked=tuple(blocked),
            messages=tuple(messages),
        )
        return self.semi_sync.settle(changes, now)

    def _is_still_retired(self, seen: Observation) -> bool:
        if seen.key not in self._on_probation:
            return False
        self._on_probation.remove(seen.key)
        return seen.instance is None or not seen.instance.is_replica

    def _may_need_recovery(self, server: Instance, *, has_failed: bool) -> bool:
        if not server.last_check_outcome.has_replied:
            return has_failed and bool(self._known.topology.replicas_of(server.key))
        source = self._instances.get(server.master_key)
        return has_failed or (source is not None and source.last_check_outcome.is_connection_failure)

    def _without_deposed_source(self, instance: Instance) -> Instance:
        """Treat a promoted server as the master, even before its stopped replication channel is removed."""
        is_promoted = instance.master_key in self._deposed and any(
            identity.master_key == instance.key for identity in self.identities_of(instance.key)
        )
        return ignore_channel_to_predecessor(instance) if is_promoted else instance

    def _ignore_leftover_channel(self, before: Instance, polled: Instance, now: float) -> Instance:
        if polled.master_key.is_detached and not polled.read_only:
            self.cluster_records.update(now)  # the record may not show its promotion yet
            polled = self._instances[polled.key]
        master = ignore_leftover_channel(before, polled, self._instances.get(polled.master_key))
        return polled if master is polled else self._put(master)

    def _new_partial_failure(self, merged: Instance) -> str:
        """Return a message for a partial poll failure, unless a server already has the same failure."""
        failure = partial_failure(merged)
        return f"{merged.key}: {failure}" if failure and not self._known.has_partial_failure(failure) else ""

    def _drop_ignored(self, instance: Instance, now: float) -> list[tuple[InstanceKey, str]]:
        self._remove(instance.key)
        self._forgotten[instance.key] = now + _IGNORED_SECONDS
        message = (
            f"{instance.key}: not polled, because its replication user {instance.replication_user} matches "
            "DiscoveryIgnoreReplicationUsernameFilters"
        )
        return [(instance.key, message)] if self.policy.logs_ignored_users else []

    def _add_linked(self, instance: Instance, now: float) -> set[InstanceKey]:
        """Add a server's sources and replicas, and return those that were not yet known."""
        # Subtracting the keys would visit every known server.
        new = {key for key in self._linked_servers(instance) if key not in self._instances}
        if not new:
            return set()
        guessed = self._listed.guessed(instance)
        added = {key for key in new - guessed if self.add(key, now)}
        due = self._listed.guesses_to_try(instance, self._awaiting_lookup) if new & guessed else set()
        return added | {key for key in new & due if self.add(key, now)}

    def _linked_servers(self, instance: Instance) -> set[InstanceKey]:
        members = (*instance.replicas, *instance.replication_group_members)
        linked = {key for key in members if not self.policy.ignores_replica(key)}
        return linked | {key for key in instance.source_keys if not self.policy.ignores_master(key)}

    def _neighbours(self, instance: Instance) -> set[InstanceKey]:
        """Return a server's source and replicas, except those known to be unreachable."""
        near = {*self._known.topology.replicas_of(instance.key), instance.master_key}
        known = (self._instances[key] for key in near if key in self._instances)
        return {other.key for other in known if not other.last_check_outcome.is_connection_failure}
