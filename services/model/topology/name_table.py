"""Maps names to servers, so that a server that is reachable under several names is a single instance.

As in orchestrator, there are two steps. First the host name is resolved (`HostnameResolveMethod`: unchanged,
to its canonical name, or to its address). Then the server reports its name (`MySQLHostnameResolveMethod`).
Unlike in orchestrator, that name is accepted only after a connection has shown that it reaches the same
server. This module does no I/O: the caller performs the lookups and connections, and records the results.

A name registered with ``register-hostname-unresolve`` is a *claim*, and must be verified in the same way.

Entries are kept while they are in use. An expired entry is looked up again rather than dropped, so that a DNS
outage does not separate a replica from its source.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass, field, replace
from itertools import chain

from services.model.addresses import is_address, is_loopback
from services.model.instance import Instance
from services.model.keys import InstanceKey

_LOOKUP_METHODS = ("cname", "ip")
_BY_HOSTNAME = ("default", "hostname", "@@hostname")
_BY_REPORT = ("report_host", "@@report_host")
_RECHECK_SECONDS = 60.0
"""The interval for rechecking the names of an unreachable server, which may have moved to another server."""
_FAILURE_SECONDS = 60.0
"""The time for which a name that failed to resolve is used unchanged before the lookup is retried."""
_MAX_PENDING = 10_000


@dataclass(frozen=True, slots=True, kw_only=True)
class NamePolicy:
    method: str = "default"  # none, default, cname, ip
    own_method: str = "none"  # none, default, hostname, @@hostname, report_host, @@report_host
    reject: str = ""  # a regular expression; resolved names that match are not used
    expiry_seconds: float = 3600.0
    replacements: tuple[tuple[str, str], ...] = ()  # pairs of a self-reported name and the one to use

    @property
    def uses_dns(self) -> bool:
        return self.method in _LOOKUP_METHODS

    def rejects(self, name: str) -> bool:
        return bool(self.reject) and re.search(self.reject, name) is not None


@dataclass(frozen=True, slots=True)
class ResolvedName:
    """The result of a lookup and its expiry time, in seconds on the table's clock."""

    name: str
    until: float


def self_reported_key(
    key: InstanceKey, hostname: str, report_host: str, policy: NamePolicy, *, hostname_address: str = ""
) -> InstanceKey | None:
    """Return the key that a server reports for itself, or None if it reports none or the same as ``key``.

    ``hostname`` and ``report_host`` are the server's variables. A loopback address is replaced by
    ``@@hostname`` only if it equals ``hostname_address``, to which that name resolves.
    """
    if policy.own_method in _BY_HOSTNAME:
        name = "" if is_loopback(key.hostname) and key.hostname != hostname_address else hostname
    else:
        name = report_host if policy.own_method in _BY_REPORT else ""
    name = next((used for reported, used in policy.replacements if reported == name), name)
    if not name or name.lower() == key.hostname.lower() or not _can_resolve(name) or policy.rejects(name):
        return None
    return InstanceKey(name, key.port)


_ReverseIndex = tuple[dict[InstanceKey, tuple[InstanceKey, ...]], dict[str, list[str]]]
"""The reverse indexes: endpoints by their instance, and host names by their resolved name."""


