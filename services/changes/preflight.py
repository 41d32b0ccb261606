"""Checks a plan against the live servers, without changing them, for problems that polls cannot detect."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from services.changes.account_checks import AccountChecks
from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.appliers import check_applier_not_blocked
from services.changes.steps.backup_locks import check_no_backup_lock
from services.changes.steps.blocking_sessions import blocking_sessions
from services.changes.steps.external_channels import check_can_move
from services.changes.steps.fencing import exempt_accounts_on
from services.changes.steps.following import copy_channel
from services.changes.steps.group_primary import check_not_locked
from services.changes.steps.moving import check_source_caught_up, wait_until_source_has
from services.changes.steps.relay_logs import executed_on
from services.changes.steps.replication_account import NO_ACCOUNT
from services.changes.steps.standby_checks import compare_with_sources
from services.changes.steps.takeover_checks import predict_takeover
from services.model.abilities import Ability
from services.model.advice import Command
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.rejoin_state import has_unreadable_relay_log
from services.mysql.connection import Row
from services.mysql.errors import MySQLError
from services.mysql.privileges import SHOW_GRANTS, missing_privileges
from services.planning.plan import Plan, Step
from services.planning.step_kinds import FOLLOWING, MOVING, StepKind
from services.planning.step_options import RejoinOptions, SwitchOptions, TakeoverOptions

_SCHEDULER_HINT = (
    "; or run SET GLOBAL event_scheduler = OFF there, because scheduled events can write despite read_only"
)
_EXTERNAL = (StepKind.DETACH_EXTERNAL, StepKind.CHECK_STANDBY)
_NEED_APPLIER = frozenset(
    {
        StepKind.SWITCH, StepKind.MOVE_BELOW, StepKind.MOVE_UP, StepKind.RESTART_APPLIER,
        StepKind.STOP_REPLICATION, StepKind.SET_DELAY, StepKind.USE_GTID, StepKind.USE_POSITION,
    }
)  # fmt: skip
"""Steps that stop the SQL thread or wait for it."""
_REMOVE_CHANNEL = (StepKind.FORGET_SOURCE, StepKind.ATTACH_EXTERNAL, StepKind.DETACH_EXTERNAL)


@dataclass(frozen=True, slots=True)
class Forecast:
    failures: dict[Step, str] = field(default_factory=dict)
    """The steps that would fail, with the reasons."""
    notes: tuple[str, ...] = ()
    """Notes about risks, and about the checks that could not be performed."""


async def preflight(
    env: Environment,
    plan: Plan,
    cluster: Sequence[Instance],
    accounts: AccountChecks | None,
    *,
    dry_run: bool,
) -> Forecast:
    """Check each step. Without ``accounts``, no replication account is tested."""
    env.sessions.register_instances(cluster)
    checks = _Checks(env, plan, cluster, accounts, dry_run=dry_run)
    last_check = [step for step in plan.steps if step.kind is StepKind.CHECK_TAKEOVER][1:]
    steps = [step for step in plan.steps if step not in last_check]
    # These switch the channel of a shared session, so they cannot run alongside other checks.
    external = {step: await checks.why_it_fails(step) for step in steps if step.kind in _EXTERNAL}
    steps = [step for step in steps if step not in external]
    reasons = await asyncio.gather(*map(checks.why_it_fails, steps))
    failures = {step: why for step, why in (*external.items(), *zip(steps, reasons, strict=True)) if why}
    return Forecast(failures, (*checks.notes, *sorted(accounts.untested if accounts else ())))


def steps_that_may_hang(plan: Plan, cluster: Sequence[Instance]) -> set[Step]:
    """Return the steps that need an SQL thread which may be waiting for semi-sync replicas of its own.

    Removing a channel kills an SQL thread that waits for a lock, but KILL cannot end a semi-sync wait.
    """
    unblocked = {step.instance for step in plan.steps if step.kind is StepKind.SEMI_SYNC_SOURCE_OFF}
    waiting = {
        server.key: server
        for server in cluster
        if server.semi_sync_master_status and server.semi_sync_master_clients < server.required_ack_count
    }
    return {
        step
        for step in plan.steps
        if step.instance in waiting
        and step.instance not in unblocked
        and (step.kind is StepKind.EXECUTE_RETRIEVED or _needs_applier(step, waiting[step.instance]))
    }


def _needs_applier(step: Step, server: Instance) -> bool:
    return step.kind in _NEED_APPLIER or (step.kind is StepKind.MOVE and server.is_mariadb)


def _failed_applier_notes(server: Instance) -> list[str]:
    """Warn that a start may fail. Only running the thread shows whether the cause has been fixed."""
    if not server.last_sql_errno or server.applier_state is not ThreadState.STOPPED:
        return []
    fix = "its cause is fixed"
    if has_unreadable_relay_log(server):
        fix = f"{Command('rejoin', server.key)} has replaced the relay log"
    return [f"the SQL thread of {server.key} stops again with error {server.last_sql_errno}, unless {fix}"]


class _Checks:
    def __init__(
        self,
        env: Environment,
        plan: Plan,
        cluster: Sequence[Instance],
        accounts: AccountChecks | None,
        *,
        dry_run: bool,
    ) -> None:
        self._env, self._servers, self._dry_run = env, {server.key: server for server in cluster}, dry_run
        # These servers may only catch up while the plan runs.
        self._catching_up = {step.instance for step in plan.steps if step.kind in (*MOVING, StepKind.SWITCH)}
        self._may_hang = steps_that_may_hang(plan, cluster)
        self._grants: dict[InstanceKey, list[Row]] = {}
        self._accounts = accounts
        self.notes: list[str] = []

    async def why_it_fails(self, step: Step) -> str:
        try:
            await self._check_privileges(step)
            await self._check_appliers(step)
            await self._check_account(step)
            if step.kind is StepKind.CHECK_TAKEOVER and self._dry_run:
                await predict_takeover(step, self._env)
            elif step.kind is StepKind.SWITCH:
                await self._check_commit_lock(step)
            elif step.kind is StepKind.START_REPLICATION and self._dry_run:
                self.notes += _failed_applier_notes(self._servers[step.instance])
            elif step.kind is StepKind.SET_GROUP_PRIMARY:
                await check_not_locked(step, self._env)
            elif step.kind is StepKind.DETACH_EXTERNAL:
                await check_can_move(step, self._env)
            elif step.kind is StepKind.CHECK_STANDBY:
                self.notes += await compare_with_sources(step, self._env, dry_run=True)
        except StepFailedError as error:
            return error.reason
        except MySQLError as error:
            return str(error)
        return ""

    async def _check_privileges(self, step: Step) -> None:
        for key, abilities in _required_abilities(step):
            await self._require_abilities(step, key, abilities)
        kills = step.kind is StepKind.CHECK_TAKEOVER and step.options_as(TakeoverOptions).kills_blockers
        if kills and await blocking_sessions(await self._env.sessions.on(step.source)):
            await self._require_abilities(step, step.source, (Ability.KILL,))

    async def _require_abilities(self, step: Step, key: InstanceKey, abilities: Sequence[Ability]) -> None:
        if key not in self._grants:
            self._grants[key] = await (await self._env.sessions.on(key)).read(SHOW_GRANTS)
        if missing := missing_privileges(self._servers[key].version, self._grants[key], abilities):
            hint = _SCHEDULER_HINT if step.kind is StepKind.STOP_SCHEDULER else ""
            raise StepFailedError(step, f"on {key}, orchestray's account lacks {missing}{hint}")

    async def _check_commit_lock(self, step: Step) -> None:
        """Name the accounts that bypass read_only. Fail if they cannot be kept from writing to the master."""
        old, options = step.source, step.options_as(SwitchOptions)
        warning = (await exempt_accounts_on(await self._env.sessions.on(old))).warning
        if not warning or options.stays_read_only:
            return
        self.notes.append(f"on {old}, {warning}")
        try:
            await self._require_abilities(step, old, (Ability.RELOAD, Ability.KILL))
        except StepFailedError as error:
            risk = f"writes to {old} after the switch cannot be prevented, and would be lost: {error.reason}"
            if not options.may_stay_unlocked:
                fix = "or override with --force (?force=true)"
                raise StepFailedError(step, f"{risk}; {warning}; {fix}") from None
            self.notes.append(risk)

    async def _check_appliers(self, step: Step) -> None:
        server, is_move = self._servers[step.instance], step.kind is StepKind.MOVE
        session = await self._env.sessions.on(step.instance)
        await check_applier_not_blocked(
            step, session, by_lock=_needs_applier(step, server), by_semi_sync=step in self._may_hang
        )
        if step.kind in _REMOVE_CHANNEL:
            await check_no_backup_lock(step, session)
        if step.source in self._catching_up:
            return
        if is_move and step.source != server.master_key:
            await check_source_caught_up(step, self._env, session)
        elif step.kind is StepKind.FOLLOW and server.is_mariadb and not step.by_position:
            await wait_until_source_has(step, self._env, await executed_on(session))

    async def _check_account(self, step: Step) -> None:
        env, session = self._env, await self._env.sessions.on(step.instance)
        if step.kind in FOLLOWING:
            model = step.options.template if isinstance(step.options, RejoinOptions) else step.source
            account = (await copy_channel(step, env, model, step.instance)).account
            assert account is not None
            checks = self._accounts
            if checks and (
                why := await checks.check(step.source, account, self._servers[model], is_in_use=False)
            ):
                raise StepFailedError(step, why)
        elif step.kind in MOVING and step.starts_receiver and self._accounts:
            if why := await self._accounts.check_replica(step.source, self._servers[step.instance]):
                raise StepFailedError(step, why)
        elif step.kind is StepKind.SET_ACCOUNT:
            session.require_privacy()
            if await env.replication_account(session) is None:
                raise StepFailedError(step, NO_ACCOUNT.format(source=step.instance))


def _required_abilities(step: Step) -> Iterator[tuple[InstanceKey, tuple[Ability, ...]]]:
    yield step.instance, step.kind.abilities
    if step.semi_sync is not None:
        yield step.instance, (Ability.SOURCE_VARIABLES,)
    if step.semi_sync_replica:
        yield step.instance, (Ability.REPLICA_VARIABLES,)
    if step.kind is StepKind.SWITCH:
        yield step.source, (Ability.READ_ONLY, Ability.PROCESS)
    elif step.kind is StepKind.MOVE_BELOW:
        yield step.source, (Ability.REPLICATION,)
