"""Recognizes IP addresses and loopback hosts."""

from __future__ import annotations

import ipaddress
from functools import lru_cache

__all__ = ["is_address", "is_loopback", "match_nothing"]


@lru_cache(maxsize=1024)
def is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def is_loopback(host: str) -> bool:
    if not is_address(host):
        return host.lower() == "localhost"
    address = ipaddress.ip_address(host)
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return (mapped or address).is_loopback


def match_nothing(*_names: object) -> bool:
    """The default for a filter of hosts, users or clusters. Unlike a lambda, it can be pickled."""
    return False
