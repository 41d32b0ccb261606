"""docs/promises.md: each promise is shown by tests that exist."""

from __future__ import annotations

import re

from tests.support.paths import ROOT
from tests.unit.docs_tests import cited_tests, missing_tests, page

PAGE = page("promises")
TESTS = (ROOT / "tests" / "promises.md").read_text(encoding="utf-8")


def test_each_promise_names_its_tests() -> None:
    rows = re.findall(r"^\| ([A-Z]|\d+) \| ", PAGE, re.MULTILINE)
    behind = cited_tests(TESTS)
    assert rows == list(behind)
    assert len(rows) > 20
    assert all(behind.values())


def test_the_tests_that_are_named_exist() -> None:
    assert missing_tests(TESTS) == []
