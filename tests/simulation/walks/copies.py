"""Saves, deletes and copies the data of simulated servers, when the product's rebuilds ask for it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import Action
from services.healing.deletions import BY_POLICY
from services.model.gtid_text import parse_gtids
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.transactions import TransactionSet
from services.mysql.binlogs.binlog_dump import DumpError, DumpResult
from services.operations.progress import requested_by
from services.planning.plan import Step
from services.planning.rejoin.copy_checks import Catalog
from services.planning.step_kinds import StepKind
from tests.simulation.recoveries.world import TICK_SECONDS
from tests.simulation.walks.judge import Judge
from tests.simulation.walks.site import Host
from tests.simulation.walks.steps import WalkSteps
from tests.simulation.walks.store import open_store

_COPY_SECONDS = 2.5
_BLOCKED_SECONDS = 20.0
_MYISAM = "app.myisam"


class Copies:
    """``unix_time`` is the clock with which the product dates transactions."""

    def __init__(
        self, steps: WalkSteps, judge: Judge, unix_time: Callable[[], float], *, can_save: bool
    ) -> None:
        self.running: set[Host] = set()
        self._site, self._reach, self._judge = steps.servers, steps.reach, judge
        self._unix_time, self._can_save = unix_time, can_save
        self.actions: Mapping[StepKind, Action] = {
            StepKind.CHECK_REBUILD: self.check_rebuild,
            StepKind.COPY_DATA: self._copy_data,
            StepKind.AWAIT_RESTART: self._await_restart,
        }

    # Evidence for the delete gate

    async def read_nontransactional_tables(
        self, _key: InstanceKey, _login: object
    ) -> tuple[frozenset[str], bool]:
        """This draws no delay, which would shift the timing of the frozen walks."""
        return frozenset([_MYISAM] if self._site.walk.schema == "MyISAM" else []), True

    async def read_catalog(self, key: InstanceKey, _login: object, *, for_clone: bool) -> Catalog:
        host = await self._reach(key)
        tables = ["other.rows" if host.is_stranger else "app.rows"] * bool(host.rows | host.gaps)
        has_myisam = tables and not host.is_stranger and self._site.walk.schema == "MyISAM"
        return Catalog(
            key=key,
            innodb_tables=frozenset(tables),
            other_tables=frozenset([_MYISAM] if has_myisam else []),
            knows_other_tables=True,
            is_empty=not tables,
        )

    async def read_emptied_tables(self, key: InstanceKey, _login: object) -> tuple[str, ...]:
        return (_MYISAM,) * bool((await self._reach(key)).gaps)

    async def read_binlog_start_gtids(self, server: Instance, _login: object) -> list[TransactionSet]:
        host = await self._reach(server.key)
        starts = (host.purged, *host.earlier_logs)
        return [parse_gtids(self._site.gtids.text(start), mariadb=host.is_mariadb) for start in starts]

    async def _logged_rows(self, server: Instance, wanted: TransactionSet) -> int:
        host, gtids = await self._reach(server.key), self._site.gtids
        named = gtids.parse(str(wanted))
        rows = named & host.logged & ~host.purged
        # MariaDB names a range by its end, so the range can include transactions that the server never had.
        needed = named & host.logged if host.is_mariadb else named
        if not rows or needed & ~gtids.with_same_gtids(rows):
            raise DumpError("its binary logs lack some of the transactions")
        return rows

    def _describe(self, rows: int) -> DumpResult:
        written = [write for row, write in self._site.written.items() if row & rows]
        age = self._site.now() - max(write.at for write in written)
        shares = len({write.connection for write in written}) < len(written)
        return DumpResult(
            count=len(written), last_written_at=self._unix_time() - age, share_a_connection=shares
        )

    async def read_transactions(self, server: Instance, wanted: TransactionSet, *_more: object) -> DumpResult:
        return self._describe(await self._logged_rows(server, wanted))

    async def save_transactions(
        self, server: Instance, wanted: TransactionSet, _accounts: object, path: Path
    ) -> DumpResult:
        rows = await self._logged_rows(server, wanted)
        if not self._can_save:
            raise DumpError("the disk is full")
        path.touch()  # noqa: ASYNC240
        self._judge.saved |= rows
        return self._describe(rows)

    # Steps

    async def check_rebuild(self, step: Step, _env: Environment) -> str:
        if step.options.must_be_empty and (await self._reach(step.instance)).rows:
            raise StepFailedError(step, f"{step.instance} is not in this cluster and not empty")
        return ""

    async def _copy_data(self, step: Step, env: Environment) -> None:
        site, host, donor = self._site, await self._reach(step.instance), await self._reach(step.source)
        if not site.are_linked(host.name, donor.name) or donor.is_stranger or not donor.executed:
            raise StepFailedError(step, f"it cannot log in to {donor.key}")
        by = requested_by(await open_store().journal.entries(env.recovery_uid))
        self._judge.check_wipe(host, donor, is_requested=by != BY_POLICY)
        site.wipe(host)
        self._judge.check_no_row_is_lost()
        self.running.add(host)
        try:
            await self._transfer(step, env, host, donor)
        finally:
            self.running.discard(host)
        site.take_down(host)
        site.copy_data(donor, host, by_clone=not step.options.by_hook)
        site.boot(host, is_master=False)

    async def _transfer(self, step: Step, env: Environment, host: Host, donor: Host) -> None:
        """Wait for the copy. It needs both servers throughout, and a donor whose commits do not wait."""
        site, began, runs = self._site, self._site.now(), (host.started_at, donor.started_at)
        while (waited := site.now() - began) < _COPY_SECONDS or site.now() - donor.unblocked_at > 1:
            await env.supervisor.reconsider(step, waited)
            await asyncio.sleep(TICK_SECONDS)
            are_up = site.connect_outcome(host) is CheckOutcome.OK and donor.is_responsive
            is_intact = are_up and runs == (host.started_at, donor.started_at) and not host.executed
            if not is_intact or not site.are_linked(host.name, donor.name) or waited > _BLOCKED_SECONDS:
                raise StepFailedError(step, "the copy was interrupted")

    async def _await_restart(self, step: Step, env: Environment) -> None:
        site, host, began = self._site, self._site.by_key[step.instance], self._site.now()
        while site.connect_outcome(host) is not CheckOutcome.OK:
            await env.supervisor.reconsider(step, site.now() - began)
            await asyncio.sleep(TICK_SECONDS)
        wanted, copied = (
            parse_gtids(text, mariadb=host.is_mariadb)
            for text in (step.gtid_set, site.gtids.text(host.logged))
        )
        if wanted - copied:
            raise StepFailedError(step, "it lacks transactions after the copy")
