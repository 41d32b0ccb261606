"""Scenario steps that the tests of the recovery rules share. They work on MySQL and MariaDB."""

from __future__ import annotations

import asyncio

from services.model.gtid import GtidSet
from services.model.records.recoveries import JournalPhase
from services.planning.step_kinds import StepKind
from services.sandbox.server import MySQLServer
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.waiting import wait_until


def is_mariadb(harness: RecoveryHarness) -> bool:
    return harness.master.flavour.name == "mariadb"


def await_received(harness: RecoveryHarness, *servers: MySQLServer) -> None:
    """Wait until the given replicas, or all of them, have received every transaction of the master."""
    for server in servers or harness.replicas:
        wait_until(lambda server=server: _has_received(harness, server))


def _has_received(harness: RecoveryHarness, server: MySQLServer) -> bool:
    master, channel = harness.master, server.query("SHOW REPLICA STATUS")[0]
    if is_mariadb(harness):
        return channel["Gtid_IO_Pos"] == master.variable("gtid_binlog_pos")
    own = GtidSet.parse(master.variable("gtid_executed")).only([master.variable("server_uuid")])
    return GtidSet.parse(channel["Retrieved_Gtid_Set"]) >= own


def restart_master_during_recovery(harness: RecoveryHarness, *statements: str) -> None:
    """Restart the old master and run the statements on it, between the recovery's freeze and its recheck."""

    async def come_back() -> None:
        await asyncio.to_thread(harness.master.start)
        if statements:
            await asyncio.to_thread(harness.master.execute, *statements)

    harness.journal.at(StepKind.RECHECK_OLD_MASTER, JournalPhase.INTENT, come_back)
