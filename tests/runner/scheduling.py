"""A pytest plugin that decides in which process and in which order tests run."""

from __future__ import annotations

import gc
import re
from functools import cache
from itertools import groupby

import pytest

from tests.support.paths import ROOT

_FILES_SHARING_A_NODE = (
    "test_client_live.py",
    "test_routes_errors_live.py",
    "test_routes_live.py",
    "test_watched_cluster.py",
)


_SLOW_FOLDERS = ("tests/integration/", "tests/simulation/")
_SHARED_FIXTURE = re.compile(r"scope=|settled_cluster|watched_cluster")


@cache
def _group_of(file: str) -> str | None:
    """Return the group whose tests must run in one process, or None if each test can run anywhere."""
    if file.startswith("tests/browser/"):
        return "the browser's node"
    if file.endswith(_FILES_SHARING_A_NODE):
        return "the package's node"
    # Only the workers collect tests, so the source is all that shows whether they share servers.
    if file.startswith(_SLOW_FOLDERS) and not _SHARED_FIXTURE.search(
        (ROOT / file).read_text(encoding="utf-8")
    ):
        return None
    return file


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: object) -> object:
    """Keep tests that share servers or a node in one process, and spread the other slow ones evenly."""
    from xdist.scheduler import LoadFileScheduling

    class ByGroup(LoadFileScheduling):
        def _split_scope(self, nodeid: str) -> str:
            return _group_of(nodeid.partition("::")[0]) or nodeid

    return ByGroup(config, log)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--reverse", action="store_true", help="run the tests of each file from last to first")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("--reverse"):
        items[:] = [
            item for _, file in groupby(items, lambda item: item.path) for item in reversed(list(file))
        ]


def pytest_collection_finish() -> None:
    """Freeze the collected tests: under load, the garbage collector scans them until connections time out."""
    gc.collect()
    gc.freeze()


def pytest_configure(config: pytest.Config) -> None:
    # Hypothesis asks the collector what refers to its own generator, and frozen objects are not reported.
    config.addinivalue_line("filterwarnings", "ignore:It looks like `register_random` was passed an object")
