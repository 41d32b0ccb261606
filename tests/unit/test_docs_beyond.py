"""docs/beyond.md: every gap of weight is answered, by tests that exist."""

from __future__ import annotations

import re

from tests.unit.docs_tests import cited_tests, missing_tests
from tests.unit.docs_tests import page as page_of

PAGE = page_of("beyond")

WEIGHTY = {
    1: [9],
    2: [1, 2, 4, 5, 6, 8, 9],
    3: [1, 2, 3, 4, 6, 7, 8, 9, 10, 11, 12, 13, 15, 23, 24, 25, 26, 29, 16, 17, 27, 18, 19, 20, 22],
    4: [1, 2, 3, 4, 5, 6, 7, 10, 11, 12, 13, 14, 15],
    5: [1, 2, 3, 4, 6, 7, 9, 10, 13, 16, 17],
    6: [1, 2, 3, 4, 5, 10, 11, 13],
    7: [1, 2, 3, 4, 5, 6, 9, 13],
    8: [1, 2, 3, 4, 5, 7, 9],
    9: [1, 4],
    10: [1, 2, 3, 8],
}
"""Of severity A and B, in the sections on design, failures, recoveries, operations, discovery, availability,
the HTTP interface, key-value stores, monitoring and configuration, in the order of the page."""


def test_every_gap_of_weight_is_answered() -> None:
    row = r"^\| (\d+\.\d+) [AB] \| [^|]+ \| (.+) \|$"
    rows = {found[1]: found[2] for found in re.finditer(row, PAGE, re.MULTILINE)}
    assert list(rows) == [f"{section}.{gap}" for section, gaps in WEIGHTY.items() for gap in gaps]
    behind = cited_tests(PAGE)
    for number in rows:
        assert behind.get(number), f"{number} names no test"


def test_each_test_that_is_named_exists() -> None:
    named = [test for tests in cited_tests(PAGE).values() for test in tests]
    assert len(set(named)) > 40
    assert missing_tests(PAGE) == []
