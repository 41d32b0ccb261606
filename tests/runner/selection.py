"""A pytest plugin for the marks that select tests: ``essential``, ``real_servers`` and ``default``."""

from __future__ import annotations

import os
from collections.abc import Generator

import pytest

from tests.runner.parts import CORE_IDS, DEFAULT_FOLDERS

# The last three request their server only when they run, so pytest does not list it as a dependency.
_SERVER_FIXTURES = frozenset({"mysqld", "mariadbd", "server_binary", "make_each_topology", "make_cluster"})
_NOT_DEFAULT = ("long", "extended", "alone", "real_servers")
_UNIT = "tests/unit/"


@pytest.hookimpl(tryfirst=True)  # before -m is evaluated
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        case = item.name.partition("[")[2].removesuffix("]")
        is_core, marks = item.nodeid in CORE_IDS, {mark.name for mark in item.iter_markers()}
        if is_core or any(case in mark.args for mark in item.iter_markers("essential_cases")):
            item.add_marker("essential")
        names_flavour = {"mysql", "mariadb"} & set(case.split("-")) and not item.nodeid.startswith(_UNIT)
        if _SERVER_FIXTURES & set(getattr(item, "fixturenames", ())) or names_flavour:
            item.add_marker("real_servers")
            marks.add("real_servers")
        if is_core or (item.nodeid.startswith(DEFAULT_FOLDERS) and marks.isdisjoint(_NOT_DEFAULT)):
            item.add_marker("default")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """In CI, fail an essential test that is skipped, because its guarantee would go untested."""
    report = yield
    if report.skipped and item.get_closest_marker("essential") and os.environ.get("CI") == "true":
        report.outcome, report.longrepr = "failed", f"An essential test was skipped: {report.longrepr}"
    return report
