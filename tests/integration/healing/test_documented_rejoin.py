"""The statements in docs/operate/rejoin.md make an old master a replica of the new one."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import pytest

from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology
from tests.conftest import MakeTopology
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.nodes.live_node import live_node
from tests.support.paths import ROOT

PAGE = ROOT / "docs/operate/rejoin.md"


def documented_statements(first_word: str, topology: MySQLTopology, source: MySQLServer) -> list[str]:
    """Return the statements of the code block that contains ``first_word``, adapted to these servers."""
    blocks = re.findall(r"(?:^ {4}.*\n)+", PAGE.read_text(encoding="utf-8"), re.MULTILINE)
    (block,) = (text for text in blocks if f"{first_word} TO" in text)
    block = re.sub(r"--.*", "", block)  # first, because a password may have two dashes
    account = topology.accounts.replication
    for shown, real in {
        "'db2'": f"'{source.host}'",
        "3306": str(source.port),
        "'repl'": f"'{account.user}'",
        "'…'": f"'{account.password}'",
    }.items():
        assert shown in block, shown
        block = block.replace(shown, real)
    return [" ".join(statement.split()) for statement in block.split(";") if statement.strip()]


@pytest.mark.parametrize("flavour", ["mysql", "mariadb"])
@pytest.mark.long
async def test_an_old_master_rejoins_with_the_documented_statements(
    flavour: str, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    is_mysql = flavour == "mysql"
    make: MakeTopology = request.getfixturevalue("make_topology" if is_mysql else "make_mariadb_topology")
    harness = RecoveryHarness(make(replicas=2))
    old = harness.master
    harness.create_table()
    harness.write(1)
    async with live_node(harness.topology, tmp_path, InstancePollSeconds=1) as node:
        old.kill()
        await node.until(lambda: node.promoted_to)
        await node.until(lambda: not node.coordinator.busy_clusters)
        new = harness.server(node.promoted_to[0])
        await asyncio.to_thread(old.start)
        await node.until(lambda: node.messages_containing("reachable again: it is now read-only"))
        new.execute("INSERT INTO app.t VALUES (2)")
        kind = "CHANGE REPLICATION SOURCE" if is_mysql else "CHANGE MASTER"
        old.execute(*documented_statements(kind, harness.topology, new))
        await node.until(lambda: harness.rows(old) == {1, 2})
        await node.until(lambda: node.messages_containing("it is no longer deposed"))
    clients = "Rpl_semi_sync_source_clients" if is_mysql else "Rpl_semi_sync_master_clients"
    assert new.status(clients) == "2", "the old master acknowledges"
