"""Tracks the network round-trip time to each host that this process connects to, for extending timeouts.

The times come from the kernel's TCP statistics, so a slow server or a busy event loop does not inflate them.
"""

from __future__ import annotations

import socket
import struct
from functools import cache

SECONDS_MAX = 0.5
"""Measured round-trip times are capped at this value."""
LOGIN = 16
"""The maximum number of round trips for a MySQL login: a rejected attempt without TLS, then one with TLS."""

_LOCAL_SECONDS = 0.005  # shorter round trips count as zero, because the base timeouts cover them
_HOSTS_MAX = 16_384
_MIN_RTT = struct.Struct("=148xI")  # tcpi_min_rtt of struct tcp_info, in microseconds
_NOT_MEASURED = 0xFFFFFFFF

_by_host: dict[str, float] = {}


def measure(host: str, connected: socket.socket) -> None:
    """Record the connection's minimum round-trip time as the host's round-trip time."""
    try:
        info = connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _MIN_RTT.size)
        (microseconds,) = _MIN_RTT.unpack(info)
    except OSError, struct.error:
        return
    if microseconds == _NOT_MEASURED:
        return
    seconds = min(microseconds / 1e6, SECONDS_MAX)
    before = _by_host.pop(host, 0.0)
    _by_host[host] = seconds if seconds >= _LOCAL_SECONDS else 0.0
    if len(_by_host) > _HOSTS_MAX:
        del _by_host[next(iter(_by_host))]
    if _by_host[host] != before:
        _slowest_round_trip.cache_clear()


def allowance(count: float, host: str = "") -> float:
    """Return the seconds for ``count`` round trips to ``host``, or to the slowest host if it is unknown."""
    return count * (_by_host[host] if host in _by_host else _slowest_round_trip())


@cache
def _slowest_round_trip() -> float:
    return max(_by_host.values(), default=0.0)
