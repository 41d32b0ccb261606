"""The page after a forced failover: lost transactions, a hook that did not run, and executed GTID sets."""

import pytest
from playwright.sync_api import expect

from tests.support.changes.data_loss import SETTINGS, lose_five_rows
from tests.support.changes.dba_actions import run_command
from tests.support.changes.healing import self_healing_cluster


@pytest.mark.long
def test_the_page_shows_a_minimum_loss_at_the_refusal_and_the_exact_loss_later(mysqld, open_page):
    with self_healing_cluster(mysqld) as cluster:
        old, _, new = cluster.servers
        hook = "sh -c 'echo {failureClusterAlias}'"
        cluster.start_node(
            **SETTINGS | {"ClusterNameToAlias": {".": "bob's shop"}}, PostFailoverProcesses=[hook]
        ).wait_settled()
        lose_five_rows(cluster)
        page = open_page(cluster, f"recovery/{cluster.node.api('audit-recovery')[0]['UID']}")
        expect(page.locator(".choices")).to_contain_text("At least")

        run_command(cluster, "force-master-failover", "-i", old.key, "--accept-loss")
        old.start()

        page = open_page(cluster, f"recovery/{cluster.node.api('audit-recovery')[0]['UID']}")
        expect(page.locator(".figures")).to_contain_text("Lost5 transactions")
        expect(page.locator("section", has_text="Lost transactions")).to_contain_text(
            old.variable("server_uuid")
        )
        expect(page.locator(".hook")).to_contain_text("not run")

        run_command(cluster, "tag", "-i", new.key, "-t", "rack=r17")
        page.get_by_role("combobox").fill("r17")
        page.get_by_role("option", name=str(new.key)).click()
        expect(page.locator("main")).to_contain_text(new.variable("gtid_executed"))
        expect(page.locator("main")).not_to_contain_text("`")
