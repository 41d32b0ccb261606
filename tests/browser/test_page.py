"""Common tasks on the web page, in a real browser with a live cluster."""

from __future__ import annotations

import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import quote

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Page, expect

from services.sandbox.server import MySQLServer
from tests.browser.conftest import ALIAS, OpenPage
from tests.browser.page_actions import CONFIRM_DELAY_MS, card, confirm
from tests.support.nodes.node import WatchedCluster
from tests.support.waiting import wait_until


def source_of(live_cluster: WatchedCluster, server: MySQLServer) -> str:
    key = live_cluster.node.instances()[str(server.key)]["MasterKey"]
    return f"{key['Hostname']}:{key['Port']}"


def test_the_overview_shows_cluster_health_and_the_expected_successor(
    live_cluster: WatchedCluster, open_page: OpenPage
) -> None:
    page = open_page(live_cluster)
    row = page.locator(f'[data-cluster="{ALIAS}"]')
    expect(row).to_contain_text("Healthy")
    expect(row.locator(".c-size")).to_have_text("5")
    expect(row.locator(".heir.safe")).to_contain_text("nothing lost")
    expect(page.locator("h1")).to_have_text("All is well.")
    expect(page.locator(".pulse")).to_have_text("Live")
    row.get_by_role("link", name=ALIAS).click()
    expect(card(page, live_cluster.topology.master)).to_contain_text("master")
    expect(page).to_have_url(re.compile(f"/web/cluster/{ALIAS}$"))


def test_a_finding_is_shown_with_its_remedy(live_cluster: WatchedCluster, open_page: OpenPage) -> None:
    leaf = live_cluster.topology.below[0]
    page = open_page(live_cluster, f"cluster/{ALIAS}")
    live_cluster.node.api(f"stop-replica/{leaf.host}/{leaf.port}")
    try:
        expect(page.locator('[data-code="ReplicaStoppedStructureWarning"]')).to_contain_text("was stopped")
        expect(page.locator(".findings code")).to_have_text(f"orchestray -c start-replica -i {leaf.key}")
    finally:
        live_cluster.node.api(f"start-replica/{leaf.host}/{leaf.port}")
    expect(page.locator(".findings")).to_have_count(0)


def test_a_dragged_server_is_moved_only_after_confirmation(
    live_cluster: WatchedCluster, open_page: OpenPage
) -> None:
    leaf, master, before = (
        live_cluster.topology.below[0],
        live_cluster.topology.master,
        live_cluster.topology.replicas[-1],
    )
    page = open_page(live_cluster, f"cluster/{ALIAS}")
    for target in (master, before):  # there and back again
        card(page, leaf).drag_to(card(page, target), steps=8)
        dialog = page.get_by_role("dialog")
        expect(dialog.get_by_role("heading")).to_contain_text("Move")
        assert source_of(live_cluster, leaf) != str(target.key), "nothing happens before it is confirmed"
        confirm(page, "Move")
        expect(dialog).to_have_count(0)
        wait_until(lambda: source_of(live_cluster, leaf) == str(target.key), 20, "it replicates from there")  # noqa: B023
        level = "2" if target is master else "3"
        expect(card(page, leaf)).to_have_attribute("aria-level", level)
        expect(card(page, leaf)).to_be_in_viewport(ratio=0.99)


@pytest.mark.long
def test_an_invalid_drop_target_shows_the_reason_before_and_after_the_drop(
    live_cluster: WatchedCluster, open_page: OpenPage
) -> None:
    source, leaf = live_cluster.topology.replicas[-1], live_cluster.topology.below[0]
    page = open_page(live_cluster, f"cluster/{ALIAS}")
    card(page, source).hover()
    page.mouse.down()
    card(page, leaf).hover()
    card(page, leaf).hover(position={"x": 90, "y": 20})
    expect(page.locator(".ghost")).to_contain_text("Cannot: ")
    expect(card(page, leaf)).to_have_class(re.compile(r"\bcannot\b"))
    why = page.locator(".ghost span").inner_text().removeprefix("Cannot: ")
    page.mouse.up()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text(why)
    expect(dialog).to_contain_text("Nothing was changed")


