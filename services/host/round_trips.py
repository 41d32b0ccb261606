"""Network round-trip times to the hosts that this process connects to. Time limits are extended by them.

They come from the kernel's TCP statistics, so neither a slow server nor a busy event loop looks distant.
"""

from __future__ import annotations

import socket
import struct
from functools import cache

__all__ = ["LOGIN", "SECONDS_MAX", "allowance", "measure"]

SECONDS_MAX = 0.5
"""A longer round trip extends no limit further."""
LOGIN = 16
"""Round trips for a MySQL login at most: a refused attempt without TLS, then one with it."""

_LOCAL_SECONDS = 0.005  # shorter ones count as zero: the fixed part of each limit covers them
_HOSTS_MAX = 16_384
_MIN_RTT = struct.Struct("=148xI")  # tcpi_min_rtt of struct tcp_info, in microseconds
_NOT_MEASURED = 0xFFFFFFFF

_by_host: dict[str, float] = {}


def measure(host: str, connected: socket.socket) -> None:
    """Remember the shortest round trip that this connection has had."""
    try:
        info = connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _MIN_RTT.size)
        (microseconds,) = _MIN_RTT.unpack(info)
    except (OSError, struct.error):
        return
    if microseconds == _NOT_MEASURED:
        return
    seconds = min(microseconds / 1e6, SECONDS_MAX)
    before = _by_host.pop(host, 0.0)
    _by_host[host] = seconds if seconds >= _LOCAL_SECONDS else 0.0
    if len(_by_host) > _HOSTS_MAX:
        del _by_host[next(iter(_by_host))]
    if _by_host[host] != before:
        _slowest.cache_clear()


def allowance(count: float, host: str = "") -> float:
    """Seconds for ``count`` round trips to ``host``; to the most distant host if that one is not measured."""
    return count * (_by_host[host] if host in _by_host else _slowest())


@cache
def _slowest() -> float:
    return max(_by_host.values(), default=0.0)
