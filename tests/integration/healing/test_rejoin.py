"""``RejoinPolicy``: a deposed master comes back, and either rejoins or is reported."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from services.changes.errors import ChangeRefusedError
from services.planning.operations.request import OperationRequest
from tests.conftest import MakeTopology
from tests.integration.healing.rejoin_steps import fail_over, rejoin_settings
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.server_state import replicates_from
from tests.support.nodes.live_node import live_node
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

FLAVOURS = pytest.mark.parametrize("flavour", ["mysql", "mariadb"])


def make_world(flavour: str, request: pytest.FixtureRequest) -> RecoveryHarness:
    """Return a cluster with one row on every server."""
    fixture = "make_topology" if flavour == "mysql" else "make_mariadb_topology"
    make: MakeTopology = request.getfixturevalue(fixture)
    harness = RecoveryHarness(make(replicas=2))
    harness.create_table()
    harness.write(1)
    return harness


@pytest.mark.essential
@FLAVOURS
async def test_an_old_master_rejoins_automatically(
    flavour: str, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    harness = make_world(flavour, request)
    old = harness.master
    async with live_node(harness.topology, tmp_path, **rejoin_settings(harness, "auto")) as node:
        new = await fail_over(node, harness)
        new.execute("INSERT INTO app.t VALUES (2)")
        await asyncio.to_thread(old.start)
        await node.until(lambda: node.messages_containing("it is no longer deposed"))
        assert replicates_from(old, new)
        assert old.variable("read_only") != "0"
        new.execute("INSERT INTO app.t VALUES (3)")
        await node.until(lambda: harness.rows(old) == {1, 2, 3})
        assert harness.writable() == [new]
        await node.until(lambda: node.messages_containing(f"rejoin of {old.key} done"))
    clients = "Rpl_semi_sync_source_clients" if flavour == "mysql" else "Rpl_semi_sync_master_clients"
    wait_until(lambda: new.status(clients) == "2", 10, "the old master acknowledges")


@FLAVOURS
async def test_an_old_master_with_an_errant_transaction_is_only_reported(
    flavour: str, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    harness = make_world(flavour, request)
    old = harness.master
    async with live_node(harness.topology, tmp_path, **rejoin_settings(harness, "auto")) as node:
        new = await fail_over(node, harness)
    await asyncio.to_thread(old.start)  # while no node fences it
    semi_sync = "rpl_semi_sync_source_enabled" if flavour == "mysql" else "rpl_semi_sync_master_enabled"
    old.execute(f"SET GLOBAL {semi_sync} = 0", "INSERT INTO app.t VALUES (666)")
    async with live_node(harness.topology, tmp_path, **rejoin_settings(harness, "auto")) as node:
        await node.until(lambda: node.messages_containing("save any that you need"))
        assert "1 transaction that" in node.messages_containing("save any that you need")[0]

        def reasons() -> list[str]:
            found = (finding for view in node.views() for finding in view.findings)
            return [
                text
                for finding in found
                if finding.analyzed_instance_key == old.key
                for text in finding.reasons
            ]

        await node.until(lambda: any("save any that you need" in text for text in reasons()))
        entries = await node.store.audit.page(instance=old.key)
        assert any("save any that you need" in entry.message for entry in entries)
        with pytest.raises(ChangeRefusedError, match="has 1 transaction"):
            await node.deposed.rejoin(OperationRequest(name="rejoin", key=old.key), node.lease)
        await asyncio.sleep(3)  # more attempts would have been due
        assert old.query("SHOW REPLICA STATUS") == []
        assert harness.rows(old) == {1, 666}
        assert harness.writable() == [new]


async def test_the_report_policy_names_the_rejoin_command_instead_of_running_it(
    request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    harness = make_world("mysql", request)
    old = harness.master
    async with live_node(harness.topology, tmp_path, RejoinPolicy="report", InstancePollSeconds=1) as node:
        new = await fail_over(node, harness)
        await asyncio.to_thread(old.start)
        await node.until(lambda: node.messages_containing(f"`orchestray -c rejoin -i {old.key}`"))
        rejoin = OperationRequest(name="rejoin", key=old.key, by="somebody")
        shown = await node.deposed.rejoin(rejoin, node.lease, dry_run=True)
        assert [step.kind.value for step in shown.plan.steps][-1] == "rejoin"
        assert old.query("SHOW REPLICA STATUS") == [], "a dry run changes nothing"
        await node.deposed.rejoin(rejoin, node.lease)
        await node.until(lambda: replicates_from(old, new))
        await node.until(lambda: node.messages_containing("it is no longer deposed"))


async def test_no_automatic_rejoin_while_recoveries_are_disabled(
    request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    harness = make_world("mysql", request)
    old = harness.master
    async with live_node(harness.topology, tmp_path, RejoinPolicy="auto", InstancePollSeconds=1) as node:
        new = await fail_over(node, harness)
        await node.store.registrations.disable_recoveries()
        await asyncio.to_thread(old.start)
        await node.until(lambda: node.messages_containing(f"`orchestray -c rejoin -i {old.key}`"))
        assert old.query("SHOW REPLICA STATUS") == []
        await node.store.registrations.enable_recoveries()
        await node.until(lambda: replicates_from(old, new))