@pytest.mark.long
def test_the_keyboard_alone_moves_a_server(live_cluster: WatchedCluster, open_page: OpenPage) -> None:
    leaf, master, before = (
        live_cluster.topology.below[0],
        live_cluster.topology.master,
        live_cluster.topology.replicas[-1],
    )
    page = open_page(live_cluster)
    expect(page.locator(".rows .row")).to_have_count(1)
    page.keyboard.press("/")
    page.keyboard.type(str(leaf.port))
    expect(page.get_by_role("option")).to_have_count(1)
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", level=2)).to_contain_text(str(leaf.port))
    card(page, leaf).focus()
    for arrow_keys, target in ((["ArrowLeft", "ArrowLeft"], master), ([], before)):
        page.keyboard.press("m")
        if target is before:
            focus_with_arrow_keys(page, before)
        for key in arrow_keys:
            page.keyboard.press(key)
        expect(card(page, target)).to_have_class(re.compile(r"\bcan\b.*\bover\b"))
        page.keyboard.press("Enter")
        dialog = page.get_by_role("dialog")
        expect(dialog.get_by_role("button", name="Move", exact=True)).to_be_focused()
        page.wait_for_timeout(CONFIRM_DELAY_MS)
        page.keyboard.press("Enter")
        wait_until(lambda: source_of(live_cluster, leaf) == str(target.key), 20, "it replicates from there")  # noqa: B023
        expect(dialog).to_have_count(0)
        expect(card(page, leaf)).to_have_attribute("aria-level", "2" if target is master else "3")
        card(page, leaf).focus()


def focus_with_arrow_keys(page: Page, server: MySQLServer) -> None:
    """Move the focus to a server in the same column."""
    for key in ["ArrowUp"] * 5 + ["ArrowDown"] * 5:
        if card(page, server).evaluate("one => one === document.activeElement"):
            return
        page.keyboard.press(key)


def test_html_in_tags_downtimes_and_searches_is_shown_as_text(
    live_cluster: WatchedCluster, open_page: OpenPage
) -> None:
    hostile = "<img src=x onerror=document.title='hacked'>"
    leaf, text = live_cluster.topology.below[0].key, quote(hostile)
    at = f"{leaf.hostname}/{leaf.port}"
    live_cluster.node.api(f"tag/{at}?tag=owner={text}")
    live_cluster.node.api(f"begin-downtime/{at}/{text}/{text}/10m")
    try:
        page = open_page(live_cluster, f"cluster/{ALIAS}/{at}")
        expect(page.locator(".panel")).to_contain_text(f"owner={hostile}")
        expect(page.locator(".panel")).to_contain_text(f"{hostile}: {hostile}")  # of the downtime
        page.goto(f"{live_cluster.node.url}/web/clusters?search={text}")
        expect(page.get_by_role("combobox")).to_have_value(hostile)
        assert page.locator("img").count() == 0
        assert "hacked" not in page.title()
    finally:
        live_cluster.node.api(f"end-downtime/{at}")
        live_cluster.node.api(f"untag/{at}?tag=owner")


@pytest.mark.long
def test_a_read_only_user_is_told_why_changes_are_disabled(
    live_cluster: WatchedCluster, open_page: OpenPage
) -> None:
    leaf = live_cluster.topology.below[0]
    with read_only(live_cluster):
        page = open_page(live_cluster, f"cluster/{ALIAS}/{leaf.key.hostname}/{leaf.key.port}")
        expect(page.locator(".looks")).to_have_text("Read-only")
        expect(page.locator(".panel")).to_contain_text("Replication")
        expect(page.locator(".panel button[data-act]")).to_have_count(0)
        card(page, leaf).focus()
        page.keyboard.press("m")
        expect(page.locator(".toast")).to_contain_text("ReadOnly is configured")


@contextmanager
def read_only(live_cluster: WatchedCluster) -> Iterator[None]:
    def set_read_only(value: bool) -> None:
        live_cluster.node.configure(ReadOnly=value)
        live_cluster.node.signal(signal.SIGHUP)
        wait_until(
            lambda: live_cluster.node.api("v2/session")["MayChange"] is not value, 20, "its settings are read"
        )

    set_read_only(True)
    try:
        yield
    finally:
        set_read_only(False)


@pytest.mark.long
def test_the_first_page_load_transfers_less_than_300_kb(
    live_cluster: WatchedCluster, open_page: OpenPage
) -> None:
    page = open_page(live_cluster)
    expect(page.locator(".rows .row")).to_have_count(1)
    sizes = "performance.getEntries().map(one => one.transferSize || 0)"
    assert 10_000 < sum(page.evaluate(sizes)) < 300_000


@pytest.mark.long
@pytest.mark.parametrize("scheme", ["light", "dark"])
@pytest.mark.parametrize("path", ["", f"cluster/{ALIAS}"])
def test_axe_finds_no_serious_accessibility_violation(
    live_cluster: WatchedCluster, open_page: OpenPage, path: str, scheme: str
) -> None:
    page = open_page(live_cluster, path, color_scheme=scheme)
    expect(page.locator(".rows .row, .card").first).to_be_visible()
    found = Axe().run(page).response["violations"]
    serious = [violation for violation in found if violation["impact"] in ("serious", "critical")]
    assert not serious, [
        (violation["id"], [node["html"][:200] for node in violation["nodes"]][:5]) for violation in serious
    ]
