"""The server's side of the MySQL protocol: the greeting, ``mysql_native_password`` and text results."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator

from pymysql.constants import CLIENT

PLUGIN = b"mysql_native_password"
SALT = b"orchestray fleet 020"
"""Every login uses this salt, so the expected reply is computed once. The responders have no data."""
OK = b"\x00\x00\x00\x02\x00\x00\x00"
"""An OK packet with no affected rows, and autocommit on."""
_CAPABILITIES = (
    CLIENT.LONG_PASSWORD | CLIENT.FOUND_ROWS | CLIENT.LONG_FLAG | CLIENT.CONNECT_WITH_DB | CLIENT.PROTOCOL_41
    | CLIENT.TRANSACTIONS | CLIENT.SECURE_CONNECTION | CLIENT.MULTI_STATEMENTS | CLIENT.MULTI_RESULTS
    | CLIENT.PS_MULTI_RESULTS | CLIENT.PLUGIN_AUTH | CLIENT.CONNECT_ATTRS
    | CLIENT.PLUGIN_AUTH_LENENC_CLIENT_DATA
)  # fmt: skip
"""DEPRECATE_EOF, TLS and compression are not offered, so clients do without them."""
_UTF8MB4 = 255
_SHORTEST_LOGIN = 33
NULL = 0xFB


def framed(payloads: Iterable[bytes], first: int = 0) -> bytes:
    """Add packet headers to the payloads. ``first`` is the sequence number of the first packet."""
    return b"".join(
        len(payload).to_bytes(3, "little") + bytes([(first + number) & 255]) + payload
        for number, payload in enumerate(payloads)
    )


def packets(data: bytes) -> tuple[list[bytes], bytes]:
    """Split data into the payloads of its complete packets and the remaining bytes."""
    found, offset = [], 0
    while len(data) - offset >= 4:
        end = offset + 4 + int.from_bytes(data[offset : offset + 3], "little")
        if end > len(data):
            break
        found.append(data[offset + 4 : end])
        offset = end
    return found, data[offset:]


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
    """Return the user and scrambled password. Raise ValueError unless this is a protocol 4.1 login."""
    if len(payload) < _SHORTEST_LOGIN or not int.from_bytes(payload[:4], "little") & CLIENT.PROTOCOL_41:
        raise ValueError("no login of protocol 4.1")
    user, _, rest = payload[32:].partition(b"\x00")
    size, offset = _number(rest, 0) if rest else (0, 0)
    return user.decode(errors="replace"), rest[offset : offset + size]


def scramble(password: str) -> bytes:
    """Return the response to `SALT` of a client that knows the password."""
    once = hashlib.sha1(password.encode()).digest()
    mixed = hashlib.sha1(SALT + hashlib.sha1(once).digest()).digest()
    return bytes(left ^ right for left, right in zip(once, mixed, strict=True))


def error(number: int, text: str, state: str = "HY000") -> bytes:
    return b"\xff" + number.to_bytes(2, "little") + b"#" + state.encode() + text.encode()


def status_of_end(payload: bytes) -> int:
    """Return the server status from the EOF packet that follows columns or rows."""
    return int.from_bytes(payload[3:5], "little")


def status_of_ok(payload: bytes) -> int:
    _, offset = _number(payload, 1)
    _, offset = _number(payload, offset)
    return int.from_bytes(payload[offset : offset + 2], "little")


def cells(payload: bytes) -> Iterator[bytes | None]:
    """Yield the values in a row of a text result set."""
    offset = 0
    while offset < len(payload):
        if payload[offset] == NULL:
            offset += 1
            yield None
            continue
        size, offset = _number(payload, offset)
        yield payload[offset : offset + size]
        offset += size


def column_name(definition: bytes) -> str:
    """Return the name from a column definition, which is the fifth of its six strings."""
    return [cell or b"" for _, cell in zip(range(5), cells(definition), strict=False)][4].decode()


def length(number: int) -> bytes:
    if number < 251:
        return bytes([number])
    if number < 1 << 16:
        return b"\xfc" + number.to_bytes(2, "little")
    return b"\xfd" + number.to_bytes(3, "little")


def _number(data: bytes, offset: int) -> tuple[int, int]:
    """Decode a length-encoded integer, and return it with the offset that follows it."""
    first = data[offset]
    size = {0xFC: 2, 0xFD: 3, 0xFE: 8}.get(first, 0)
    if not size:
        return first, offset + 1
    return int.from_bytes(data[offset + 1 : offset + 1 + size], "little"), offset + 1 + size
