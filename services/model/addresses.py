"""Recognizes IP addresses and loopback hosts, and matches host filters."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from functools import lru_cache

from services.model.keys import InstanceKey

__all__ = ["endpoint_matches", "hostname_matches", "is_address", "is_loopback", "match_nothing"]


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
    address = ipaddress.ip_address(host)
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return (mapped or address).is_loopback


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
