"""Tests the formatting of numbers, times and server names."""

from __future__ import annotations

import pytest

from services.model.keys import InstanceKey
from services.views.words import ShortNames, format_duration, format_time_of_day, join_words, pluralize


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(0.196, "196 ms"), (3.2, "3.2 s"), (3, "3 s"), (48.2, "48 s"), (804, "13 min"), (3600, "1 h"),
     (5400, "1.5 h"), (86_400, "24 h"), (259_200, "3 days")],
)  # fmt: skip
def test_a_duration_has_one_unit(seconds: float, text: str) -> None:
    assert format_duration(seconds) == text


def test_counts_lists_and_times_of_day_are_formatted_for_reading() -> None:
    assert (pluralize(1, "server"), pluralize(2310, "transaction")) == ("1 server", "2,310 transactions")
    assert [join_words(list("abcde"[:count])) for count in range(5)] == [
        "", "a", "a and b", "a, b and c", "a, b, c and 1 more",
    ]  # fmt: skip
    assert format_time_of_day("2026-03-14T02:03:16Z", "2026-03-14T09:00:00Z") == "02:03"
    assert (
        format_time_of_day("2026-03-13T02:03:16Z", "2026-03-14T09:00:00Z", seconds=True)
        == "02:03:16 on 2026-03-13"
    )


def test_server_names_are_shortened_as_far_as_they_stay_unique() -> None:
    keys = [
        InstanceKey(host, port)
        for host, port in (
            ("db1.fra1.example", 3306), ("db2.fra1.example", 3307), ("db3.fra1.example", 3306),
            ("db3.ams1.example", 3306), ("10.0.0.7", 3306), ("10.0.0.8", 3306), ("::1", 3307),
        )
    ]  # fmt: skip
    assert list(map(ShortNames(keys), keys)) == [
        "db1", "db2:3307", "db3.fra1.example", "db3.ams1.example", "10.0.0.7", "10.0.0.8", "[::1]:3307",
    ]  # fmt: skip
    assert ShortNames(keys, without=".example")(keys[2]) == "db3.fra1"
