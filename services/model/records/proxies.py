"""What the leader knows about the proxies that follow a cluster through the agent."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from services.model.keys import InstanceKey
from services.model.plurals import name_list

PROXY_FIX = (
    "start it, let it reach the API and agent ports of all nodes, and if the nodes have changed, run "
    "`orchestray setup` for it"
)
_WARNING_SECONDS = 900
_PROXIES_MAX = 300
"""The record must fit into a host attribute."""


@dataclass(frozen=True, slots=True)
class KnownProxy:
    address: str
    writer: InstanceKey
    """The master when its last check was answered. It routes to that server until it hears of another."""
    silent_since: int = 0
    """The Unix time at which its checks were found to have stopped, or 0 while they arrive."""
    is_needed: bool = False
    """Whether it is silent, and clients depend on it."""


@dataclass(frozen=True, slots=True)
class ProxyReport:
    """What the agent has heard recently. ``heard`` has each proxy's writer, by cluster id and address."""

    unrouted: frozenset[InstanceKey] = frozenset()
    heard: Mapping[str, Mapping[str, InstanceKey]] = field(default_factory=dict)
    brief: frozenset[tuple[str, str]] = frozenset()
    """The clusters and addresses whose checks have only just begun. They may be a person's test."""
    is_complete: bool = False
    """Whether the agent has listened for so long that a missing proxy is silent."""


def with_checks(
    known: Iterable[KnownProxy], heard: Mapping[str, InstanceKey], brief: Collection[str], now: int | None
) -> list[KnownProxy]:
    """Update a cluster's proxies. ``now`` is None while it is too early to call any of them silent."""
    proxies = {proxy.address: proxy for proxy in known}
    for address, proxy in proxies.items():
        if now is not None and not proxy.silent_since:
            proxies[address] = replace(proxy, silent_since=now)
    for address, writer in heard.items():
        if address in proxies or (address not in brief and len(proxies) < _PROXIES_MAX):
            proxies[address] = KnownProxy(address, writer)
    return [proxies[address] for address in sorted(proxies)]


def with_needs(
    proxies: Collection[KnownProxy], with_clients: Collection[str], now: int, *, is_required: bool
) -> tuple[KnownProxy, ...]:
    """Mark the silent proxies that are needed. The others are forgotten, as application hosts come and go."""
    are_all_silent = all(proxy.silent_since for proxy in proxies)
    marked = (
        replace(proxy, is_needed=is_required and (are_all_silent or proxy.address in with_clients))
        if proxy.silent_since
        else proxy
        for proxy in proxies
    )
    return tuple(
        one
        for one in marked
        if one.is_needed or not one.silent_since or now - one.silent_since < _WARNING_SECONDS
    )


def describe_silence(proxies: Collection[KnownProxy]) -> str:
    subject = "proxies on {} have" if len(proxies) > 1 else "proxy on {} has"
    return f"the {subject.format(name_list([proxy.address for proxy in proxies]))} stopped asking the leader"
