"""Serializes long lists of plain values, many times faster than pickle does."""

from __future__ import annotations

import msgspec


class CompactLists[T]:
    """Encodes and decodes lists of the type ``kind``. The encoded form is meant to be pickled."""

    def __init__(self, kind: type[list[T]]) -> None:
        self._decoder = msgspec.msgpack.Decoder(kind)

    def encode(self, values: list[T]) -> bytes | list[T]:
        try:
            return msgspec.msgpack.encode(values)
        except OverflowError, UnicodeError:  # such as an absurd result of ReplicationLagQuery
            return values

    def decode(self, encoded: bytes | list[T]) -> list[T]:
        return self._decoder.decode(encoded) if isinstance(encoded, bytes) else encoded
