"""Parses durations such as ``90s``, ``10m``, ``2h``, ``3d`` and ``1w``."""

from __future__ import annotations

import re

_UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 7 * 86_400}
_DURATION = re.compile(r"([0-9]{1,9})([smhdw])")
_LONGEST_SECONDS = 100 * 366 * 86_400


class InvalidDurationError(ValueError):
    """A string is not a valid duration. The message shows the expected format."""


def parse_duration_seconds(text: str) -> int:
    """Convert a duration to seconds. Raise InvalidDurationError if it is malformed or exceeds 100 years."""
    match = _DURATION.fullmatch(text.strip())
    if match is None:
        raise InvalidDurationError(
            f"Invalid duration: {text[:40]!r}; use a number followed by s, m, h, d or w, such as 10m"
        )
    seconds = int(match[1]) * _UNITS[match[2]]
    if seconds > _LONGEST_SECONDS:
        raise InvalidDurationError(f"Invalid duration: {text!r} is more than a hundred years")
    return seconds
