"""Finds free TCP ports on the loopback interface, and binds TCP and Unix sockets."""

from __future__ import annotations

import errno
import os
import random
import socket
from collections import deque
from pathlib import Path

LOOPBACK = "127.0.0.1"

_FIRST, _LAST = 15000, 65535
_TRIES = 500
_DEFAULT_EPHEMERAL = (32768, 60999)
_RANDOM = random.SystemRandom()
_CLAIMS_KEPT = 128
_claims: deque[int] = deque()  # file descriptors


class NoFreePortError(Exception):
    """Every port that was tried is in use."""


def free_port() -> int:
    """Return an unused port outside the kernel's ephemeral port range.

    An outgoing connection could take an ephemeral port while its server is down, and prevent a restart.
    Recently returned ports are not given to any process again. Another program can still bind the port before
    the caller does; in that case, call this function again.
    """
    low, high = _ephemeral_range()
    for _ in range(_TRIES):
        port = _RANDOM.randint(_FIRST, _LAST)
        if not low <= port <= high and is_free(port) and _reserve_port(port):
            return port
    raise NoFreePortError(f"no free port on {LOOPBACK} within {_FIRST}..{_LAST} after {_TRIES} tries")


def _reserve_port(port: int) -> bool:
    """Reserve the port by binding an abstract socket name, which is unique within the network namespace."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as claim:
        try:
            claim.bind(f"\0orchestray-port-{port}")
        except OSError as error:
            return error.errno != errno.EADDRINUSE
        _claims.append(claim.detach())
    if len(_claims) > _CLAIMS_KEPT:
        os.close(_claims.popleft())
    return True


def is_free(port: int) -> bool:
    """Return whether a server could bind to the port on the loopback interface."""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((LOOPBACK, port))
        except OSError:
            return False
    return True


def _ephemeral_range() -> tuple[int, int]:
    try:
        low, high = Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()
    except OSError:
        return _DEFAULT_EPHEMERAL
    if int(low) <= _FIRST and int(high) >= _LAST - 1000:
        return _DEFAULT_EPHEMERAL  # the configured range leaves almost no ports, so it cannot be avoided
    return int(low), int(high)


def bind_tcp(host: str, port: int) -> socket.socket:
    """Return a TCP socket that is bound to the address but not yet listening. Raises OSError.

    An empty host means all IPv4 addresses, and all IPv6 addresses if this host has IPv6. Pass the addresses
    of such a socket's clients through `unmapped`.
    """
    if not host:
        try:
            return _bind(socket.AF_INET6, host, port)
        except OSError as error:
            if error.errno == errno.EADDRINUSE:  # with IPv4 alone, IPv6 clients would reach another program
                raise
    return _bind(socket.AF_INET6 if ":" in host else socket.AF_INET, host, port)


def _bind(family: socket.AddressFamily, host: str, port: int) -> socket.socket:
    # asyncio disables Nagle's algorithm only if the protocol is explicitly IPPROTO_TCP. With Nagle's
    # algorithm, a response on a keep-alive connection stalls for 40 ms between its headers and its body.
    listening = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6 and not host:  # the default depends on net.ipv6.bindv6only
            listening.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        listening.bind((host, port))
    except OSError:
        listening.close()
        raise
    return listening


def unmapped(host: str) -> str:
    """Return ``10.0.0.5`` for ``::ffff:10.0.0.5``, which is how an IPv6 socket reports an IPv4 address."""
    return host.removeprefix("::ffff:") if "." in host else host


def bind_unix(path: str) -> socket.socket:
    """Bind a Unix socket, replacing a stale socket file left by a dead process. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(1.0)
        if Path(path).is_socket() and probe.connect_ex(path) == errno.ECONNREFUSED:
            Path(path).unlink()
    listening = socket.socket(socket.AF_UNIX)
    try:
        listening.bind(path)
    except OSError:
        listening.close()
        raise
    return listening
