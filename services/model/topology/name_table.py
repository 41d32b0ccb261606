"""Which names lead to which server: one server reached under several names is one instance.

Two steps, as in orchestrator. A host name is resolved (`HostnameResolveMethod`: as it is, by its canonical
name, by its address); then the server there reports its own name (`MySQLHostnameResolveMethod`). Unlike in
orchestrator, that name counts only after a connection has shown that it leads to the same server. Pure: the
caller looks names up and connects, and enters the results here.

A name that was registered for a host (``register-hostname-unresolve``) is a *claim*: it counts under the same
condition.

Entries stay while they are used: an expired one is looked up again, not forgotten, so that no replica loses
its source because a name server is down.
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

__all__ = ["NamePolicy", "NameTable", "ResolvedName", "mentions_host", "own_name", "with_known_names"]

_LOOKED_UP = ("cname", "ip")
_BY_HOSTNAME = ("default", "hostname", "@@hostname")
_BY_REPORT = ("report_host", "@@report_host")
_DOUBTFUL_SECONDS = 60.0
"""Names of a server that does not answer are checked so often: they may lead to another one by now."""
_FAILURE_SECONDS = 60.0
"""A name that does not resolve is used as it is for so long, then it is tried again."""
_MOST_NAMES = 10_000


@dataclass(frozen=True, slots=True, kw_only=True)
class NamePolicy:
    """The settings that matter here."""

    method: str = "default"  # none, default, cname, ip
    own_method: str = "none"  # none, default, hostname, @@hostname, report_host, @@report_host
    reject: str = ""  # a regular expression; resolved names that match are not used
    expiry_seconds: float = 3600.0

    @property
    def looks_up(self) -> bool:
        return self.method in _LOOKED_UP

    def rejects(self, name: str) -> bool:
        return bool(self.reject) and re.search(self.reject, name) is not None


@dataclass(frozen=True, slots=True)
class ResolvedName:
    """What a name resolves to, and when that expires, in seconds of the table's clock."""

    name: str
    until: float


def own_name(key: InstanceKey, hostname: str, report_host: str, policy: NamePolicy) -> InstanceKey | None:
    """The name that the server at ``key`` reports; None if that is ``key``, or if it reports none.

    ``hostname`` and ``report_host`` are its variables. A loopback address stays in spite of ``@@hostname``:
    that is a name of the host, and leads to another address.
    """
    if policy.own_method in _BY_HOSTNAME:
        name = "" if is_loopback(key.hostname) else hostname
    else:
        name = report_host if policy.own_method in _BY_REPORT else ""
    if not name or name.lower() == key.hostname.lower() or not _can_resolve(name) or policy.rejects(name):
        return None
    return InstanceKey(name, key.port)


_Reverse = tuple[dict[InstanceKey, tuple[InstanceKey, ...]], dict[str, list[str]]]
"""Endpoints by the instance that they lead to, and host names by what they resolve to."""


