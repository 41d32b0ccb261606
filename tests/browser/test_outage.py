"""The page during an outage that needs a DBA: a refusal, a forced failover, a blocked one."""

from __future__ import annotations

import time

import pytest
from playwright.sync_api import expect

from services.sandbox.topology import TopologySpec
from tests.browser.conftest import ALIAS, name_cluster
from tests.browser.page_actions import card, confirm
from tests.support.nodes.node import http_get, run_watched_cluster
from tests.support.waiting import MARGIN, wait_until

pytestmark = pytest.mark.long


def test_the_page_handles_a_refused_a_forced_and_a_blocked_failover(mysqld, open_page) -> None:
    spec = TopologySpec(replicas=3, semi_sync="lossless")
    with run_watched_cluster(
        mysqld, spec, RecoveryPeriodBlockSeconds=3600, RestartLeaderAfterSeconds=30
    ) as live_cluster:
        name_cluster(live_cluster)
        node, master, (holder, *behind) = (
            live_cluster.node,
            live_cluster.topology.master,
            live_cluster.topology.replicas,
        )
        for replica in behind:
            replica.execute("STOP REPLICA IO_THREAD")
        master.execute(*(f"CREATE DATABASE lost{number}" for number in range(5)))
        executed = master.variable("gtid_executed")
        wait_until(lambda: node.instances()[str(master.key)]["ExecutedGtidSet"] == executed, 20)
        holder.kill()
        alive = time.monotonic()
        master.kill()
        died = time.monotonic()
        for replica in behind:
            replica.execute("START REPLICA IO_THREAD")

        def recoveries() -> list[dict]:
            return node.api("v2/recoveries")["Recoveries"]

        refused = wait_until(
            lambda: [recovery for recovery in recoveries() if recovery["State"] == "refused"], 40
        )[0]
        page = open_page(live_cluster, f"recovery/{refused['UID']}")
        expect(page.locator(".figures .going")).to_contain_text("No writes for")
        page.get_by_role("button", name="Force…").click()
        expect(page.get_by_role("dialog")).to_contain_text("At least 5 transactions")
        expect(page.locator(".command")).to_contain_text("--accept-loss")
        at_least = time.monotonic() - died
        confirm(page, "Force it, losing writes")
        expect(page.locator(".verdict")).to_contain_text("was promoted later")
        expect(page.get_by_role("button", name="Force…")).to_have_count(0)
        expect(page.locator(".figures .going")).to_have_count(0)

        (forced,) = wait_until(
            lambda: [recovery for recovery in recoveries() if recovery["State"] == "done"], 20
        )
        assert at_least <= forced["NoWritesMs"] / 1000 <= time.monotonic() - alive + 1 * MARGIN
        page = open_page(live_cluster, f"recovery/{forced['UID']}")
        expect(page.locator(".figures")).to_contain_text("At least 5 transactions (forced)")
        expect(page.locator(".verdict.safe")).to_have_count(0)
        wait_until(
            lambda: "orchestray_write_outage_seconds_count 1" in http_get(f"{node.url}/metrics")[1], 20
        )

        (new,) = (replica for replica in behind if replica.variable("read_only") == "0")
        page = open_page(live_cluster, f"cluster/{ALIAS}", width=390)
        expect(page.get_by_role("button", name="Switch master…")).to_be_enabled()
        new.kill()
        expect(page.locator(".head .state")).to_have_text("No master")
        expect(page.get_by_role("button", name="Acknowledge…")).to_be_visible()
        expect(open_page(live_cluster).locator(".c-why")).to_contain_text("automatic recovery is blocked")
        page = open_page(live_cluster, f"cluster/{ALIAS}")
        expect(page.locator(".remedy").first).to_contain_text("-c ack-cluster-recoveries -a orders")
        card(page, new).click()
        page.get_by_role("button", name="Recover now…").click()
        expect(page.get_by_role("dialog")).to_contain_text("would take over")


def test_the_headline_warns_while_recoveries_are_disabled(live_cluster, open_page) -> None:
    page = open_page(live_cluster)
    live_cluster.node.api("disable-global-recoveries")
    try:
        expect(page.locator("h1")).to_have_text(f"{ALIAS} has no automatic failover.")
    finally:
        live_cluster.node.api("enable-global-recoveries")
    expect(page.locator("h1")).to_have_text("All is well.")


def test_the_audit_page_describes_requests_and_fits_a_phone_screen(live_cluster, open_page) -> None:
    leaf = live_cluster.topology.below[0]
    at = f"{leaf.host}/{leaf.port}"
    live_cluster.node.api(f"begin-downtime/{at}/ann/{'x' * 120}/1m")
    live_cluster.node.api(f"end-downtime/{at}")
    live_cluster.node.api(f"flush-binary-logs/{at}")
    page = open_page(live_cluster, "audit", width=390)
    expect(page.locator(".events")).to_contain_text(f"requested flush-binary-logs ({leaf.key})")
    expect(page.locator(".events")).not_to_contain_text("/api/")
    assert page.evaluate(
        "[...document.querySelectorAll('.event *')].every(one => one.getBoundingClientRect().right <= 390)"
    )
    module = page.evaluate("document.querySelector('script[type=module]').src").replace("main.js", "words.js")
    assert "2020" in page.evaluate(f"import('{module}').then(words => words.day(Date.UTC(2020, 2, 12)))")
