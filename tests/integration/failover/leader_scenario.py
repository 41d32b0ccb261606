"""Start leader processes that recover a dead master, and check the state that they leave."""

from __future__ import annotations

import asyncio
import json
import pickle
import signal
import subprocess
import sys
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from services.host.times import utc_now
from services.model.keys import NO_KEY
from services.model.records.recoveries import DeposedMaster, Recovery
from services.sandbox.server import MySQLServer
from services.store.recoveries import RecoveryFilter
from services.store.store import Store
from tests.support.changes.leader_process import LeaderOptions
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.server_state import replicates_from
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

ROWS = set(range(1, 11))


@dataclass
class LeaderScenario:
    """A dead master whose last rows exist only in relay logs, and a store for the leader processes."""

    harness: RecoveryHarness
    order: LeaderOptions
    folder: Path

    def start(self, **changes: Any) -> subprocess.Popen[str]:
        order = replace(self.order, **changes)
        file = self.folder / f"order-{order.node_id}-{len(list(self.folder.iterdir()))}"
        file.write_bytes(pickle.dumps(order))
        command = [sys.executable, "-m", "tests.support.changes.leader_process", str(file)]
        return subprocess.Popen(
            command,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            cwd=ROOT,
        )

    def run(self, **changes: Any) -> tuple[int, dict[str, Any]]:
        """Run a leader process until it exits, and return its exit code and report."""
        with self.start(**changes) as process:
            try:
                out, err = process.communicate(timeout=60)
            finally:
                process.kill()
        lines = out.splitlines()
        assert lines or process.returncode != 0, err
        report = json.loads(lines[-1]) if lines else {}
        assert process.returncode in (0, -signal.SIGKILL), err
        return process.returncode, report

    def store(self) -> tuple[tuple[Recovery, ...], tuple[DeposedMaster, ...], list[str]]:
        """Return the recoveries (newest first), the deposed masters, and all step messages."""

        async def read() -> tuple[tuple[Recovery, ...], tuple[DeposedMaster, ...], list[str]]:
            store = await Store.open(self.order.database, read_only=True)
            recoveries = await store.recoveries.page(RecoveryFilter(), now=utc_now())
            deposed = await store.clusters.deposed_masters()
            steps = [step for recovery in recoveries for step in await store.journal.steps(recovery.uid)]
            await store.close()
            return recoveries, deposed, [step.message for step in steps]

        return asyncio.run(read())

    def assert_sound(self) -> MySQLServer:
        recoveries, deposed, _ = self.store()
        assert all(not recovery.is_running for recovery in recoveries)
        promotions = [recovery for recovery in recoveries if recovery.is_successful]
        assert len(promotions) == 1, "one recovery promoted, the others were rolled back"
        assert promotions[0].lost_replicas == ()
        assert all(recovery.successor_key == NO_KEY for recovery in recoveries if not recovery.is_successful)
        promoted = self.harness.server(promotions[0].successor_key)
        assert self.harness.writable() == [promoted]
        promoted.execute("INSERT INTO app.t VALUES (4711)")  # acknowledged by a replica: semi-sync is on
        rows = {*ROWS, 4711}
        for server in self.harness.replicas:
            if server is not promoted:
                server.execute("START REPLICA SQL_THREAD")  # the fixture stopped it
                wait_until(
                    lambda server=server: replicates_from(server, promoted), describe=f"{server} follows"
                )
            wait_until(lambda server=server: self.harness.rows(server) == rows, 10, f"rows of {server}")
        (old,) = deposed
        assert (old.key, old.recovery_uid) == (self.order.failed, promotions[0].uid)
        assert old.executed_gtid_set == self.harness.seen[self.order.failed].executed_gtid_set
        return promoted
