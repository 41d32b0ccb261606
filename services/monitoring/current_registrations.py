"""Caches the active registrations (downtimes, promotion rules and so on) and applies them to instances."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from services.host.times import add_seconds, seconds_until
from services.model.downtime_kinds import DowntimeKind
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.declined_repair import DeclinedRepair
from services.model.records.durability_record import NO_RECORD
from services.model.records.exposure import Exposure
from services.model.records.proxies import KnownProxy
from services.model.records.registrations import CandidateRule, Downtime, HostnameUnresolve, Maintenance
from services.model.records.replication_logins import LoginTest
from services.model.server_runs import is_same_run
from services.model.tags import EFFECTIVE_TAGS, RETIRED
from services.monitoring.inventory import Inventory
from services.store.durability_records import Records
from services.store.registrations import RegistrationStore


def detected_rules(instances: Iterable[Instance], lasting_seconds: float) -> tuple[CandidateRule, ...]:
    """Return the promotion rules found by the configured query, as if they were registered at each poll."""
    return tuple(
        CandidateRule(
            key=instance.key,
            promotion_rule=instance.detected_promotion_rule,
            last_suggested=instance.last_seen_timestamp,
            expires_at=add_seconds(instance.last_seen_timestamp, lasting_seconds),
        )
        for instance in instances
        if instance.detected_promotion_rule and instance.last_seen_timestamp
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class CurrentRegistrations:
    rules: tuple[CandidateRule, ...] = ()
    downtimes: tuple[Downtime, ...] = ()
    downtime_kinds: Mapping[InstanceKey, DowntimeKind] = field(default_factory=dict)
    maintenances: tuple[Maintenance, ...] = ()
    unresolves: tuple[HostnameUnresolve, ...] = ()
    durability: Mapping[str, Records] = field(default_factory=dict)
    """The durability records, keyed by cluster id."""
    tagged: Mapping[str, Mapping[InstanceKey, str]] = field(default_factory=dict)
    """The values of the tags that have an effect, by name and server."""
    exposures: tuple[Exposure, ...] = ()
    login_tests: Mapping[str, LoginTest] = field(default_factory=dict)
    """The results by cluster id."""
    declined: tuple[DeclinedRepair, ...] = ()
    unrouted: frozenset[InstanceKey] = frozenset()
    """Servers that HAProxy's writer checks do not name. Only the leader knows them."""
    proxies: Mapping[str, tuple[KnownProxy, ...]] = field(default_factory=dict)
    """The proxies by cluster id."""
    backends: frozenset[InstanceKey] = frozenset()
    """The server that hosts the store, if it is monitored."""

    @classmethod
    async def read(cls, store: RegistrationStore, now: str) -> CurrentRegistrations:
        """Read the active registrations from the store. Raises StoreError."""
        rules, downtimes, maintenances, unresolves = await asyncio.gather(
            store.candidates(now), store.downtimes(now), store.maintenances(now), store.unresolves(now)
        )
        return cls(rules=rules, downtimes=downtimes, maintenances=maintenances, unresolves=unresolves)

    def apply(self, inventory: Inventory, now: str) -> None:
        """Set the registration fields of each instance, ignoring registrations that have expired."""
        resolve = inventory.names.resolve  # a server may be registered under any of its names
        rules = {resolve(rule.key): rule.promotion_rule for rule in self.rules if rule.expires_at > now}
        downtimes = {resolve(entry.key): entry for entry in self.downtimes if entry.ends_at > now}
        maintenances = {resolve(entry.key): entry for entry in self.maintenances if entry.ends_at > now}
        names = {row.hostname: row.unresolved_hostname for row in self.unresolves if row.expires_at > now}
        inventory.claim_names({unresolved: host for host, unresolved in names.items()})
        records = self._durability_of_masters(inventory)
        tagged = {
            tag.name: {resolve(key): value for key, value in self.tagged.get(tag.name, {}).items()}
            for tag in EFFECTIVE_TAGS
        }
        inventory.retired = frozenset(tagged[RETIRED])
        exposures, declined = self._exposures_by_server(inventory), self._current_declines(inventory)
        keys = {*records, *rules, *downtimes, *maintenances, *inventory.registered, *exposures, *declined}
        silent = self._silent_proxies_by_master(inventory)
        keys.update(self.backends, self.unrouted, silent, *tagged.values())
        if names:
            keys.update(key for key in inventory.instances if key.hostname in names)
        for key in keys & inventory.instances.keys():
            instance, maintenance = inventory.instances[key], maintenances.get(key)
            wanted = {
                # a detected rule takes precedence over a registered rule
                **_rule_fields(instance.detected_promotion_rule or rules.get(key, "neutral")),
                **_downtime_fields(downtimes.get(key), self.downtime_kinds),
                "maintenance": f"{maintenance.owner}: {maintenance.reason}" if maintenance else "",
                "holds_backend": key in self.backends,
                **{
                    tag.field: tag.field_value(tagged[tag.name].get(key))
                    for tag in EFFECTIVE_TAGS
                    if tag.field
                },
                "exposures": exposures.get(key, ()),
                "declined_repair": declined.get(key, ""),
                "is_unrouted": key in self.unrouted,
                "silent_proxies": silent.get(key, ()),
                "unresolved_hostname": names.get(key.hostname, ""),
                "durability": records.get(key, NO_RECORD),
            }
            has_begun = instance.downtimed_at is not None  # this field is not stored
            if _differs(instance, wanted) or has_begun != (key in downtimes):
                began = _downtime_start(downtimes[key]) if key in downtimes else None
                inventory.set_registered(key, **wanted, downtimed_at=began)
        self._apply_login_tests(inventory)

    def _apply_login_tests(self, inventory: Inventory) -> None:
        """Nearly every master has a result, so it is too costly to compare all their registrations."""
        for tree in inventory.topology(time.monotonic()).clusters if self.login_tests else ():
            master = inventory.instances.get(tree.master_key)
            test = None if tree.is_fragment else self.login_tests.get(tree.id)
            if master is not None and master.login_test != test:
                inventory.set_registered(master.key, login_test=test)

    def _silent_proxies_by_master(self, inventory: Inventory) -> dict[InstanceKey, tuple[KnownProxy, ...]]:
        silent = {
            cluster_id: found
            for cluster_id, proxies in self.proxies.items()
            if (found := tuple(proxy for proxy in proxies if proxy.silent_since))
        }
        trees = inventory.topology(time.monotonic()).clusters if silent else ()
        return {
            tree.master_key: silent[tree.id] for tree in trees if tree.id in silent and not tree.is_fragment
        }

    def _current_declines(self, inventory: Inventory) -> dict[InstanceKey, str]:
        known = inventory.instances
        return {
            entry.server: entry.why
            for entry in self.declined
            if entry.server in known and is_same_run(entry.started_at, known[entry.server].started_at)
        }

    def _exposures_by_server(self, inventory: Inventory) -> dict[InstanceKey, tuple[Exposure, ...]]:
        """The readers outlast a forgotten server, so its cluster's master then carries their warning."""
        found: dict[InstanceKey, tuple[Exposure, ...]] = {}
        for exposure in self.exposures:
            key = inventory.names.resolve(exposure.server)
            if key not in inventory.instances:
                trees = inventory.topology(time.monotonic()).clusters
                own = (tree for tree in trees if tree.id == exposure.cluster_id and not tree.is_fragment)
                key = next((tree.master_key for tree in own), key)
            found[key] = (*found.get(key, ()), exposure)
        return found

    def _durability_of_masters(self, inventory: Inventory) -> Records:
        return {
            key: record
            for cluster_id, records in self.durability.items()
            for key, record in records.items()
            if (cluster := inventory.topology(time.monotonic()).cluster_of(key)) is not None
            and (cluster.id, cluster.master_key, cluster.is_fragment) == (cluster_id, key, False)
        }


def _differs(instance: Instance, wanted: Mapping[str, object]) -> bool:
    return any(getattr(instance, name) != value for name, value in wanted.items())


def _rule_fields(rule: str) -> dict[str, object]:
    return {"promotion_rule": rule, "is_candidate": rule in ("must", "prefer")}


def _downtime_fields(
    downtime: Downtime | None, kinds: Mapping[InstanceKey, DowntimeKind]
) -> dict[str, object]:
    return {
        "is_downtimed": downtime is not None,
        "downtime_kind": kinds.get(downtime.key if downtime else NO_KEY, DowntimeKind.OPERATOR),
        "downtime_reason": downtime.reason if downtime else "",
        "downtime_owner": downtime.owner if downtime else "",
        "downtime_end_timestamp": downtime.ends_at if downtime else "",
    }


def _downtime_start(downtime: Downtime) -> float:
    """Return the start of the downtime on the inventory's monotonic clock."""
    return time.monotonic() + seconds_until(downtime.begins_at)
