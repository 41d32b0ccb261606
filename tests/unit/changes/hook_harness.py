"""Stored recoveries whose hooks have yet to run."""

from __future__ import annotations

from pathlib import Path

from services.changes.hooks import RecoveryHooks
from services.host.times import add_seconds, utc_now
from services.integrations.publish.hook_commands import HookKind, HookPolicy
from services.model.keys import InstanceKey
from services.model.records.recoveries import AnalysisEntry, JournalEntry, JournalPhase, Recovery
from services.store.recoveries import RecoveryOutcome
from services.store.store import Store
from tests.support.waiting import wait_until_async
from tests.unit.integrations.publish.samples import failure_context, promotion_context


class HookHarness:
    """A store of recoveries with pending hooks, and hooks that write their arguments to a file."""

    def __init__(self, store: Store, folder: Path) -> None:
        self.store = store
        self.output_file = folder / "noted"
        self.release_file = folder / "go"
        self.events: list[str] = []

    def hooks(self) -> RecoveryHooks:
        note = "echo {recoveryUID} {successorHost}"
        policy = HookPolicy(
            commands={
                HookKind.POST_MASTER_FAILOVER: (
                    f"until test -e {self.release_file}; do sleep 0.02; done",
                    "exit 3",
                ),
                HookKind.POST_FAILOVER: (f"{note} >>{self.output_file}",),
                HookKind.POST_UNSUCCESSFUL_FAILOVER: (f"{note} >>{self.output_file}",),
            }
        )
        return RecoveryHooks(self.store, lambda *_: policy, self._event)

    def _event(self, kind: str, message: str, _key: InstanceKey, _cluster: str) -> None:
        self.events.append(f"{kind}: {message}")

    async def add_finished_recovery(
        self, uid: str, *, cluster: str = "c1", age_seconds: float = 0, ok: bool = True
    ) -> Recovery:
        """Store a finished recovery, with a journaled intent to run its hooks."""
        at = add_seconds(utc_now(), -age_seconds)
        entry = AnalysisEntry(
            analyzed_instance_key=InstanceKey("db1", 3306),
            analysis="DeadMaster",
            cluster_name="c",
            cluster_id=cluster,
        )
        recovery = Recovery(uid=uid, analysis_entry=entry, recovery_start_timestamp=at, term=1)
        recovery = await self.store.recoveries.begin(recovery, automatic=False)
        hook_facts = promotion_context(recovery_uid=uid) if ok else failure_context(recovery_uid=uid)
        await self.store.journal.write(
            JournalEntry(
                recovery_uid=uid,
                term=1,
                step_no=0,
                kind="post-hooks",
                phase=JournalPhase.INTENT,
                detail=hook_facts.to_json(),
                at=at,
            )
        )
        await self.store.recoveries.resolve(
            uid, RecoveryOutcome(is_successful=ok), at=at, term=1, block_seconds=0
        )
        return recovery

    async def catch_up(self, hooks: RecoveryHooks, term: int) -> None:
        await hooks.catch_up(term)

    def lines(self) -> list[str]:
        return self.output_file.read_text().splitlines() if self.output_file.exists() else []

    async def wait_for_hooks(self) -> None:
        await wait_until_async(self._nothing_left, 15)

    async def _nothing_left(self) -> bool:
        return await self.store.journal.unfinished("post-hooks") == ()
