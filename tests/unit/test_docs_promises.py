"""Each promise in docs/promises.md is covered by tests that exist."""

from __future__ import annotations

import re

from tests.support.paths import ROOT
from tests.unit.cited_tests import cited_tests, missing_tests, read_page

PAGE = read_page("promises")
TESTS = (ROOT / "tests" / "promises.md").read_text(encoding="utf-8")


def test_each_promise_cites_at_least_one_test() -> None:
    rows = re.findall(r"^\| ([A-Z]|\d+) \| ", PAGE, re.MULTILINE)
    cited = cited_tests(TESTS)
    assert rows == list(cited)
    assert len(rows) > 20
    assert all(cited.values())


def test_all_cited_tests_exist() -> None:
    assert missing_tests(TESTS) == []
