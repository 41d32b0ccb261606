"""Executes a rewind, and resumes it after an interruption.

Like a rebuild, it has its own lock key. From before the undo until its GTIDs have been reset, the server is
tagged and downtimed, so that no failure leaves it usable.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace

from services.changes.change import ChangeRun
from services.changes.errors import ChangeRefusedError
from services.changes.journal.plans import restore_environment
from services.changes.results import ChangeResult
from services.changes.runner import ChangeRunner
from services.changes.step_errors import ServerFailedError, StepFailedError
from services.healing.deletions import Deletions
from services.healing.donors import Donors
from services.healing.incomplete_copies import clear_rewinding_tags, mark_rewinding
from services.healing.leftover_sessions import end_client_sessions
from services.healing.rebuild_run import APPROVED_KIND, RebuildRun
from services.healing.rewind_planner import RewindPlanner
from services.host.times import utc_now
from services.model.advice import Command
from services.model.instance import Instance
from services.model.records.recoveries import AuditEntry, JournalEntry, JournalPhase
from services.model.rejoin_state import rebuild_command
from services.mysql.errors import MySQLError
from services.mysql.session import LeaseEndedError
from services.planning.control_replication import disable_source_step
from services.planning.plan import Step
from services.planning.rejoin.delete_gate import approval
from services.planning.rejoin.rewind import REWIND, REWINDING
from services.planning.step_kinds import StepKind
from services.registrations.own_downtimes import begin_rebuild_downtime, end_downtime

_ATTEMPTS = 3
_PAUSE_SECONDS = 1.0
COPY_APPROVED_KIND = "approved-copy"
"""The kind of the journal entry that says what a copy may delete after this rewind has failed."""
_UNDONE_KIND = "undone"
"""The kind of the journal entry that says what is undone, and where it is saved."""


class RewindRun(RebuildRun):
    def __init__(
        self,
        runner: ChangeRunner,
        run: ChangeRun,
        planner: RewindPlanner,
        donors: Donors,
        deletions: Deletions,
    ) -> None:
        super().__init__(runner, run, planner, donors, deletions)
        self._rewinder = planner
        self._done: set[StepKind] = set()
        self._summary = ""
        self._is_copied = True  # it uses no donor, so it never has to make way for a failover

    async def run(self) -> ChangeResult:
        why = ""
        for _ in range(_ATTEMPTS):
            try:
                await self._attempt()
            except (StepFailedError, ChangeRefusedError) as error:
                if self._term_is_over():
                    raise LeaseEndedError(self._term_is_over()) from None
                await self._run.journal.note(why := str(error))
                may_pass = isinstance(error, ServerFailedError) or StepKind.RESET_POSITION in self._done
            else:
                return await self._end("")
            if not self._has_begun:
                return await self._fail_without_changes(f"{why}; its data is unchanged")
            if not may_pass or self._run.lock.stop_reason():
                break
            await asyncio.sleep(_PAUSE_SECONDS)
        return await self._end(why)

    async def resume(self, entries: Sequence[JournalEntry]) -> ChangeResult:
        plans = restore_environment(self._env, entries)
        details = {entry.kind: entry.detail for entry in entries}
        if APPROVED_KIND not in details:
            return await self._fail_without_changes("it was interrupted before it changed any data")
        self._planner.plan, self._summary = plans[-1], details[_UNDONE_KIND]
        self._planner.deletion = replace(
            self._planner.deletion, has_begun=True, approved=details[APPROVED_KIND]
        )
        done = {entry.kind for entry in entries if entry.phase is JournalPhase.DONE}
        self._done = {kind for kind in REWINDING if kind in done}
        if StepKind.UNDO_TRANSACTIONS not in details:
            await self._bar_server()
        return await self.run()

    async def _end(self, error: str) -> ChangeResult:
        key = self._planner.target
        if StepKind.RESET_POSITION not in self._done:
            if not self._run.lock.stop_reason():
                await self._approve_copy()
            advice = f"{key} is half rewound, and stays downtimed: run {rebuild_command(Instance(key=key))}"
            return ChangeResult(errors=(f"{error}; {advice}",))
        self.remarks.append(self._summary)
        entry = AuditEntry(at=utc_now(), type=REWIND, instance=key, message=self._summary)
        await self._runner.store.audit.add(entry)
        await end_downtime(self._runner.store.registrations, key, "it was rewound")
        self._runner.observer.changed((key,))
        advice = f"{key} was rewound, but does not replicate: run {Command('rejoin', key)}"
        return ChangeResult(errors=(f"{error}; {advice}",) if error else ())

    async def _approve_copy(self) -> None:
        """Extend the approval to the undo, if that has committed. Any other write needs a person."""
        approved, step = self._planner.deletion.approved, self._step(StepKind.UNDO_TRANSACTIONS)
        if undo := self._env.state.decided.get(step.number, ""):
            approved = f"{approved},{undo}"
        await self._env.journal.write(
            [self._env.entry(COPY_APPROVED_KIND, approved, phase=JournalPhase.DONE)]
        )

    async def _attempt(self) -> None:
        if self._has_begun:
            await self._await_target()
        else:
            await self._begin()
        for kind in (kind for kind in REWINDING if kind not in self._done):
            closing = await self._closing_steps() if kind is StepKind.UNDO_TRANSACTIONS else []
            await self._run_steps([*closing, self._step(kind)])
            self._done.add(kind)
        await clear_rewinding_tags(self._runner.store, self._planner.target)
        async with self._lock_cluster():
            await self._rejoin_cluster(after=StepKind.RESET_POSITION)

    async def _closing_steps(self) -> list[Step]:
        """Return the steps before the undo. A restart may have enabled semi-sync, for which it would wait."""
        close, key = self._step(StepKind.SET_READ_ONLY), self._planner.target
        target = (await self._runner.observer.fresh_view_of(key)).instance(key)
        if target is None or not target.semi_sync_master_enabled:
            return [close]
        number = self._step(StepKind.UNDO_TRANSACTIONS).number - 1
        return [close, replace(disable_source_step(target), number=number, stage=number)]

    async def _begin(self) -> None:
        planner = self._rewinder
        if not planner.has_restarted:
            await self._end_sessions()
        await planner.make_plan()
        evidence = await planner.examine(self._deletions, dry_run=False)
        examined = self._step(StepKind.UNDO_TRANSACTIONS).options
        async with self._lock_cluster():
            await planner.make_plan()
            if self._step(StepKind.UNDO_TRANSACTIONS).options != examined:
                raise ChangeRefusedError("its transactions have changed since they were saved")
            verdict = await planner.decide(self._deletions, evidence)
            self._announce_plan()
            saved = f"saved in {', '.join(evidence.files)}" if evidence.files else "not saved"
            self._summary = f"it undid {planner.undone}, {saved}"
            entries = {_UNDONE_KIND: self._summary, APPROVED_KIND: approval(evidence.facts)}
            await self._executor.flush(
                [self._env.entry(*item, phase=JournalPhase.DONE) for item in entries.items()]
            )
            planner.deletion = replace(planner.deletion, has_begun=True, approved=entries[APPROVED_KIND])
            await self._bar_server()
        for text in (f"undoing {planner.undone}", *verdict.stated.values()):
            await self._run.journal.note(text)

    async def _end_sessions(self) -> None:
        """Make sure that no session from before the fence is left, whoever set the server read-only."""
        try:
            why = await end_client_sessions(
                await self._env.sessions.on(self._planner.target), self._env.login
            )
        except MySQLError as error:
            why = str(error)
        finally:
            await self._env.sessions.close()
        if why:
            raise ChangeRefusedError(why)

    async def _bar_server(self) -> None:
        store, key = self._runner.store, self._planner.target
        await mark_rewinding(store, key)
        await begin_rebuild_downtime(store, key, self._runner.hostname)
        self._runner.observer.changed((key,))
