"""Opens TCP connections to servers: resolves the name, connects and awaits the greeting, with a timeout."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
import re
import socket
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from pymysql.constants import CLIENT

from services.host import round_trips
from services.host.lookups import Lookups
from services.host.timeouts import wait_for
from services.model.addresses import OUTSIDE_NETWORKS, is_allowed
from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.mysql.errors import ConnectError

_Addresses = list[tuple[socket.AddressFamily, Any]]
_GREETING_PEEK_BYTES = 256
_TLS_CAPABILITY = re.compile(rb".{5}[^\0]*\0.{14}(.)", re.DOTALL)
"""The second byte of the capabilities, after the version, the thread id, the salt and a filler."""
_GREETING_VERSIONS = (0x09, 0x0A, 0xFF)  # protocol 9, 10, or an error packet


class ThreadPools:
    """The thread pools for one kind of server, so that hung proxies cannot starve MySQL connections."""

    def __init__(self, name: str) -> None:
        self.driver = ThreadPoolExecutor(max_workers=256, thread_name_prefix=name)
        self.names = Lookups(f"resolve-{name}", threads=16)
        self.doubtful_names = Lookups(f"resolve-{name}-again", threads=8)
        self.doubtful: set[str] = set()
        """Names that failed to resolve. They are retried in separate threads to avoid delaying others."""


SERVER_THREADS = ThreadPools("mysql")


def discard_result(future: asyncio.Future[Any]) -> None:
    """Discard the result of an abandoned operation, so that its later failure is not logged."""
    if not future.cancelled():
        future.exception()


def os_error_text(error: OSError) -> str:
    return error.strerror or str(error) or type(error).__name__


async def _resolve_addresses(key: InstanceKey, deadline: float, threads: ThreadPools) -> _Addresses:
    with contextlib.suppress(ValueError):
        ip = ipaddress.ip_address(key.hostname)
        family = socket.AF_INET if ip.version == 4 else socket.AF_INET6
        return [(family, (key.hostname, key.port))]
    loop = asyncio.get_running_loop()
    resolvers = threads.doubtful_names if key.hostname in threads.doubtful else threads.names
    future = asyncio.ensure_future(resolvers.addresses(key.hostname, key.port))
    future.add_done_callback(discard_result)
    try:
        done, _ = await asyncio.wait({future}, timeout=max(0.001, deadline - loop.time()))
    finally:
        future.cancel()
    threads.doubtful.add(key.hostname)
    if not done:
        raise ConnectError(
            key, CheckOutcome.UNRESOLVED, f"the name {key.hostname!r} was not resolved in time: check the DNS"
        )
    try:
        addresses = future.result()
    except (OSError, UnicodeError) as error:
        reason = os_error_text(error) if isinstance(error, OSError) else "not a valid host name"
        raise ConnectError(
            key, CheckOutcome.UNRESOLVED, f"the name {key.hostname!r} does not resolve: {reason}"
        ) from None
    threads.doubtful.discard(key.hostname)
    return addresses


def allowed_addresses(key: InstanceKey, addresses: _Addresses, networks: tuple[str, ...]) -> _Addresses:
    """Return the server's addresses that may be contacted. Raises ConnectError if all of them lie outside."""
    allowed = [(family, address) for family, address in addresses if is_allowed(address[0], networks)]
    if addresses and not allowed:
        names = ", ".join(dict.fromkeys(address[0] for _, address in addresses))
        text = f"not contacted, because {names} is outside MySQLTopologyAllowedNetworks"
        # Like a refused certificate, this says nothing about the server's death.
        raise ConnectError(key, CheckOutcome.REJECTED, text, OUTSIDE_NETWORKS)
    return allowed


