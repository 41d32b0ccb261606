"""Post-recovery hooks, and how the leader of the next term runs those that did not finish."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from services.changes.journal.store_journal import StoreJournal
from services.store.store import Store
from tests.support.waiting import wait_until_async
from tests.unit.changes.hook_harness import HookHarness
from tests.unit.integrations.publish.samples import failure_context, promotion_context


@pytest.fixture
async def harness(tmp_path: Path) -> AsyncIterator[HookHarness]:
    store = await Store.open(tmp_path / "orchestray.db")
    yield HookHarness(store, tmp_path)
    await store.close()


async def test_the_next_term_runs_unfinished_hooks_once_with_their_stored_arguments(
    harness: HookHarness,
) -> None:
    await harness.add_finished_recovery("1:a")
    await harness.add_finished_recovery("2:b", cluster="c2", ok=False)
    harness.release_file.touch()
    hooks = harness.hooks()
    await harness.catch_up(hooks, 2)
    await harness.catch_up(hooks, 2)
    await harness.wait_for_hooks()
    assert sorted(harness.lines()) == ["1:a db2", "2:b {successorHost}"]
    await harness.catch_up(harness.hooks(), 3)
    assert sorted(harness.lines()) == ["1:a db2", "2:b {successorHost}"]
    assert harness.events == ["hook: PostMasterFailoverProcesses 2 of 2: exit code 3 (failure of db1:3306)"]
    messages = [step.message for step in await harness.store.journal.steps("1:a")]
    assert messages[0] == "the node stopped before the hooks finished: running them again in term 2"


async def test_only_the_hooks_of_a_clusters_newest_recovery_run_and_only_if_recent(
    harness: HookHarness,
) -> None:
    """A hook that points clients to a server that has since been replaced would do harm."""
    await harness.add_finished_recovery("1:a")
    await harness.add_finished_recovery("2:b")
    await harness.add_finished_recovery("3:c", cluster="c3", age_seconds=3700)
    harness.release_file.touch()
    await harness.catch_up(harness.hooks(), 2)
    await harness.wait_for_hooks()
    assert harness.lines() == ["2:b db2"]
    for uid in ("1:a", "3:c"):
        (step,) = await harness.store.journal.steps(uid)
        assert "too late" in step.message


async def test_hooks_of_two_recoveries_of_one_cluster_run_in_sequence(harness: HookHarness) -> None:
    hooks = harness.hooks()
    for uid in ("1:a", "2:b"):
        recovery = await harness.add_finished_recovery(uid)
        hooks.start(
            recovery,
            promotion_context(recovery_uid=uid),
            1,
            StoreJournal.for_ended_recovery(harness.store, uid, 1).note,
        )
    other = await harness.add_finished_recovery("3:c", cluster="c3", ok=False)
    hooks.start(
        other,
        failure_context(recovery_uid="3:c"),
        1,
        StoreJournal.for_ended_recovery(harness.store, "3:c", 1).note,
    )
    await wait_until_async(lambda: harness.lines() == ["3:c {successorHost}"], 10, "another cluster's")
    harness.release_file.touch()
    await harness.wait_for_hooks()
    assert harness.lines()[1:] == ["1:a db2", "2:b db2"]
    begins = [step for step in await harness.store.journal.steps("2:b") if "started" in step.message]
    ends = [step for step in await harness.store.journal.steps("1:a") if "ended" in step.message]
    assert begins[0].id > ends[-1].id


async def test_interrupted_hooks_are_run_again_in_the_next_term(harness: HookHarness) -> None:
    hooks = harness.hooks()
    recovery = await harness.add_finished_recovery("1:a")
    hooks.start(
        recovery,
        promotion_context(recovery_uid="1:a"),
        1,
        StoreJournal.for_ended_recovery(harness.store, "1:a", 1).note,
    )
    await wait_until_async(lambda: harness.store.journal.steps("1:a"), 10)
    await asyncio.wait_for(hooks.stop(), 5)
    assert not await harness._nothing_left()
    harness.release_file.touch()
    await harness.catch_up(harness.hooks(), 2)
    await harness.wait_for_hooks()
    assert harness.lines() == ["1:a db2"]
