"""Replies of a MySQL server, as bytes."""

from __future__ import annotations

from collections.abc import Sequence

Table = tuple[Sequence[str], Sequence[Sequence[str | None]]]
"""Column names and rows."""

_MORE_RESULTS = 0x0008


def reply(*tables: Table | None) -> bytes:
    """Encode the reply to a multi-statement query. None stands for a statement without a result set."""
    payloads: list[bytes] = []
    for number, table in enumerate(tables):
        status = (_MORE_RESULTS if number + 1 < len(tables) else 0).to_bytes(2, "little")
        if table is None:
            payloads.append(b"\x00\x00\x00" + status + b"\x00\x00")
            continue
        names, rows = table
        end = b"\xfe\x00\x00" + status
        payloads += [_length(len(names)), *map(_column, names), end, *map(_row, rows), end]
    return _packets(payloads)


def error_reply(errno: int, text: str, after: bytes = b"") -> bytes:
    return after + _packets([b"\xff" + errno.to_bytes(2, "little") + b"#42000" + text.encode()])


def _packets(payloads: Sequence[bytes]) -> bytes:
    largest = 0xFFFFFF
    parts = [payload[at : at + largest] for payload in payloads for at in range(0, len(payload) + 1, largest)]
    return b"".join(
        len(part).to_bytes(3, "little") + bytes([(number + 1) % 256]) + part
        for number, part in enumerate(parts)
    )


def _length(number: int) -> bytes:
    if number < 0xFB:
        return bytes([number])
    if number < 2**16:
        return b"\xfc" + number.to_bytes(2, "little")
    return (
        b"\xfd" + number.to_bytes(3, "little") if number < 2**24 else b"\xfe" + number.to_bytes(8, "little")
    )


def _text(value: str | None) -> bytes:
    return b"\xfb" if value is None else _length(len(value.encode())) + value.encode()


def _column(name: str) -> bytes:
    return b"".join(map(_text, ("def", "", "", "", name, name))) + b"\x0c" + bytes(12)


def _row(values: Sequence[str | None]) -> bytes:
    return b"".join(map(_text, values))
