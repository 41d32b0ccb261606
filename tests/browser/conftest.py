"""A browser, and the page of a node that watches real servers."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator

import pytest
from playwright.sync_api import Browser, Page, expect, sync_playwright

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.nodes.node import Watched, watching

Open = Callable[..., Page]

ALIAS = "orders"
expect.set_options(timeout=15_000)  # the machine may be busy


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Debian's Chromium. Tests that want it are skipped where it is not; in CI that is a failure.

    Ends with its module: until then an event loop runs here, and no asynchronous test can.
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
def shown(mysqld: Mysqld) -> Iterator[Watched]:
    """A master, three replicas and one more below the last of them. Tests leave the tree as it was."""
    spec = TopologySpec(replicas=3, below_last=1, semi_sync="lossless")
    settings = {"RestartLeaderAfterSeconds": 30, "AuditToBackendDB": True}
    with watching(mysqld, spec, **settings) as both:
        name_cluster(both)
        yield both


def name_cluster(watched: Watched) -> None:
    watched.node.wait_settled(watched.topology.master, watched.topology.replicas)
    watched.node.api(f"set-cluster-alias/{watched.topology.master.key}?alias={ALIAS}")


@pytest.fixture
def open_page(browser: Browser) -> Iterator[Open]:
    """``open_page(node, path, width=1280)``. What the page complains about fails the test at its end."""
    contexts, complaints = [], []

    def show(watched: Watched, path: str = "", *, width: int = 1280, **more: object) -> Page:
        context = browser.new_context(viewport={"width": width, "height": 800}, **more)  # type: ignore[arg-type]
        contexts.append(context)
        page = context.new_page()
        page.on("pageerror", lambda error: complaints.append(f"{path}: {error}"))
        page.on("console", lambda said: complaints.extend(_faults(said.type, said.text)))
        page.goto(f"{watched.node.url}/web/{path}")
        return page

    yield show
    for context in contexts:
        context.close()
    assert not complaints


def _faults(kind: str, text: str) -> list[str]:
    """Refusals are replies with status 500, and a test may stop the node: the browser lists both."""
    is_expected = "status of 5" in text or "net::ERR_" in text
    return [text] if kind == "error" and not is_expected else []
