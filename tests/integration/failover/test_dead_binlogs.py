"""Recovering transactions that exist only in the binary logs of the dead master.

Replication is asynchronous. The hook in ``deploy/hooks`` is used as docs/reference/hooks.md describes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from services.changes.errors import ChangeRefusedError
from services.host.ports import free_port
from services.sandbox.binaries import Mysqld, cache_directory, find_mariadbd
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.integration.failover.coordinator_node import CoordinatorNode
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.folders import remove_folders_of_killed_runs
from tests.support.hosts import ssh_hosts
from tests.support.mysql.client_programs import client_programs
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import Stage
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

HOOK = ROOT / "deploy" / "hooks" / "apply-missing-binlogs"


def _mysql(request: pytest.FixtureRequest) -> Mysqld:
    found: Mysqld = request.getfixturevalue("mysqld")
    return found


def _mariadb(_request: pytest.FixtureRequest) -> Mysqld:
    """Return the MariaDB that was unpacked together with its client programs."""
    path = cache_directory() / "mariadb-10.5" / "bin" / "mariadbd"
    if not path.exists():
        pytest.skip("there is no MariaDB with mariadb-binlog: scripts/install-mariadb 10.5")
    remove_folders_of_killed_runs()
    return find_mariadbd("10.5")


@dataclass
class BinlogScenario:
    """A dead master with rows that its replicas lack, and the programs that read its binary logs."""

    harness: RecoveryHarness
    folder: Path
    programs: dict[str, str]

    def hook(self, source: str, flags: str = "") -> str:
        options = self.folder / "client.cnf"
        options.touch(mode=0o600)
        options.write_text("[client]\nuser=applier\npassword=secret\n")
        programs = " ".join(f"{name}='{path}'" for name, path in self.programs.items())
        return f"{programs} {HOOK} {flags} {options} {source}"

    async def recover(self, *pre_failover: str) -> MySQLServer:
        """Run a recovery with these pre-failover hooks, and return the promoted server."""
        hooks = list(pre_failover)
        async with CoordinatorNode.running(self.harness, self.folder, PreFailoverProcesses=hooks) as node:
            try:
                promoted = await node.recover(patience_seconds=90)
            finally:
                print("\n".join(await node.step_messages()))
        return self.harness.server(promoted)


@pytest.fixture(params=[_mysql, _mariadb], ids=["mysql", "mariadb"])
def scenario(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[BinlogScenario]:
    """Rows 1 to 3 are on all servers, 4 and 5 on the master and the second replica, 6 to 9 on the master."""
    program: Mysqld = request.param(request)
    programs = client_programs(program, tmp_path)
    stage = Stage(program)
    try:
        harness = RecoveryHarness(stage.topology(TopologySpec(replicas=2)))
        harness.create_table()
        harness.master.execute(
            "CREATE USER applier@'%' IDENTIFIED BY 'secret'", "GRANT ALL ON *.* TO applier@'%'"
        )
        harness.write(1, 2, 3)
        first, second = harness.replicas
        wait_until(lambda: all(harness.rows(replica) == {1, 2, 3} for replica in harness.replicas))
        first.execute("STOP REPLICA IO_THREAD")
        harness.write(4, 5)
        wait_until(lambda: harness.rows(second) == {1, 2, 3, 4, 5})
        second.execute("STOP REPLICA IO_THREAD")
        harness.write(6)
        harness.master.execute("FLUSH BINARY LOGS")
        harness.master.execute(
            "INSERT INTO app.t VALUES (7), (8)",
            "CREATE TABLE app.u (x VARCHAR(9))",
            "INSERT INTO app.u VALUES ('ü\\n''')",
        )
        harness.write(9)
        asyncio.run(harness.poll_all())
        harness.master.kill()
        for replica in harness.replicas:
            replica.execute("START REPLICA IO_THREAD")
        yield BinlogScenario(harness, tmp_path, programs)
    finally:
        stage.clear()


@pytest.mark.long
async def test_transactions_only_in_the_dead_masters_binlogs_reach_the_new_master(
    scenario: BinlogScenario,
) -> None:
    harness = scenario.harness
    promoted = await scenario.recover(scenario.hook(str(harness.master.data_directory)))
    assert harness.rows(promoted) == set(range(1, 10))
    assert promoted.query("SELECT x FROM app.u") == [{"x": "ü\n'"}]
    assert harness.writable() == [promoted]
    (other,) = set(harness.replicas) - {promoted}
    promoted.execute("INSERT INTO app.t VALUES (10)")
    wait_until(lambda: harness.rows(other) == set(range(1, 11)), 20, other.log_tail)
    assert replicates_from(other, promoted)


@pytest.mark.long
async def test_a_truncated_last_transaction_is_skipped(scenario: BinlogScenario) -> None:
    harness = scenario.harness
    newest = max(harness.master.data_directory.glob("binlog.0*"))
    with newest.open("r+b") as file:
        file.truncate(newest.stat().st_size - 5)
    promoted = await scenario.recover(scenario.hook(str(harness.master.data_directory)))
    assert harness.rows(promoted) == set(range(1, 9))


@pytest.mark.long
async def test_unreadable_binlogs_abort_the_recovery_unless_the_hook_may_skip_them(
    scenario: BinlogScenario,
) -> None:
    harness, nowhere = scenario.harness, "/no/such/directory"
    before = harness.state()
    with pytest.raises(ChangeRefusedError, match="PreFailoverProcesses 1 of 1: exit code 1"):
        await scenario.recover(scenario.hook(nowhere))
    assert harness.state() == before
    promoted = await scenario.recover(scenario.hook(nowhere, "--if-readable"))
    assert harness.rows(promoted) == {1, 2, 3, 4, 5}


@pytest.mark.skipif(bool(ssh_hosts.why_no_ssh_hosts()), reason=ssh_hosts.why_no_ssh_hosts())
@pytest.mark.long
async def test_binlogs_are_fetched_from_another_host_over_ssh(scenario: BinlogScenario) -> None:
    folder, port, address = scenario.folder, free_port(), "127.0.0.5"
    key = ssh_hosts.make_key(folder)
    ssh = folder / "with-key"
    ssh.write_text(
        f"#!/bin/sh\nexec ssh -F none -i {key} -p {port} -o StrictHostKeyChecking=no "
        f'-o UserKnownHostsFile={folder}/known "$@"\n'
    )
    ssh.chmod(0o755)
    scenario.programs["SSH"] = str(ssh)
    with ssh_hosts.host(folder / "host", address, port, key):
        promoted = await scenario.recover(
            scenario.hook(f"root@{address}:{scenario.harness.master.data_directory}")
        )
    assert scenario.harness.rows(promoted) == set(range(1, 10))
