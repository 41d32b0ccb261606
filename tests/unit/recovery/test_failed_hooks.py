"""FailRecoveryOnFailedPostFailoverProcesses: a hook that fails after a recovery makes that a failed one."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from services.changes.hooks import RecoveryHooks
from services.host.times import utc_now
from services.integrations.publish.hooks import HookKind, HookPolicy
from services.store.recoveries import RecoveryFilter
from services.store.store import Store
from tests.unit.changes.test_hooks_run import World


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    store = await Store.open(tmp_path / "orchestray.db")
    yield World(store, tmp_path)
    await store.close()


@pytest.mark.parametrize(
    ("command", "fails_recovery", "succeeded"),
    [("exit 3", True, False), ("exit 3", False, True), ("exit 3 &", True, True), ("true", True, True)],
)
async def test_what_the_audit_has(world: World, command: str, fails_recovery: bool, succeeded: bool) -> None:
    policy = HookPolicy(commands={HookKind.POST_FAILOVER: (command,)}, fails_recovery=fails_recovery)
    await world.ended("1:a")
    hooks = RecoveryHooks(world.store, lambda *_: policy, world._event)
    await world.catch_up(hooks, 2)
    await world.all_done()
    (recovery,) = await world.store.recoveries.page(RecoveryFilter(uid="1:a"), now=utc_now())
    assert recovery.is_successful is succeeded
    assert recovery.all_errors == (() if succeeded else ("PostFailoverProcesses 1 of 1: exit code 3",))
