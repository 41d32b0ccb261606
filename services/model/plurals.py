"""Numbers with their nouns, for messages."""

from __future__ import annotations

__all__ = ["many"]


def many(number: int, one: str, more: str = "") -> str:
    """``1 server``, ``2,310 transactions``."""
    return f"{number:,} {one if number == 1 else more or one + 's'}"
