"""A pytest plugin that decides in which process and in which order tests run."""

from __future__ import annotations

import gc
from itertools import groupby

import pytest

_FILES_SHARING_A_NODE = (
    "test_client_live.py",
    "test_routes_errors_live.py",
    "test_routes_live.py",
    "test_watched_cluster.py",
)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: object) -> object:
    """Distribute tests by file, but keep files that share a node in one process: nodes start slowly."""
    from xdist.scheduler import LoadFileScheduling

    class ByNode(LoadFileScheduling):
        def _split_scope(self, nodeid: str) -> str:
            file = nodeid.partition("::")[0]
            if file.startswith("tests/simulation/"):
                return nodeid  # these tests share nothing, and one file has most of the work
            if file.startswith("tests/browser/"):
                return "the browser's node"
            return "the package's node" if file.endswith(_FILES_SHARING_A_NODE) else file

    return ByNode(config, log)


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
