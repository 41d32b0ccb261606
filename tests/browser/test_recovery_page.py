"""A recovery on the page: its steps, the output of its hooks, and its acknowledgement."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.browser.conftest import ALIAS, OpenPage, name_cluster
from tests.support.nodes.node import WatchedCluster, run_watched_cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

_HOSTILE = "<img src=x onerror=document.title=1>"
_HOOK = f"printf '%s ' '{_HOSTILE}'; printf '%04000d' 7"


@pytest.fixture(scope="module")
def recovered(mysqld: Mysqld) -> Iterator[WatchedCluster]:
    """Yield a cluster whose master was killed and replaced."""
    settings = {"AuditToBackendDB": True, "PostMasterFailoverProcesses": [_HOOK]}
    with run_watched_cluster(mysqld, TopologySpec(replicas=2, semi_sync="lossless"), **settings) as watched:
        name_cluster(watched)
        watched.topology.master.kill()
        wait_until(lambda: watched.node.api("v2/recoveries")["Recoveries"], 30, "it is recovered")
        wait_until(
            lambda: watched.node.api("v2/recoveries")["Recoveries"][0]["State"] == "done", 30, "it ends"
        )
        yield watched


def test_a_recovery_is_shown_and_acknowledged_on_the_page(
    recovered: WatchedCluster, open_page: OpenPage
) -> None:
    page = open_page(recovered, "recoveries")
    row = page.get_by_role("row").filter(has_text=ALIAS)
    expect(row).to_contain_text("Not acknowledged")
    row.get_by_role("link", name=ALIAS).click()
    expect(page.locator(".verdict")).to_contain_text("took over")
    expect(page.locator(".step.phase-open")).to_have_count(1)
    expect(page.locator(".opened")).to_contain_text("writable")
    band, detection = (page.locator(part).bounding_box() for part in (".gap", ".phase-detect .track i"))
    timeline = recovered.node.api(f"v2/recoveries/{recovered.node.api('audit-recovery')[0]['UID']}")[
        "Timeline"
    ]
    track = page.locator(".axis .track").bounding_box()
    length = timeline["DetectionMs"] + max(step["EndMs"] for step in timeline["Steps"])
    assert band["width"] / track["width"] == pytest.approx(timeline["NoWritesMs"] / length, abs=0.02)
    assert band["x"] == pytest.approx(detection["x"], abs=1)
    expect(page.locator(".small-tree")).to_have_count(2)
    expect(page.locator(".hook code")).to_contain_text(_HOSTILE)
    assert page.locator("img").count() == 0
    wide = page.evaluate("document.documentElement.scrollWidth - document.documentElement.clientWidth")
    assert wide <= 0, "a long text makes the page no wider"

    comment = "Disk of <b>db1</b> & its controller"
    page.get_by_label("Acknowledge").fill(comment)
    page.get_by_role("button", name="Acknowledge").click()
    expect(page.locator(".acked")).to_contain_text(comment)
    assert recovered.node.api("audit-recovery")[0]["AcknowledgedComment"] == comment
    expect(page.locator(".badge")).to_have_count(0)
    page.get_by_role("link", name="Audit").first.click()
    expect(page.locator(".events")).to_contain_text("took over")


@pytest.mark.parametrize("scheme", ["light", "dark"])
@pytest.mark.parametrize("path", ["recoveries", "audit", "nodes", f"rehearsal/{ALIAS}", "recovery/"])
def test_axe_finds_no_serious_accessibility_violation(
    recovered: WatchedCluster, open_page: OpenPage, path: str, scheme: str
) -> None:
    if path == "recovery/":
        path += recovered.node.api("v2/recoveries")["Recoveries"][0]["UID"]
    page = open_page(recovered, path, color_scheme=scheme)
    expect(
        page.locator(".verdict, .recoveries .row + .row, .event, .recoveries .c-what").first
    ).to_be_visible()
    found = Axe().run(page).response["violations"]
    serious = [violation for violation in found if violation["impact"] in ("serious", "critical")]
    assert not serious, [
        (violation["id"], [node["html"][:200] for node in violation["nodes"]][:5]) for violation in serious
    ]
