"""Decides which addresses that a source lists as replicas are tried, and which are dropped as readers."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from services.model.instance import CheckOutcome, Instance, Observation
from services.model.keys import InstanceKey
from services.model.topology.ancestry import was_never_polled
from services.model.topology.name_table import NameTable
from services.monitoring.known_instances import KnownInstances

_FIRST_PAUSE_SECONDS, _LONGEST_PAUSE_SECONDS = 10.0, 300.0


class ListedReplicas:
    def __init__(self, known: KnownInstances, names: NameTable) -> None:
        self._known, self._names = known, names
        self._waiting: set[InstanceKey] = set()
        self._pauses: dict[InstanceKey, float] = {}

    def next_pause(self, key: InstanceKey) -> float:
        """Return when to try a supposed reader again. A recorded member is probably only restarting.

        It can be unpolled after a restore of the store.
        """
        sources = (self._known.all.get(source) for source in self._known.topology.listing(key))
        if not any(source and source.cluster_record.member(key) for source in sources):
            return _LONGEST_PAUSE_SECONDS
        pause = min(2 * self._pauses.get(key, _FIRST_PAUSE_SECONDS / 2), _LONGEST_PAUSE_SECONDS)
        self._pauses[key] = pause
        return pause

    def end_pauses(self, keys: Iterable[InstanceKey]) -> None:
        """Reset the pause of the addresses that no source lists any more."""
        for key in keys:
            if not self._known.topology.listing(key):
                self._pauses.pop(key, None)

    def guessed(self, source: Instance) -> set[InstanceKey]:
        """Return the listed addresses that come from the process list, and not from a ``report_host``."""
        return set(source.replicas) - set(map(self._names.resolve, _reported_names(source)))

    def guesses_to_try(self, source: Instance, unresolved: Collection[InstanceKey]) -> set[InstanceKey]:
        """Return the guesses that are not addresses of named replicas, which would get a second name.

        Until the named replicas have been polled, there are none, and the source is in `take_waiting`.
        """
        given = _reported_names(source)
        named = set(map(self._names.resolve, given))
        if any(key in unresolved for key in given) or not named.isdisjoint(self._known.unpolled):
            self._waiting.add(source.key)
            return set()
        servers = (self._known.all[key] for key in named if key in self._known.all)
        return self.guessed(source) - {InstanceKey(one.ip_address, one.key.port) for one in servers}

    def take_waiting(self) -> list[Instance]:
        waiting, self._waiting = self._waiting, set()
        return [self._known.all[key] for key in waiting if key in self._known.all]

    def readers_before_merge(self, observations: Iterable[Observation]) -> set[InstanceKey]:
        """Return the listed addresses at which nothing listens, and the readers that have disconnected."""
        readers, shown = set[InstanceKey](), self._known.topology.last.instances
        for seen in observations:
            if seen.outcome is CheckOutcome.REFUSED and self._is_only_listed(seen.key):
                readers.add(seen.key)
            elif seen.instance is not None and seen.key in shown and shown[seen.key].binlog_readers:
                listed = set(map(self._names.resolve, seen.instance.replicas))
                gone = (key for key in shown[seen.key].binlog_readers if key not in listed)
                readers.update(key for key in gone if key not in shown and self._is_unread(key))
        return readers

    def readers_after_merge(self, observations: Iterable[Observation], now: float) -> set[InstanceKey]:
        """Return the addresses whose poll has failed, and which the topology omits as those of readers."""
        topology = self._known.topology
        unread = {key for seen in observations for key in self._failed_addresses(seen)}
        listed = [(key, source) for key in unread for source in topology.listing(key)]
        if not listed:
            return set()
        shown = topology.at(now).instances
        return {
            key
            for key, source in listed
            if key not in shown and source in shown and key in shown[source].binlog_readers
        }

    def _failed_addresses(self, seen: Observation) -> list[InstanceKey]:
        """Return the unread addresses with a failed poll that this report may show to be those of readers.

        A reader's poll can fail before the replicas beside it have replied, and is not reported again.
        """
        if seen.instance is None:
            return [seen.key] if self._is_unread(seen.key) else []
        replica = self._known.all.get(seen.key)
        source = self._known.all.get(replica.master_key) if replica is not None else None
        listed = source.replicas if source is not None else ()
        return [key for key in listed if self._is_unread(key) and self._known.all[key].checked_at]

    def _is_unread(self, key: InstanceKey) -> bool:
        return key in self._known.all and was_never_polled(self._known.all[key])

    def _is_only_listed(self, key: InstanceKey) -> bool:
        """Return whether the address awaits its first poll, and is known only as that of a replica."""
        return (
            self._is_unread(key)
            and self._known.all[key].last_check_outcome is CheckOutcome.UNKNOWN
            and bool(self._known.topology.listing(key))
            and not self._known.topology.replicas_of(key)
        )


def _reported_names(source: Instance) -> list[InstanceKey]:
    return [InstanceKey(row.hostname, row.port) for row in source.registered_replicas if row.hostname]
