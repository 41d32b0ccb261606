"""A pytest plugin for the marks that select tests: ``essential``, ``real_servers`` and ``computing``."""

from __future__ import annotations

import os
from collections.abc import Generator

import pytest

# The last three request their server only when they run, so pytest does not list it as a dependency.
_SERVER_FIXTURES = frozenset({"mysqld", "mariadbd", "server_binary", "make_each_topology", "make_cluster"})
COMPUTING_FOLDERS = (
    "tests/simulation/", "tests/unit/analysis/", "tests/unit/api/", "tests/unit/planning/",
    "tests/unit/cluster_record/", "tests/unit/trials/",
)  # fmt: skip
"""Their tests start no server or node, and together take about as long as those that run alone."""


@pytest.hookimpl(tryfirst=True)  # before -m is evaluated
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        case = item.name.partition("[")[2].removesuffix("]")
        if any(case in mark.args for mark in item.iter_markers("essential_cases")):
            item.add_marker("essential")
        if item.nodeid.startswith(COMPUTING_FOLDERS):
            item.add_marker("computing")
        if _SERVER_FIXTURES & set(getattr(item, "fixturenames", ())) or {"mysql", "mariadb"} & set(
            case.split("-")
        ):
            item.add_marker("real_servers")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """In CI, fail an essential test that is skipped, because its guarantee would go untested."""
    report = yield
    if report.skipped and item.get_closest_marker("essential") and os.environ.get("CI") == "true":
        report.outcome, report.longrepr = "failed", f"An essential test was skipped: {report.longrepr}"
    return report
