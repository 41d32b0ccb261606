"""Recognizes IP addresses and loopback hosts, and matches host filters."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from functools import lru_cache

from services.model.keys import InstanceKey

OUTSIDE_NETWORKS = -1
"""The error number of a connection that was not attempted, because its address is not allowed."""


@lru_cache(maxsize=16_384)
def is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


@lru_cache(maxsize=16_384)
def is_loopback(host: str) -> bool:
    if not is_address(host):
        return host.lower() == "localhost"
    return _unmapped_address(host).is_loopback


@lru_cache(maxsize=16_384)
def is_allowed(address: str, networks: tuple[str, ...]) -> bool:
    """Return whether an IP address is in one of the networks. An empty list allows every address."""
    return not networks or any(
        _unmapped_address(address) in _unmapped_network(network) for network in networks
    )


def _unmapped_network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    network = ipaddress.ip_network(text, strict=False)
    first = _unmapped_address(str(network.network_address))
    if first.version == network.version:
        return network
    return ipaddress.ip_network((first, network.prefixlen - network.max_prefixlen + first.max_prefixlen))


def _unmapped_address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    address = ipaddress.ip_address(text)
    return (address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None) or address


def match_nothing(*_names: object) -> bool:
    """The default for a filter of hosts, users or clusters. Unlike a lambda, it can be pickled."""
    return False


def endpoint_matches(filters: Iterable[str], key: InstanceKey) -> bool:
    """Return whether any host filter matches the server's ``hostname:port``."""
    return any(_host_entry_matches(entry, key.hostname, f"{key.hostname}:{key.port}") for entry in filters)


def hostname_matches(filters: Iterable[str], hostname: str) -> bool:
    """Return whether any host filter matches the host name without a port."""
    return any(_host_entry_matches(entry, hostname, hostname) for entry in filters)


def _host_entry_matches(entry: str, hostname: str, text: str) -> bool:
    if is_address(entry):
        return entry == hostname
    return bool(entry) and re.search(entry, text) is not None


def is_plain_host(name: str) -> bool:
    """No quoting survives ``ssh``, so a name for it has no other character, and is no option."""
    return bool(re.fullmatch(r"[A-Za-z0-9_:][A-Za-z0-9_.:%-]*", name))
