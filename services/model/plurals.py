"""Formats counts and lists of names for messages."""

from __future__ import annotations

from collections.abc import Sequence

_MAX_LISTED = 5


def pluralize(number: int, singular: str, plural: str = "") -> str:
    """Format a count with its noun, such as ``1 server`` or ``2,310 transactions``."""
    return f"{number:,} {singular if number == 1 else plural or singular + 's'}"


def name_list(names: Sequence[object], limit: int = _MAX_LISTED) -> str:
    more = len(names) - limit
    return ", ".join(map(str, names[:limit])) + (f" and {more} more" if more > 0 else "")
