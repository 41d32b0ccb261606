"""The cluster's page shows the cluster record, and what differs from it."""

import pytest
from playwright.sync_api import expect

from tests.browser.conftest import ALIAS


@pytest.mark.long
def test_a_stopped_replica_is_shown_as_a_difference_until_it_replicates_again(live_cluster, open_page):
    page = open_page(live_cluster, f"cluster/{ALIAS}")
    record = page.locator("section").filter(has=page.get_by_role("heading", name="Record", exact=True)).last
    expect(record).to_contain_text("last seen writable")
    expect(record).to_contain_text("None")
    replica = live_cluster.topology.replicas[0]

    replica.execute("STOP REPLICA")
    try:
        expect(record).to_contain_text("does not replicate")
    finally:
        replica.execute("START REPLICA")

    expect(record).not_to_contain_text("does not replicate")
