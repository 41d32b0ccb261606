"""Fixtures for a browser, and for the web page of a node that monitors real servers."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator

import pytest
from playwright.sync_api import Browser, Page, expect, sync_playwright

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.nodes.node import WatchedCluster, run_watched_cluster
from tests.support.waiting import MARGIN

OpenPage = Callable[..., Page]

ALIAS = "orders"
expect.set_options(timeout=15_000 * MARGIN)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Launch Debian's Chromium. If it is missing, tests are skipped, except in CI, where they fail.

    The fixture ends with its module, because its event loop keeps asynchronous tests from running.
    """
    program = shutil.which("chromium")
    if program is None:
        assert os.environ.get("CI") != "true", "chromium is missing: see scripts/install-test-packages"
        pytest.skip("there is no chromium")
    with sync_playwright() as playwright:
        found = playwright.chromium.launch(executable_path=program, args=["--no-sandbox"])
        yield found
        found.close()


@pytest.fixture(scope="package")
def live_cluster(mysqld: Mysqld) -> Iterator[WatchedCluster]:
    """Start a master with three replicas, the last with its own replica. Tests must restore this tree."""
    spec = TopologySpec(replicas=3, below_last=1, semi_sync="lossless")
    settings = {"RestartLeaderAfterSeconds": 30, "AuditToBackendDB": True}
    with run_watched_cluster(mysqld, spec, **settings) as watched_cluster:
        name_cluster(watched_cluster)
        yield watched_cluster


def name_cluster(watched_cluster: WatchedCluster) -> None:
    watched_cluster.node.wait_settled(watched_cluster.topology.master, watched_cluster.topology.replicas)
    watched_cluster.node.name_cluster(watched_cluster.topology.master.key, ALIAS)


@pytest.fixture
def open_page(browser: Browser) -> Iterator[OpenPage]:
    """Yield ``open_page(node, path, width=1280)``. Page and console errors fail the test at its end."""
    contexts, errors = [], []

    def show(watched_cluster: WatchedCluster, path: str = "", *, width: int = 1280, **more: object) -> Page:
        context = browser.new_context(viewport={"width": width, "height": 800}, **more)  # type: ignore[arg-type]
        context.set_default_timeout(30_000 * MARGIN)
        contexts.append(context)
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(f"{path}: {error}"))
        page.on("console", lambda message: errors.extend(_unexpected_errors(message.type, message.text)))
        page.goto(f"{watched_cluster.node.url}/web/{path}")
        return page

    yield show
    for context in contexts:
        context.close()
    assert not errors


def _unexpected_errors(kind: str, text: str) -> list[str]:
    """Ignore the errors that tests provoke: status 500 for refusals, network errors for a stopped node."""
    is_expected = "status of 5" in text or "net::ERR_" in text
    return [text] if kind == "error" and not is_expected else []
