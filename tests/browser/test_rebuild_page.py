"""A rebuild or a rewind from the page: its warning, its confirmation and its end."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from tests.integration.rewind.crashes import assert_same_rows, crash, rewindable_cluster
from tests.support.changes.dba_actions import detach, run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.waiting import MARGIN


@pytest.mark.long
def test_a_replica_is_rebuilt_from_the_page_after_confirmation(mysqld, open_page):
    with self_healing_cluster(mysqld) as cluster:
        master, target = cluster.start_node().wait_settled(), cluster.servers[2]
        cluster.supervise(target)
        target.execute("SET GLOBAL read_only = 0", "SET sql_log_bin = 0", "CREATE DATABASE stray")
        page = open_page(cluster, f"cluster/{master.key}/{target.host}/{target.port}")
        page.get_by_role("button", name="Rebuild…", exact=True).click()
        dialog = page.get_by_role("dialog")
        expect(dialog).to_contain_text("will be deleted")
        expect(dialog.get_by_role("button", name="Cancel")).to_be_focused()
        assert not cluster.operations("rebuild")
        dialog.get_by_role("button", name="Delete its data and rebuild").click()
        expect(dialog.get_by_role("button", name="Stop the rebuild")).to_be_visible()
        expect(page.locator(".toast")).to_contain_text("is rebuilt", timeout=60_000 * MARGIN)
        cluster.wait_settled()
        assert not target.query("SHOW DATABASES LIKE 'stray'")


@pytest.mark.long
def test_the_page_deletes_a_local_table_only_after_the_loss_is_accepted(mariadbd, open_page):
    with self_healing_cluster(mariadbd) as cluster:
        master, target = cluster.start_node().wait_settled(), cluster.servers[2]
        cluster.supervise(target)
        target.execute("SET sql_log_bin = 0", "CREATE TABLE app.notes (id INT)")
        page = open_page(cluster, f"cluster/{master.key}/{target.host}/{target.port}")
        page.get_by_role("button", name="Rebuild…", exact=True).click()
        dialog = page.get_by_role("dialog")
        expect(dialog.get_by_role("alert")).to_contain_text("app.notes")
        dialog.get_by_role("button", name="Accept the loss…").click()
        expect(dialog.locator(".command")).to_contain_text("--accept-loss")
        expect(dialog).to_contain_text("app.notes")
        assert not cluster.operations("rebuild")
        dialog.get_by_role("button", name="Delete its data and rebuild").click()
        expect(page.locator(".toast")).to_contain_text("is rebuilt", timeout=60_000 * MARGIN)
        assert not target.query("SHOW TABLES FROM app LIKE 'notes'")


@pytest.mark.long
def test_a_rebuild_that_was_requested_elsewhere_is_shown_and_stopped(mariadbd, open_page):
    with self_healing_cluster(mariadbd) as cluster:
        master, target = cluster.start_node(RebuildProcesses=["sleep 100"]).wait_settled(), cluster.servers[2]
        run_command(cluster, "rebuild", "-i", target.key, "--confirm")
        page = open_page(cluster, "clusters")
        running, rows = page.get_by_label("Running operations"), page.locator(".clusters .rows .row")
        expect(running).to_contain_text(f"rebuild of {target.key}")
        cluster.node.wait_for_log("still waiting")
        detach(target)
        cluster.until(lambda: len(cluster.node.api("clusters")) == 2)
        expect(rows).to_have_count(1)
        expect(rows).to_contain_text("Healthy")  # a running rebuild is planned work
        expect(rows.locator(".c-size")).to_have_text("3")
        tree = open_page(cluster, f"cluster/{master.key}/{target.host}/{target.port}")
        expect(tree.locator("main")).to_contain_text("Being rebuilt")

        running.get_by_role("button", name="Stop…").click()
        running.get_by_role("button", name="Stop it").click()

        expect(running).to_be_hidden()
        expect(rows).to_contain_text(f"The rebuild of {target.key} is not complete")
        expect(page.get_by_role("button", name="Needs attention 1")).to_be_visible()


@pytest.mark.long
def test_an_old_master_is_rewound_from_the_page(mariadbd, open_page):
    with rewindable_cluster(mariadbd) as cluster:
        old = cluster.start_node(InstancePollSeconds=1, RejoinPolicy="auto").wait_settled()
        new = crash(cluster, old)
        cluster.node.wait_for_log(f"{old.key} is deposed and reachable again", 30)
        page = open_page(cluster, f"cluster/{new.key}/{old.host}/{old.port}")
        page.get_by_role("button", name="Rewind…", exact=True).click()
        dialog = page.get_by_role("dialog")
        expect(dialog).to_contain_text("app.written (1 row inserted)")
        dialog.get_by_role("button", name="Undo its transactions and rejoin").click()
        expect(page.locator(".toast")).to_contain_text("is rewound", timeout=60_000 * MARGIN)
        cluster.wait_settled()
        assert_same_rows(cluster)
