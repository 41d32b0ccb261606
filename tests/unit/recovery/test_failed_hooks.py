"""FailRecoveryOnFailedPostFailoverProcesses: a failed post-failover hook marks the recovery as failed."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from services.changes.hooks import RecoveryHooks
from services.host.times import utc_now
from services.integrations.publish.hook_commands import HookKind, HookPolicy
from services.store.recoveries import RecoveryFilter
from services.store.store import Store
from tests.unit.changes.hook_harness import HookHarness


@pytest.fixture
async def harness(tmp_path: Path) -> AsyncIterator[HookHarness]:
    store = await Store.open(tmp_path / "orchestray.db")
    yield HookHarness(store, tmp_path)
    await store.close()


@pytest.mark.parametrize(
    ("command", "fails_recovery", "succeeded"),
    [("exit 3", True, False), ("exit 3", False, True), ("exit 3 &", True, True), ("true", True, True)],
)
async def test_a_failed_foreground_hook_fails_the_recovery_only_if_configured(
    harness: HookHarness, command: str, fails_recovery: bool, succeeded: bool
) -> None:
    policy = HookPolicy(commands={HookKind.POST_FAILOVER: (command,)}, fails_recovery=fails_recovery)
    await harness.add_finished_recovery("1:a")
    hooks = RecoveryHooks(harness.store, lambda *_: policy, harness._event)
    await harness.catch_up(hooks, 2)
    await harness.wait_for_hooks()
    (recovery,) = await harness.store.recoveries.page(RecoveryFilter(uid="1:a"), now=utc_now())
    assert recovery.is_successful is succeeded
    assert recovery.all_errors == (() if succeeded else ("PostFailoverProcesses 1 of 1: exit code 3",))
