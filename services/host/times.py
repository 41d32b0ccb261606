"""Timestamps in the store's format: UTC strings with one-second precision, such as ``2026-11-22T20:46:24Z``.

They have a fixed width, so string comparison orders them the same way in every database.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

_FORMAT = "%Y-%m-%dT%H:%M:%SZ"


def utc_now() -> str:
    return datetime.now(UTC).strftime(_FORMAT)


def validate_timestamp(text: str) -> str:
    """Validate and return a timestamp. Raises ValueError if it is not in the store's format."""
    return _parse(text).strftime(_FORMAT)


def add_seconds(text: str, seconds: float) -> str:
    """Add ``seconds``, which may be negative, to a timestamp.

    Fractions are rounded up, so that a blocking period computed with this function never ends early.
    """
    whole = int(seconds) + (seconds > int(seconds))
    return (_parse(text) + timedelta(seconds=whole)).strftime(_FORMAT)


def seconds_until(text: str) -> float:
    """Return the seconds from now until the timestamp. The result is negative for a time in the past."""
    return (_parse(text) - datetime.now(UTC)).total_seconds()


def seconds_between(earlier: str, later: str) -> float:
    return (_parse(later) - _parse(earlier)).total_seconds()


def _parse(text: str) -> datetime:
    try:
        return datetime.strptime(text, _FORMAT).replace(tzinfo=UTC)
    except ValueError:
        raise ValueError(f"{text!r} is not a time in UTC such as 2026-11-22T20:46:24Z") from None
