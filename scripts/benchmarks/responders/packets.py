"""The server's side of the MySQL protocol: greeting, login by ``mysql_native_password``, texts."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator

from pymysql.constants import CLIENT

__all__ = [
    "NULL",
    "OK",
    "SALT",
    "cells",
    "column_name",
    "error",
    "framed",
    "greeting",
    "length",
    "login_of",
    "packets",
    "scramble",
    "status_of_end",
    "status_of_ok",
]

PLUGIN = b"mysql_native_password"
SALT = b"orchestray fleet 020"
"""The same for every login, so that the expected reply is computed once. The responders have no data."""
OK = b"\x00\x00\x00\x02\x00\x00\x00"
"""No rows affected, autocommit."""
_CAPABILITIES = (
    CLIENT.LONG_PASSWORD | CLIENT.FOUND_ROWS | CLIENT.LONG_FLAG | CLIENT.CONNECT_WITH_DB | CLIENT.PROTOCOL_41
    | CLIENT.TRANSACTIONS | CLIENT.SECURE_CONNECTION | CLIENT.MULTI_STATEMENTS | CLIENT.MULTI_RESULTS
    | CLIENT.PS_MULTI_RESULTS | CLIENT.PLUGIN_AUTH | CLIENT.CONNECT_ATTRS
    | CLIENT.PLUGIN_AUTH_LENENC_CLIENT_DATA
)  # fmt: skip
"""Without DEPRECATE_EOF, TLS and compression: clients do without what a server does not offer."""
_UTF8MB4 = 255
_SHORTEST_LOGIN = 33
NULL = 0xFB


def framed(payloads: Iterable[bytes], first: int = 0) -> bytes:
    """With headers; ``first`` is the number of the first packet."""
    return b"".join(
        len(payload).to_bytes(3, "little") + bytes([(first + number) & 255]) + payload
        for number, payload in enumerate(payloads)
    )


def packets(data: bytes) -> tuple[list[bytes], bytes]:
    """The payloads of the whole packets, and what is left."""
    found, place = [], 0
    while len(data) - place >= 4:
        end = place + 4 + int.from_bytes(data[place : place + 3], "little")
        if end > len(data):
            break
        found.append(data[place + 4 : end])
        place = end
    return found, data[place:]


def greeting(version: str, thread_id: int) -> bytes:
    flags = _CAPABILITIES.to_bytes(4, "little")
    return b"".join(
        (
            b"\x0a", version.encode(), b"\x00", thread_id.to_bytes(4, "little"), SALT[:8], b"\x00", flags[:2],
            bytes([_UTF8MB4]), b"\x02\x00", flags[2:], bytes([len(SALT) + 1]), bytes(10), SALT[8:], b"\x00",
            PLUGIN, b"\x00",
        )
    )  # fmt: skip


def login_of(payload: bytes) -> tuple[str, bytes]:
    """User and scrambled password. Raises ValueError for what is no login of this protocol."""
    if len(payload) < _SHORTEST_LOGIN or not int.from_bytes(payload[:4], "little") & CLIENT.PROTOCOL_41:
        raise ValueError("no login of protocol 4.1")
    user, _, rest = payload[32:].partition(b"\x00")
    size, place = _number(rest, 0) if rest else (0, 0)
    return user.decode(errors="replace"), rest[place : place + size]


def scramble(password: str) -> bytes:
    """What a client that knows the password answers to `SALT`."""
    once = hashlib.sha1(password.encode()).digest()
    mixed = hashlib.sha1(SALT + hashlib.sha1(once).digest()).digest()
    return bytes(one ^ other for one, other in zip(once, mixed, strict=True))


def error(number: int, text: str, state: str = "HY000") -> bytes:
    return b"\xff" + number.to_bytes(2, "little") + b"#" + state.encode() + text.encode()


def status_of_end(payload: bytes) -> int:
    """The server's status in the packet after columns or rows."""
    return int.from_bytes(payload[3:5], "little")


def status_of_ok(payload: bytes) -> int:
    _, place = _number(payload, 1)
    _, place = _number(payload, place)
    return int.from_bytes(payload[place : place + 2], "little")


def cells(payload: bytes) -> Iterator[bytes | None]:
    """The values of a row of a text result."""
    place = 0
    while place < len(payload):
        if payload[place] == NULL:
            place += 1
            yield None
            continue
        size, place = _number(payload, place)
        yield payload[place : place + size]
        place += size


def column_name(definition: bytes) -> str:
    """The name in a column's definition: the fifth of six texts."""
    return [each or b"" for _, each in zip(range(5), cells(definition), strict=False)][4].decode()


def length(number: int) -> bytes:
    if number < 251:
        return bytes([number])
    if number < 1 << 16:
        return b"\xfc" + number.to_bytes(2, "little")
    return b"\xfd" + number.to_bytes(3, "little")


def _number(data: bytes, place: int) -> tuple[int, int]:
    """A length, and the place behind it."""
    first = data[place]
    size = {0xFC: 2, 0xFD: 3, 0xFE: 8}.get(first, 0)
    if not size:
        return first, place + 1
    return int.from_bytes(data[place + 1 : place + 1 + size], "little"), place + 1 + size
