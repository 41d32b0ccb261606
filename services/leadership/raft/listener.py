"""Accepts and authenticates incoming raft connections.

Unauthenticated connections are limited in number and in duration, including the TLS handshake. A refused
connection is reported to the operator for one minute, with the reason, such as a different secret or a member
that is missing from this node's configuration.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple

import structlog

from services.host import round_trips
from services.host.clock import boottime
from services.host.ports import bind_tcp, unmapped
from services.host.tasks import TaskSet, cancel_and_wait
from services.host.timeouts import wait_for
from services.leadership.raft.channel import FRAME_BYTES_MAX, Channel
from services.leadership.raft.errors import (
    NotAdmittedError,
    PeerError,
    RaftConfigurationError,
    SecretMismatchError,
)
from services.leadership.raft.handshake import server_handshake
from services.leadership.raft.own_end import LocalEndpoint
from services.leadership.raft.streams import TcpStream

_log = structlog.get_logger(__name__)

HANDSHAKE_SECONDS = 2.0
_UNAUTHENTICATED_MAX = 32
_BACKLOG = 64
_REFUSED_MAX = 8
_REFUSED_SECONDS = 60.0
_ACCEPT_RETRY_SECONDS = 0.2

Receive = Callable[[Channel], Awaitable[None]]


class _RefusedConnection(NamedTuple):
    at: float
    reason: str
    has_other_secret: bool


class Listener:
    """Listens on the raft port, and runs ``receive`` on each admitted connection until it closes."""

    def __init__(self, own: LocalEndpoint, receive: Receive) -> None:
        self.channels: dict[str, Channel] = {}
        """The admitted connections, keyed by member id."""
        self._own, self._receive = own, receive
        self._sockets: list[socket.socket] = []
        self._tasks = TaskSet()
        self._unauthenticated = 0
        self._refused: dict[str, _RefusedConnection] = {}

    async def start(self) -> None:
        """Start listening. Raises RaftConfigurationError if the address cannot be bound."""
        bind = self._own.config.bind
        try:
            self._sockets = await _open_sockets(bind.host, bind.port)
        except OSError as error:
            raise RaftConfigurationError(f"raft cannot listen on {bind}: {error}") from error
        for sock in self._sockets:
            self._tasks.start(self._accept_loop(sock))

    async def stop(self) -> None:
        await cancel_and_wait(self._tasks)
        for sock in self._sockets:
            sock.close()

    @property
    def has_refused_secret(self) -> bool:
        """Return whether a connection was recently refused because the peer uses a different secret."""
        oldest = boottime() - _REFUSED_SECONDS
        return any(refusal.has_other_secret and refusal.at > oldest for refusal in self._refused.values())

    @property
    def refused(self) -> tuple[str, ...]:
        """Return a message with the reason for each recently refused connection."""
        oldest = boottime() - _REFUSED_SECONDS
        self._refused = {host: refusal for host, refusal in self._refused.items() if refusal.at > oldest}
        return tuple(
            f"refused a raft connection from {host}: {refusal.reason}"
            for host, refusal in sorted(self._refused.items())
        )

    async def _accept_loop(self, listening: socket.socket) -> None:
        await self._own.is_ready.wait()
        while True:
            try:
                await _wait_readable(listening)
                connection, address = listening.accept()
            except BlockingIOError:
                continue
            except OSError as error:  # out of file descriptors, or the connection is already closed
                _log.warning("raft: cannot accept a connection", reason=str(error))
                await asyncio.sleep(_ACCEPT_RETRY_SECONDS)
                continue
            if self._unauthenticated >= _UNAUTHENTICATED_MAX:
                connection.close()
                continue
            self._unauthenticated += 1
            connection.setblocking(False)
            self._tasks.start(self._serve(connection, unmapped(address[0]))).add_done_callback(
                partial(_close_if_cancelled, connection)
            )

    async def _serve(self, connection: socket.socket, host: str) -> None:
        channel = None
        try:
            try:
                seconds = HANDSHAKE_SECONDS + round_trips.allowance(4, host)
                channel = await wait_for(self._authenticate(connection), seconds, release=Channel.abort)
            except TimeoutError:
                raise PeerError("the peer did not authenticate in time") from None
            finally:
                self._unauthenticated -= 1
            self._replace_channel(channel, host)
            await self._receive(channel)
        except (PeerError, OSError) as error:
            if channel is None:
                self._record_refusal(error.member if isinstance(error, NotAdmittedError) else host, error)
            else:
                _log.info("raft: connection closed", member=channel.member, error=str(error))
        finally:
            if channel is not None:
                channel.abort()
                if self.channels.get(channel.member) is channel:
                    del self.channels[channel.member]

    async def _authenticate(self, connection: socket.socket) -> Channel:
        own = self._own
        try:
            tcp = TcpStream(*await asyncio.open_connection(sock=connection, limit=2 * FRAME_BYTES_MAX))
        except BaseException:
            connection.close()
            raise
        try:
            channel = await server_handshake(tcp, own.credentials.server, own.config, own.standing)
            own.admit(channel)
        except NotAdmittedError:
            tcp.writer.close()  # flush this node's status, so that the peer can explain the refusal
            raise
        except BaseException:
            tcp.abort()
            raise
        return channel

    def _replace_channel(self, channel: Channel, host: str) -> None:
        self._refused.pop(channel.member, None)
        if host in self._refused and boottime() - self._refused[host].at < HANDSHAKE_SECONDS:
            del self._refused[host]  # the peer succeeded with its second secret
        before = self.channels.get(channel.member)
        if before is not None:
            before.abort()  # the member has reconnected
        self.channels[channel.member] = channel

    def _record_refusal(self, host: str, error: Exception) -> None:
        known, why = self._refused.pop(host, None), str(error) or "the handshake was not completed"
        if known is None or known.reason != why:
            _log.warning("raft: a connection was refused", host=host, reason=why)
        while len(self._refused) >= _REFUSED_MAX:
            del self._refused[next(iter(self._refused))]
        self._refused[host] = _RefusedConnection(boottime(), why, isinstance(error, SecretMismatchError))


async def _open_sockets(host: str, port: int) -> list[socket.socket]:
    """Open a listening socket on each address of the host; ``::`` includes IPv4. Raises OSError."""
    with contextlib.ExitStack() as opened:
        sockets = []
        if host == "::":  # RaftBind cannot have an empty host
            sockets.append(opened.enter_context(bind_tcp("", port)))
        else:
            for family, address in await _resolve_bind_addresses(host, port):
                sock = opened.enter_context(socket.socket(family, socket.SOCK_STREAM))
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                if family == socket.AF_INET6:
                    sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
                sock.bind(address)
                sockets.append(sock)
        for sock in sockets:
            sock.setblocking(False)
            sock.listen(_BACKLOG)
        opened.pop_all()  # keep the sockets open
        return sockets


async def _resolve_bind_addresses(host: str, port: int) -> list[tuple[int, Any]]:
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        loop = asyncio.get_running_loop()
        infos = await loop.getaddrinfo(host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        return list(dict.fromkeys((family, address) for family, _, _, _, address in infos))
    return [(socket.AF_INET if ip.version == 4 else socket.AF_INET6, (host, port))]


async def _wait_readable(listening: socket.socket) -> None:
    """Wait for a connection. ``sock_accept`` would lose one that arrives just as the task is cancelled."""
    loop, is_readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(listening, is_readable.set)
    try:
        await is_readable.wait()
    finally:
        loop.remove_reader(listening)


def _close_if_cancelled(connection: socket.socket, task: asyncio.Task[None]) -> None:
    if task.cancelled():  # the task may never have started
        connection.close()