@dataclass(slots=True)
class NameTable:
    """The known names of all servers, for use in one event loop. Callers pass times in monotonic seconds."""

    policy: NamePolicy = field(default_factory=NamePolicy)
    _hosts: dict[str, ResolvedName] = field(default_factory=dict)
    _endpoints: dict[InstanceKey, InstanceKey] = field(default_factory=dict)
    _until: dict[InstanceKey, float] = field(default_factory=dict)
    _claims: dict[InstanceKey, InstanceKey] = field(default_factory=dict)
    _refuted: set[InstanceKey] = field(default_factory=set)
    _reverse: _ReverseIndex | None = None
    """The reverse indexes, which `names_of` rebuilds on demand after a change."""
    _pending: set[str] = field(default_factory=set)
    _distinct: dict[tuple[InstanceKey, InstanceKey], float] = field(default_factory=dict)
    """The pairs of similar instances that proved distinct or could not be compared, with expiry times."""

    def resolve(self, key: InstanceKey) -> InstanceKey:
        """Return the instance key for an endpoint, using only cached results."""
        if not key.is_server_address:
            return key
        host = self._hosts.get(key.hostname)
        named = InstanceKey(host.name, key.port) if host is not None and self.policy.uses_dns else key
        own = self._endpoints.get(named)
        return own if own is not None else self._endpoints.get(key, named)

    def host_name(self, host: str) -> str:
        """Return the cached resolution of a host name, or the name itself if there is none."""
        known = self._hosts.get(host)
        return host if known is None else known.name

    def restore(self, endpoint: InstanceKey, own: InstanceKey, now: float) -> None:
        """Restore a mapping from before a restart, and schedule a new lookup if lookups are enabled."""
        self.add_name(endpoint, own, now)
        if self.policy.uses_dns and not is_address(endpoint.hostname) and len(self._pending) < _MAX_PENDING:
            self._pending.add(endpoint.hostname)

    def set_claims(self, claims: Mapping[InstanceKey, InstanceKey]) -> None:
        """Replace the registered names, which map each endpoint to the instance that it should reach."""
        if claims != self._claims:
            self._claims = dict(claims)
            self._refuted &= claims.keys()

    def is_resolved(self, key: InstanceKey) -> bool:
        """Return whether the name is usable without a lookup. If not, queue it for `names_to_look_up`."""
        if not self.policy.uses_dns or not key.is_server_address or not _can_resolve(key.hostname):
            return True
        if key.hostname in self._hosts or key in self._endpoints or is_address(key.hostname):
            return True
        if len(self._pending) < _MAX_PENDING:
            self._pending.add(key.hostname)
        return False

    def names_to_look_up(self, now: float) -> frozenset[str]:
        """Return the host names that are new or whose cached result has expired."""
        if not self.policy.uses_dns:
            return frozenset()
        return frozenset(self._pending) | {host for host, known in self._hosts.items() if known.until <= now}

    def resolved_name(self, host: str, name: str | None, now: float) -> None:
        """Record the result of a lookup. If it failed, ``name`` is None and the previous result is kept."""
        self._pending.discard(host)
        self._reverse = None
        if name is None or self.policy.rejects(name):
            known = self._hosts.get(host)
            kept = host if known is None or name is not None else known.name
            self._hosts[host] = ResolvedName(kept, now + min(_FAILURE_SECONDS, self.policy.expiry_seconds))
            return
        self._hosts[host] = ResolvedName(name, now + self.policy.expiry_seconds)
        for endpoint, own in self._endpoints.items():  # expire entries based on a previous resolution
            if endpoint.hostname == host and own.hostname != name:
                self._until[endpoint] = now

    def add_name(self, endpoint: InstanceKey, own: InstanceKey, now: float) -> None:
        """Record that ``endpoint`` and ``own`` were verified to be the same server."""
        if endpoint == own:
            return
        self._reverse = None
        self._endpoints[endpoint] = own
        self._until[endpoint] = now + self.policy.expiry_seconds
        for other, target in list(self._endpoints.items()):  # avoid chains of names
            if target == endpoint:
                self._endpoints[other] = own
        self._endpoints.pop(own, None)

    def defer_check(self, endpoint: InstanceKey, until: float) -> None:
        """Keep the entry of an endpoint that cannot be checked at present until the given time."""
        if endpoint in self._endpoints or endpoint in self._claims:
            self._until[endpoint] = until

    def recheck_names_of(self, own: InstanceKey, now: float) -> None:
        """Schedule a recheck of an unreachable server's other names, which may soon move to its successor."""
        for endpoint in self.names_of(own):
            if self._until.get(endpoint, 0.0) > now + _RECHECK_SECONDS:
                self._until[endpoint] = now

    def mark_distinct(self, first: InstanceKey, second: InstanceKey, until: float) -> None:
        self._distinct[min(first, second), max(first, second)] = until

    def are_distinct(self, first: InstanceKey, second: InstanceKey, now: float) -> bool:
        return self._distinct.get((min(first, second), max(first, second)), now) > now

    def remove_name(self, endpoint: InstanceKey) -> bool:
        """Remove an endpoint that reaches a different server. Return False if it was only a claim."""
        self._reverse = None
        self._until.pop(endpoint, None)
        if endpoint in self._claims:
            self._refuted.add(endpoint)
        return self._endpoints.pop(endpoint, None) is not None

    def names_to_check(self, now: float) -> Mapping[InstanceKey, InstanceKey]:
        """Return the endpoints that are due to be verified by a connection, with their expected instances."""
        open_claims = {
            endpoint: own
            for endpoint, own in self._claims.items()
            if endpoint not in self._endpoints and endpoint not in self._refuted
        }
        known = {**open_claims, **self._endpoints}
        return {endpoint: own for endpoint, own in known.items() if self._until.get(endpoint, 0.0) <= now}

    def names_of(self, own: InstanceKey) -> tuple[InstanceKey, ...]:
        """Return the other endpoints of an instance, both verified by connection and found by lookup."""
        if self._reverse is None:
            self._reverse = self._build_reverse_index()
        endpoints, hosts = self._reverse
        others = endpoints.get(own, ())
        if not hosts:
            return others
        named = {
            InstanceKey(host, endpoint.port)
            for endpoint in (own, *others)
            for host in hosts.get(endpoint.hostname, ())
        }
        return tuple(sorted({*others, *named} - {own}))

    def _build_reverse_index(self) -> _ReverseIndex:
        endpoints: defaultdict[InstanceKey, list[InstanceKey]] = defaultdict(list)
        for endpoint, own in self._endpoints.items():
            endpoints[own].append(endpoint)
        hosts: defaultdict[str, list[str]] = defaultdict(list)
        for host, known in self._hosts.items():
            if known.name != host and self.policy.uses_dns:
                hosts[known.name].append(host)
        return {own: tuple(sorted(names)) for own, names in endpoints.items()}, dict(hosts)

    def cache(self, instances: Iterable[InstanceKey], now: float) -> dict[str, ResolvedName]:
        """Return all known names and their resolutions, sorted, for `hostname-resolve-cache`."""
        until = now + self.policy.expiry_seconds
        shown = {key.hostname: ResolvedName(key.hostname, until) for key in instances}
        shown |= self._hosts
        shown |= {
            endpoint.hostname: ResolvedName(own.hostname, self._until.get(endpoint, now))
            for endpoint, own in self._endpoints.items()
        }
        return dict(sorted(shown.items()))

    @property
    def is_empty(self) -> bool:
        return not (self._hosts or self._endpoints)

    def reset(self) -> None:
        """Clear the table. Names that are still in use will be looked up again."""
        self._hosts.clear()
        self._endpoints.clear()
        self._until.clear()
        self._refuted.clear()
        self._distinct.clear()
        self._reverse = None


