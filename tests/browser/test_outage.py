"""The page during an outage that needs a DBA: a refusal, a forced failover, a blocked one."""

from __future__ import annotations

import time

import pytest
from playwright.sync_api import expect

from services.sandbox.topology import TopologySpec
from tests.browser.conftest import ALIAS, name_cluster
from tests.browser.test_page import card, confirm
from tests.support.mysql.servers import wait_until
from tests.support.nodes.node import ask, watching

pytestmark = pytest.mark.timeout(300)


@pytest.mark.long
def test_from_a_refusal_to_a_forced_failover_and_a_blocked_one(mysqld, open_page) -> None:
    spec = TopologySpec(replicas=3, semi_sync="lossless")
    with watching(mysqld, spec, RecoveryPeriodBlockSeconds=3600, RestartLeaderAfterSeconds=30) as shown:
        name_cluster(shown)
        node, master, (holder, *behind) = shown.node, shown.topology.master, shown.topology.replicas
        for replica in behind:
            replica.execute("STOP REPLICA IO_THREAD")
        master.execute(*(f"CREATE DATABASE lost{number}" for number in range(5)))
        executed = master.variable("gtid_executed")
        wait_until(lambda: node.instances()[str(master.key)]["ExecutedGtidSet"] == executed, 20)
        holder.kill()
        master.kill()
        died = time.monotonic()
        for replica in behind:
            replica.execute("START REPLICA IO_THREAD")

        def recoveries() -> list[dict]:
            return node.api("v2/recoveries")["Recoveries"]

        refused = wait_until(lambda: [one for one in recoveries() if one["State"] == "refused"], 40)[0]
        page = open_page(shown, f"recovery/{refused['UID']}")
        expect(page.locator(".figures .going")).to_contain_text("No writes for")
        page.get_by_role("button", name="Force…").click()
        expect(page.get_by_role("dialog")).to_contain_text("At least 5 transactions")
        expect(page.locator(".command")).to_contain_text("--accept-loss")
        at_least = time.monotonic() - died
        confirm(page, "Force it, losing writes")
        expect(page.locator(".verdict")).to_contain_text("was promoted later")
        expect(page.get_by_role("button", name="Force…")).to_have_count(0)
        expect(page.locator(".figures .going")).to_have_count(0)

        (forced,) = wait_until(lambda: [one for one in recoveries() if one["State"] == "done"], 20)
        assert at_least <= forced["NoWritesMs"] / 1000 <= time.monotonic() - died + 1
        page = open_page(shown, f"recovery/{forced['UID']}")
        expect(page.locator(".figures")).to_contain_text("At least 5 transactions (forced)")
        expect(page.locator(".verdict.safe")).to_have_count(0)
        wait_until(lambda: "orchestray_write_outage_seconds_count 1" in ask(f"{node.url}/metrics")[1], 20)

        (new,) = (one for one in behind if one.variable("read_only") == "0")
        page = open_page(shown, f"cluster/{ALIAS}", width=390)
        expect(page.get_by_role("button", name="Switch master…")).to_be_enabled()
        new.kill()
        expect(page.locator(".head .state")).to_have_text("No master")
        expect(page.get_by_role("button", name="Acknowledge…")).to_be_visible()
        expect(open_page(shown).locator(".c-why")).to_contain_text("-c ack-cluster-recoveries -a orders")
        page = open_page(shown, f"cluster/{ALIAS}")
        card(page, new).click()
        page.get_by_role("button", name="Recover now…").click()
        expect(page.get_by_role("dialog")).to_contain_text("would take over")


def test_recoveries_that_are_off_are_not_all_well(shown, open_page) -> None:
    page = open_page(shown)
    shown.node.api("disable-global-recoveries")
    try:
        expect(page.locator("h1")).to_have_text(f"{ALIAS} has no automatic failover.")
    finally:
        shown.node.api("enable-global-recoveries")
    expect(page.locator("h1")).to_have_text("All is well.")


def test_the_audit_says_who_did_what_and_fits_a_phone(shown, open_page) -> None:
    leaf = shown.topology.below[0]
    at = f"{leaf.host}/{leaf.port}"
    shown.node.api(f"begin-downtime/{at}/ann/{'x' * 120}/1m")
    shown.node.api(f"end-downtime/{at}")
    shown.node.api(f"flush-binary-logs/{at}")
    page = open_page(shown, "audit", width=390)
    expect(page.locator(".events")).to_contain_text(f"requested flush-binary-logs ({leaf.key})")
    expect(page.locator(".events")).not_to_contain_text("/api/")
    assert page.evaluate(
        "[...document.querySelectorAll('.event *')].every(one => one.getBoundingClientRect().right <= 390)"
    )
    module = page.evaluate("document.querySelector('script[type=module]').src").replace("main.js", "words.js")
    assert "2020" in page.evaluate(f"import('{module}').then(words => words.day(Date.UTC(2020, 2, 12)))")
