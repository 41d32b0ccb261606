"""Every change on the page shows its plan first, and every refusal shows its reason."""

from __future__ import annotations

import signal
from collections.abc import Iterator

import pytest
from playwright.sync_api import Locator, Page, expect

from services.sandbox.server import MySQLServer
from tests.browser.conftest import ALIAS, OpenPage
from tests.support.nodes.node import WatchedCluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

HOSTILE = "<img src=x onerror=document.title='hacked'>"


def server_page(open_page: OpenPage, live_cluster: WatchedCluster, server: MySQLServer) -> Page:
    page = open_page(live_cluster, f"cluster/{ALIAS}/{server.key.hostname}/{server.key.port}")
    expect(page.get_by_role("heading", level=2)).to_contain_text(str(server.port))
    return page


def open_dialog(page: Page, name: str) -> Locator:
    """Click a button and return the dialog that it opens."""
    page.get_by_role("button", name=name, exact=True).click()
    return page.get_by_role("dialog")


def test_the_master_is_switched_to_a_replica_and_back(
    live_cluster: WatchedCluster, open_page: OpenPage
) -> None:
    old, new = live_cluster.topology.master, live_cluster.topology.replicas[0]
    page = server_page(open_page, live_cluster, new)
    dialog = open_dialog(page, "Make master…")
    expect(dialog.get_by_role("heading")).to_contain_text(f"{new.key} the master of {ALIAS}")
    expect(dialog.get_by_role("listitem").filter(has_text="writable")).not_to_have_count(0)
    expect(dialog).to_contain_text("Nothing is lost")
    assert old.variable("read_only") == "0", "nothing happens before it is confirmed"
    expect(dialog.get_by_role("button", name="Switch master")).to_be_focused()
    page.keyboard.press("Enter")
    expect(page.locator(".toast")).to_contain_text(f"{new.key} is the master of {ALIAS} now.")
    expect(dialog).to_have_count(0)
    expect(page.locator(".card.master")).to_contain_text(str(new.port))
    assert [server.variable("read_only") for server in (old, new)] == ["1", "0"]

    page.locator(f'.card[data-id="{old.key}"]').click()
    open_dialog(page, "Make master…").get_by_role("button", name="Switch master").click()
    expect(page.locator(".card.master")).to_contain_text(str(old.port))
    live_cluster.node.wait_settled(old, live_cluster.topology.replicas)


def test_a_refusal_shows_its_reason_and_restores_the_focus(
    live_cluster: WatchedCluster, open_page: OpenPage
) -> None:
    replica = live_cluster.topology.replicas[0]
    page = server_page(open_page, live_cluster, replica)
    replica.execute("SET GLOBAL read_only = OFF")
    try:
        dialog = open_dialog(page, "Make master…")
        expect(dialog.get_by_role("alert")).to_contain_text("is writable: make it read-only first")
        expect(dialog).to_contain_text("Nothing was changed.")
        page.keyboard.press("Escape")
        expect(page.get_by_role("button", name="Make master…")).to_be_focused()
    finally:
        replica.execute("SET GLOBAL super_read_only = ON")


def test_a_stale_plan_is_recomputed_instead_of_executed(
    live_cluster: WatchedCluster, open_page: OpenPage
) -> None:
    master, (first, second, source) = live_cluster.topology.master, live_cluster.topology.replicas
    page = server_page(open_page, live_cluster, source)
    dialog = open_dialog(page, "Move its 1 replica…")
    dialog.get_by_role("button", name=str(first.key)).click()
    confirm = dialog.get_by_role("button", name="Move", exact=False)
    expect(confirm).to_be_enabled()
    paths = [f"{server.key.hostname}/{server.key.port}" for server in (second, source, master)]
    live_cluster.node.api(f"relocate/{paths[0]}/{paths[1]}")
    try:
        confirm.click()
        expect(dialog).to_contain_text("The topology has changed meanwhile, and nothing was done.")
        expect(dialog.get_by_role("listitem").first).to_contain_text(str(second.key))
        dialog.get_by_role("button", name="Cancel").click()
    finally:
        live_cluster.node.api(f"relocate/{paths[0]}/{paths[2]}")
        live_cluster.node.wait_settled(master, live_cluster.topology.replicas)


def test_a_downtime_reason_may_contain_special_characters(
    live_cluster: WatchedCluster, open_page: OpenPage
) -> None:
    leaf = live_cluster.topology.below[0]
    page = server_page(open_page, live_cluster, leaf)
    dialog = open_dialog(page, "Downtime…")
    dialog.get_by_label("Reason").fill(f"disk #1/2? {HOSTILE}")
    dialog.get_by_label("Owner").fill("eva")
    dialog.get_by_role("button", name="Begin").click()
    expect(page.locator(".panel")).to_contain_text(f"disk #1/2? {HOSTILE}")
    dialog = open_dialog(page, "End downtime…")
    expect(dialog).to_contain_text("(eva)")
    dialog.get_by_role("button", name="End it").click()
    expect(page.get_by_role("button", name="Downtime…", exact=True)).to_be_visible()
    assert page.locator("img").count() == 0
    assert "hacked" not in page.title()


def test_an_invalid_hostname_is_refused_and_shown_as_text(
    live_cluster: WatchedCluster, open_page: OpenPage
) -> None:
    page = open_page(live_cluster)
    dialog = open_dialog(page, "Discover…")
    dialog.get_by_label("Host").fill(HOSTILE)
    dialog.get_by_role("button", name="Discover").click()
    expect(dialog.get_by_role("alert")).to_contain_text("<img src=x")
    assert page.locator("img").count() == 0
    assert "hacked" not in page.title()


@pytest.fixture
def read_only(live_cluster: WatchedCluster) -> Iterator[WatchedCluster]:
    def switch(value: bool) -> None:
        live_cluster.node.configure(ReadOnly=value)
        live_cluster.node.signal(signal.SIGHUP)
        wait_until(
            lambda: live_cluster.node.api("v2/session")["MayChange"] is not value, 10, "it is reloaded"
        )

    switch(True)
    yield live_cluster
    switch(False)


def test_a_read_only_user_sees_no_action_buttons(read_only: WatchedCluster, open_page: OpenPage) -> None:
    page = server_page(open_page, read_only, read_only.topology.replicas[0])
    expect(page.locator(".panel")).to_contain_text("Promotion rule")
    texts = page.locator(".panel button").all_inner_texts()
    assert not [text for text in texts if "…" in text]