async def connected_socket(
    key: InstanceKey,
    networks: tuple[str, ...],
    deadline: float,
    timeout: float,
    threads: ThreadPools = SERVER_THREADS,
) -> socket.socket:
    """Connect to the first of the server's addresses in ``networks`` that accepts. Raises ConnectError."""
    loop = asyncio.get_running_loop()
    # An exception in a local variable would form a reference cycle, and dead servers would cause many.
    failure = CheckOutcome.UNRESOLVED, "the host name resolved to no addresses"
    for family, address in allowed_addresses(key, await _resolve_addresses(key, deadline, threads), networks):
        raw = socket.socket(family, socket.SOCK_STREAM)
        raw.setblocking(False)
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        connecting = asyncio.ensure_future(_try_connect(raw, address))
        try:
            left = deadline + round_trips.allowance(1, key.hostname) - loop.time()
            done, _ = await asyncio.wait({connecting}, timeout=max(0.001, left))
        except BaseException:
            connecting.cancel()
            raw.close()
            raise
        if not done:
            connecting.cancel()
            failure = CheckOutcome.UNREACHABLE, f"connection timed out after {timeout:g} s"
        elif refusal := connecting.result():
            failure = refusal
        else:
            round_trips.measure(key.hostname, raw)
            return raw
        raw.close()
    raise ConnectError(key, *failure)


async def _try_connect(raw: socket.socket, address: Any) -> tuple[CheckOutcome, str] | None:
    """Connect the socket. Return None, or the outcome and the reason of the failure."""
    try:
        await asyncio.get_running_loop().sock_connect(raw, address)
    except OSError as error:
        error.__traceback__ = None  # it refers to the future that holds the error
        if isinstance(error, ConnectionRefusedError):
            return CheckOutcome.REFUSED, "connection refused"
        if isinstance(error, ConnectionResetError):  # the server is shutting down
            return CheckOutcome.LOST, "connection reset during the handshake"
        # asyncio's own message omits the reason.
        return CheckOutcome.UNREACHABLE, os.strerror(error.errno) if error.errno else os_error_text(error)
    return None


async def await_greeting(key: InstanceKey, raw: socket.socket, deadline: float, timeout: float) -> bool:
    """Wait for a MySQL greeting, without consuming it. Return False if it shows that TLS is not offered."""
    loop = asyncio.get_running_loop()
    readable: asyncio.Future[None] = loop.create_future()
    fd = raw.fileno()

    def on_readable() -> None:
        if not readable.done():
            readable.set_result(None)

    loop.add_reader(fd, on_readable)
    try:
        done, _ = await asyncio.wait({readable}, timeout=max(0.001, deadline - loop.time()))
    finally:
        loop.remove_reader(fd)
    if not done:
        text = f"accepted the connection and sent nothing for {timeout:g} s"
        raise ConnectError(key, CheckOutcome.SILENT, text)
    try:
        first = raw.recv(_GREETING_PEEK_BYTES, socket.MSG_PEEK)
    except OSError as error:
        raise ConnectError(key, CheckOutcome.LOST, os_error_text(error)) from None
    if not first:
        raise ConnectError(key, CheckOutcome.LOST, "closed the connection without a greeting")
    if len(first) >= 5 and (first[3] != 0 or first[4] not in _GREETING_VERSIONS):
        kind = "it speaks HTTP" if first.startswith(b"HTTP/") else f"its greeting starts with {first[:16]!r}"
        raise ConnectError(key, CheckOutcome.NOT_MYSQL, f"this is not a MySQL server: {kind}")
    capabilities = _TLS_CAPABILITY.match(first)
    return capabilities is None or bool(capabilities[1][0] << 8 & CLIENT.SSL)


async def speaks_http(key: InstanceKey, networks: tuple[str, ...], *, timeout: float) -> bool:
    """Return whether a silent port responds to an HTTP request. Do not use it on known MySQL servers."""
    loop = asyncio.get_running_loop()
    try:
        raw = await connected_socket(key, networks, loop.time() + timeout, timeout)
    except ConnectError:
        return False
    with raw:
        try:
            raw.send(b"HEAD / HTTP/1.0\r\n\r\n")
            reply = await wait_for(loop.sock_recv(raw, 5), timeout)
        except TimeoutError, OSError:
            return False
    return reply == b"HTTP/"
