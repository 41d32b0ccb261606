"""HAProxy's login check, and a test of it. A driver would log in more often, by TLS or another plugin."""

from __future__ import annotations

import socket
import struct
from typing import BinaryIO

from services.model.keys import InstanceKey
from services.planning.setup.proxy_account import CHECK_USER

_SECURE_TRANSPORT_REQUIRED = 3159
_SECONDS = 2.0
_PROTOCOL_41, _PLUGIN_AUTH = 0x8201, 0x80000
_MAX_PACKET, _UTF8 = 1 << 24, 33
_OK, _ERROR, _QUIT = b"\x00", b"\xff", b"\x01"
_REPLY_BYTES = 1024


def check_lines(*, uses_sha2: bool) -> list[str]:
    """Return the check for HAProxy. Taking out a full replica would move all its load to the others."""
    plugin = ", with caching_sha2_password" if uses_sha2 else ""
    return [
        f"# Logs in like option mysql-check user {CHECK_USER}{plugin}. An error such as 1040 shows life too.",
        "option tcp-check",
        f"tcp-check send-binary {(_login_packet(uses_sha2) + _packet(_QUIT, 0)).hex()}",
        # An error in place of the greeting, or any reply after the greeting's last string.
        "tcp-check expect rbinary ^......00FF|^......000A(..){50,}00..000002",
    ]


def why_check_fails(key: InstanceKey, *, uses_sha2: bool) -> str:
    """Return why the server refuses the check's login from this host, or "". Blocks, and raises OSError."""
    with socket.create_connection((key.hostname, key.port), _SECONDS) as link, link.makefile("rb") as stream:
        if not (reply := _read_packet(stream)).startswith(_ERROR):
            link.sendall(_login_packet(uses_sha2))
            try:
                reply = _read_packet(stream)
            except TimeoutError:
                return "the server delays the login, as connection_control does after failed ones"
        if reply.startswith(_OK):
            link.sendall(_packet(_QUIT, 0))
            return ""
    if reply.startswith(_ERROR + _SECURE_TRANSPORT_REQUIRED.to_bytes(2, "little")):
        return "the server requires TLS, which the check cannot use"
    if reply.startswith(_ERROR):
        return reply[9 if reply[3:4] == b"#" else 3 :].decode(errors="replace")
    return "the account is missing, or it or the server uses another authentication plugin"


def _login_packet(uses_sha2: bool) -> bytes:
    flags = _PROTOCOL_41 | _PLUGIN_AUTH if uses_sha2 else _PROTOCOL_41
    login = struct.pack("<IIB23x", flags, _MAX_PACKET, _UTF8) + CHECK_USER.encode() + b"\0\0"
    if uses_sha2:
        login += b"caching_sha2_password\0"
    return _packet(login, 1)


def _packet(payload: bytes, number: int) -> bytes:
    return len(payload).to_bytes(3, "little") + bytes([number]) + payload


def _read_packet(stream: BinaryIO) -> bytes:
    length = int.from_bytes(stream.read(4)[:3], "little")
    if not length:
        raise ConnectionError("the server closed the connection")
    return stream.read(min(length, _REPLY_BYTES))
