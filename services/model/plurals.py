"""Formats counts with singular or plural nouns."""

from __future__ import annotations

__all__ = ["pluralize"]


def pluralize(number: int, singular: str, plural: str = "") -> str:
    """Format a count with its noun, such as ``1 server`` or ``2,310 transactions``."""
    return f"{number:,} {singular if number == 1 else plural or singular + 's'}"
