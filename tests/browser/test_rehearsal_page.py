"""The rehearsal page shows what would happen if a master died."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from tests.browser.conftest import ALIAS, OpenPage
from tests.support.nodes.node import WatchedCluster


@pytest.mark.long
def test_replicas_marked_as_dead_change_the_rehearsal_and_are_kept_in_the_url(
    live_cluster: WatchedCluster, open_page: OpenPage
) -> None:
    page = open_page(live_cluster, f"rehearsal/{ALIAS}")
    answer = page.locator(".verdict")
    expect(answer).to_contain_text("would take over.")
    expect(answer).to_contain_text("No writes for about")
    expect(page.locator(".ranking li")).to_have_count(3)
    expect(page.locator(".timed li")).not_to_have_count(0)
    survival = page.locator(".survival")
    expect(survival).to_contain_text(f"Loss of {live_cluster.topology.master.key}: automatic failover")
    expect(survival).to_contain_text("Loss of any one of 4 replicas: writes continue")
    successor = page.locator(".ranking .first a").inner_text()

    for replica in live_cluster.topology.replicas:
        page.get_by_role("checkbox", name=f"Suppose {replica.key} died too").check(force=True)
        expect(answer).to_contain_text(str(replica.key))
    expect(answer.get_by_role("heading")).to_have_text("No replica would be promoted.")
    expect(page).to_have_url(re.compile("dead="))
    page.reload()
    expect(answer.get_by_role("heading")).to_have_text("No replica would be promoted.")
    for replica in live_cluster.topology.replicas:
        page.get_by_role("checkbox", name=f"Suppose {replica.key} died too").uncheck(force=True)
    expect(answer.get_by_role("heading")).to_have_text(f"{successor} would take over.")
