"""Tests the parsing of durations such as ``10m``."""

from __future__ import annotations

import pytest

from services.registrations.durations import InvalidDurationError, parse_duration_seconds


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("0s", 0), ("1s", 1), ("90s", 90), ("10m", 600), ("2h", 7200), ("3d", 259_200), ("1w", 604_800),
        ("5m\n", 300),
    ],
)  # fmt: skip
def test_a_duration_is_converted_to_seconds(text: str, seconds: int) -> None:
    assert parse_duration_seconds(text) == seconds


@pytest.mark.parametrize(
    "text", ["", "10", "m", "10 m", "10M", "-5m", "1.5h", "1h30m", "10y", "٣m", "9" * 500 + "s", "99999w"]
)
def test_an_invalid_duration_is_rejected(text: str) -> None:
    with pytest.raises(InvalidDurationError, match="Invalid duration"):
        parse_duration_seconds(text)