def with_known_names(instance: Instance, table: NameTable) -> Instance:
    """Return the instance with every server address in its fields replaced by the known instance key."""
    resolve = table.resolve
    changes: dict[str, object] = {"also_known_as": table.names_of(instance.key)}
    for name in ("master_key", "replication_group_primary_key"):
        changes[name] = resolve(getattr(instance, name))
    for name in ("replicas", "replication_group_members"):
        changes[name] = tuple(sorted({resolve(key) for key in getattr(instance, name)}))
    changes["channels"] = tuple(
        replace(channel, master_key=resolve(channel.master_key)) for channel in instance.channels
    )
    changed = {name: value for name, value in changes.items() if getattr(instance, name) != value}
    return replace(instance, **changed) if changed else instance  # type: ignore[arg-type]


def mentions_host(instance: Instance, hosts: Set[str]) -> bool:
    """Return whether the instance refers to any of the hosts, so that `with_known_names` may change it."""
    keys = chain(
        (instance.key, instance.master_key, instance.replication_group_primary_key),
        instance.replicas,
        instance.replication_group_members,
        (channel.master_key for channel in instance.channels),
    )
    return any(key.hostname in hosts for key in keys)


def _can_resolve(host: str) -> bool:
    """Return whether a string is a single host name, rather than a list or a detached source (``//host``)."""
    return bool(host) and "," not in host and not host.startswith("//")
