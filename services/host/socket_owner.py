"""Asks the kernel which user owns the other end of a connection."""

from __future__ import annotations

import socket
import struct
from contextlib import suppress

from services.host.ports import unmapped

PEER_USER = "peer_user"
"""The key of a request's state under which the API's listener stores the result."""
_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_REQUEST_FLAG = 1
_ALL_STATES = 0xFFFFFFFF
_LISTENING = 10
_ANY_COOKIE = b"\xff" * 8
# The structures of sock_diag(7): nlmsghdr, then inet_diag_req_v2 or inet_diag_msg.
_REQUEST = struct.Struct("=IHH8x BB2xI 4s16s16sI8s")
_REPLY = struct.Struct("=4xH10x xB2x 48x 12xII")
_CREDENTIALS = struct.Struct("=4xI4x")


def peer_user(connection: socket.socket) -> int | None:
    """Return the peer's user id, or None unless a process in this network namespace has it open."""
    with suppress(OSError):  # the peer has disconnected, or the kernel lacks sock_diag
        if connection.family != socket.AF_UNIX:
            return _tcp_owner(connection.getpeername(), connection.getsockname())
        credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        return int(_CREDENTIALS.unpack(credentials)[0])
    return None


def _tcp_owner(source: tuple[str, int], target: tuple[str, int]) -> int | None:
    """Look up one socket. Reading /proc/net/tcp would take as long as listing all of them."""
    hosts = unmapped(source[0]), unmapped(target[0])
    family = socket.AF_INET6 if ":" in hosts[0] else socket.AF_INET
    request = _REQUEST.pack(
        *(_REQUEST.size, _SOCK_DIAG_BY_FAMILY, _REQUEST_FLAG),
        *(family, socket.IPPROTO_TCP, _ALL_STATES),
        struct.pack("!HH", source[1], target[1]),
        *(socket.inet_pton(family, host) for host in hosts),
        *(0, _ANY_COOKIE),
    )
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(request)
        reply = kernel.recv(_REPLY.size, socket.MSG_DONTWAIT)  # the kernel has replied within `send`
    kind, state, user, inode = _REPLY.unpack(reply)
    # Without a match, the kernel returns any listener on that port. A closed socket appears as root's.
    return int(user) if kind == _SOCK_DIAG_BY_FAMILY and state != _LISTENING and inode else None
