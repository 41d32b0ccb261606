"""A master dies while the page is open."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import expect

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.browser.conftest import ALIAS, OpenPage, name_cluster
from tests.support.nodes.node import WatchedCluster, run_watched_cluster


@pytest.fixture
def disposable_cluster(mysqld: Mysqld) -> Iterator[WatchedCluster]:
    """Start a separate cluster, whose master the test may kill."""
    settings = {"RestartLeaderAfterSeconds": 30, "AuditToBackendDB": True}
    with run_watched_cluster(mysqld, TopologySpec(replicas=2, semi_sync="lossless"), **settings) as watched:
        name_cluster(watched)
        yield watched


@pytest.mark.long
def test_a_failover_is_seen_without_a_reload(disposable_cluster: WatchedCluster, open_page: OpenPage) -> None:
    master = disposable_cluster.topology.master
    page, tree = open_page(disposable_cluster), open_page(disposable_cluster, f"cluster/{ALIAS}")
    row = page.locator(f'[data-cluster="{ALIAS}"]')
    expect(row).to_contain_text("Healthy")
    expect(tree.locator(".card.master")).to_contain_text(str(master.port))
    for tab in (page, tree):
        tab.evaluate("window.isTheSamePage = true")

    master.kill()
    expect(row.locator(".c-state")).to_have_text("Recovered")
    expect(row.locator(".c-master")).not_to_contain_text(str(master.port))
    expect(row.locator(".c-why")).to_contain_text("took over")
    expect(page.locator(".pages .badge")).to_have_text(re.compile("^1"))
    expect(tree.locator(".card.master")).not_to_contain_text(str(master.port))
    expect(tree.locator(".boxed")).to_have_text("Detached")
    expect(tree.locator(".card.tone-left")).to_contain_text(str(master.port))
    for tab in (page, tree):
        assert tab.evaluate("window.isTheSamePage")
    tree.reload()
    expect(tree.get_by_role("button", name="Downtime…")).to_be_visible()
    tree.get_by_role("link", name="Last recovery").click()
    expect(tree.get_by_role("heading", level=2).first).to_contain_text("took over")

    disposable_cluster.node.stop()
    expect(page.locator(".pulse")).to_have_text("No contact", timeout=6000)
    expect(page.get_by_role("status").first).to_contain_text(re.compile("No contact with orchestray for"))
    expect(page.get_by_role("button", name="Discover").first).to_be_disabled()
    disposable_cluster.node.start()
    expect(page.locator(".pulse")).to_have_text("Live")
    expect(page.get_by_role("button", name="Discover").first).to_be_enabled()
    assert page.evaluate("window.isTheSamePage")