@dataclass(slots=True)
class NameTable:
    """Belongs to one event loop. Times are seconds of one monotonic clock, which the caller reads."""

    policy: NamePolicy = field(default_factory=NamePolicy)
    _hosts: dict[str, ResolvedName] = field(default_factory=dict)
    _endpoints: dict[InstanceKey, InstanceKey] = field(default_factory=dict)
    _until: dict[InstanceKey, float] = field(default_factory=dict)
    _claims: dict[InstanceKey, InstanceKey] = field(default_factory=dict)
    _refuted: set[InstanceKey] = field(default_factory=set)
    _reverse: _Reverse | None = None
    """For `names_of`; made when it is called after a change."""
    _wanted: set[str] = field(default_factory=set)
    _distinct: dict[tuple[InstanceKey, InstanceKey], float] = field(default_factory=dict)
    """Instances that look like one server and are two, or cannot be compared; when that expires."""

    def resolve(self, key: InstanceKey) -> InstanceKey:
        """The instance to which an endpoint leads, as far as is known."""
        if not key.names_a_server:
            return key
        host = self._hosts.get(key.hostname)
        named = InstanceKey(host.name, key.port) if host is not None and self.policy.looks_up else key
        own = self._endpoints.get(named)
        return own if own is not None else self._endpoints.get(key, named)

    def host_name(self, host: str) -> str:
        """What a host name resolves to, as far as is known."""
        known = self._hosts.get(host)
        return host if known is None else known.name

    def restore(self, endpoint: InstanceKey, own: InstanceKey, now: float) -> None:
        """It was known before a restart: it counts, and is looked up again if names are resolved."""
        self.add_name(endpoint, own, now)
        if self.policy.looks_up and not is_address(endpoint.hostname) and len(self._wanted) < _MOST_NAMES:
            self._wanted.add(endpoint.hostname)

    def set_claims(self, claims: Mapping[InstanceKey, InstanceKey]) -> None:
        """The registered names of now: endpoints, each with the instance to which it should lead."""
        if claims != self._claims:
            self._claims = dict(claims)
            self._refuted &= claims.keys()

    def is_settled(self, key: InstanceKey) -> bool:
        """False for a name that has to be looked up first; `names_to_look_up` has it from then on."""
        if not self.policy.looks_up or not key.names_a_server or not _can_resolve(key.hostname):
            return True
        if key.hostname in self._hosts or key in self._endpoints or is_address(key.hostname):
            return True
        if len(self._wanted) < _MOST_NAMES:
            self._wanted.add(key.hostname)
        return False

    def names_to_look_up(self, now: float) -> frozenset[str]:
        """New names, and expired ones."""
        if not self.policy.looks_up:
            return frozenset()
        return frozenset(self._wanted) | {host for host, known in self._hosts.items() if known.until <= now}

    def resolved_name(self, host: str, name: str | None, now: float) -> None:
        """A look-up of ``host`` has ended; None: it failed, and the earlier result stays."""
        self._wanted.discard(host)
        self._reverse = None
        if name is None or self.policy.rejects(name):
            known = self._hosts.get(host)
            kept = host if known is None or name is not None else known.name
            self._hosts[host] = ResolvedName(kept, now + min(_FAILURE_SECONDS, self.policy.expiry_seconds))
            return
        self._hosts[host] = ResolvedName(name, now + self.policy.expiry_seconds)
        for endpoint, own in self._endpoints.items():  # entered when the name resolved to something else
            if endpoint.hostname == host and own.hostname != name:
                self._until[endpoint] = now

    def add_name(self, endpoint: InstanceKey, own: InstanceKey, now: float) -> None:
        """The server at ``endpoint`` is the one at ``own``: they were compared."""
        if endpoint == own:
            return
        self._reverse = None
        self._endpoints[endpoint] = own
        self._until[endpoint] = now + self.policy.expiry_seconds
        for other, target in list(self._endpoints.items()):  # names lead to instances, not to names
            if target == endpoint:
                self._endpoints[other] = own
        self._endpoints.pop(own, None)

    def defer_check(self, endpoint: InstanceKey, until: float) -> None:
        """Keep what is known of this endpoint, which cannot be checked now, for so long."""
        if endpoint in self._endpoints or endpoint in self._claims:
            self._until[endpoint] = until

    def recheck_names_of(self, own: InstanceKey, now: float) -> None:
        """The server does not answer: its other names may lead to its successor soon."""
        for endpoint in self.names_of(own):
            if self._until.get(endpoint, 0.0) > now + _DOUBTFUL_SECONDS:
                self._until[endpoint] = now

    def mark_distinct(self, one: InstanceKey, other: InstanceKey, until: float) -> None:
        self._distinct[min(one, other), max(one, other)] = until

    def are_distinct(self, one: InstanceKey, other: InstanceKey, now: float) -> bool:
        return self._distinct.get((min(one, other), max(one, other)), now) > now

    def remove_name(self, endpoint: InstanceKey) -> bool:
        """It leads to another server. False if it was only a claim."""
        self._reverse = None
        self._until.pop(endpoint, None)
        if endpoint in self._claims:
            self._refuted.add(endpoint)
        return self._endpoints.pop(endpoint, None) is not None

    def names_to_check(self, now: float) -> Mapping[InstanceKey, InstanceKey]:
        """Endpoints for which a connection should show, again or for the first time, where they lead."""
        open_claims = {
            one: own
            for one, own in self._claims.items()
            if one not in self._endpoints and one not in self._refuted
        }
        known = {**open_claims, **self._endpoints}
        return {one: own for one, own in known.items() if self._until.get(one, 0.0) <= now}

    def names_of(self, own: InstanceKey) -> tuple[InstanceKey, ...]:
        """The other endpoints that lead to an instance: those that were seen, and those by look-ups."""
        if self._reverse is None:
            self._reverse = self._reversed()
        endpoints, hosts = self._reverse
        others = endpoints.get(own, ())
        if not hosts:
            return others
        named = {
            InstanceKey(host, one.port) for one in (own, *others) for host in hosts.get(one.hostname, ())
        }
        return tuple(sorted({*others, *named} - {own}))

    def _reversed(self) -> _Reverse:
        endpoints: defaultdict[InstanceKey, list[InstanceKey]] = defaultdict(list)
        for endpoint, own in self._endpoints.items():
            endpoints[own].append(endpoint)
        hosts: defaultdict[str, list[str]] = defaultdict(list)
        for host, known in self._hosts.items():
            if known.name != host and self.policy.looks_up:
                hosts[known.name].append(host)
        return {own: tuple(sorted(names)) for own, names in endpoints.items()}, dict(hosts)

    def cache(self, instances: Iterable[InstanceKey], now: float) -> dict[str, ResolvedName]:
        """All known names and what they resolve to, sorted, for `hostname-resolve-cache`."""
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
        """Forget all of it; names that are still used are looked up again."""
        self._hosts.clear()
        self._endpoints.clear()
        self._until.clear()
        self._refuted.clear()
        self._distinct.clear()
        self._reverse = None


def with_known_names(instance: Instance, table: NameTable) -> Instance:
    """The instance with the known names of all servers in its fields."""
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
    """Whether `with_known_names` may change the instance when the names of these hosts have changed."""
    keys = chain(
        (instance.key, instance.master_key, instance.replication_group_primary_key),
        instance.replicas,
        instance.replication_group_members,
        (channel.master_key for channel in instance.channels),
    )
    return any(key.hostname in hosts for key in keys)


def _can_resolve(host: str) -> bool:
    """Lists of names and the marks of detached replicas are no host names."""
    return bool(host) and "," not in host and not host.startswith("//")
