"""Finds the client sessions that would block setting a master read-only, and waits for them or kills them."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.model.backoff import Backoff
from services.model.commit_wait import WaitCause
from services.mysql.clients.open_transactions import read_open_transactions
from services.mysql.clients.processes import (
    OWN_USER,
    PROCESS_LIST,
    Process,
    parse_processes,
)
from services.mysql.clients.statement_kinds import is_read
from services.mysql.errors import StatementError
from services.mysql.session import FencedSession
from services.planning.operations.takeover import END_TRANSACTIONS
from services.planning.plan import Step
from services.planning.step_options import TakeoverOptions

_STATEMENT_SECONDS = 1
"""A write that has already run this long is expected to outlast the allowed write pause."""
_TRANSACTION_SECONDS = 10
"""A transaction that has been open this long is too large for a client to retry unnoticed."""
_MAX_LISTED = 5
_NO_SUCH_THREAD = 1094


@dataclass(frozen=True, slots=True)
class BlockingSession:
    id: int
    account: str
    what: str
    is_rolling_back: bool = False
    is_committing: bool = False
    """Whether it is committing on MariaDB, where a KILL would confirm commits that no replica has."""

    def __str__(self) -> str:
        text = f"session {self.id} of {self.account} {self.what}"
        return f"{text}, and is committing" if self.is_committing else text


async def wait_until_unblocked(step: Step, env: Environment, master: FencedSession) -> None:
    """Wait until no session blocks read_only, killing blockers if the step's options ask for that."""
    began, backoff, killed = time.monotonic(), Backoff(env.timing.poll, 0.15), set[int]()
    kills = step.options_as(TakeoverOptions).kills_blockers
    while blockers := await blocking_sessions(master):  # a killed session holds locks until it rolls back
        waited = time.monotonic() - began
        if waited > (env.timing.prepare if kills else env.timing.obstacles):
            fix = _advice(blockers, kills=kills)
            raise StepFailedError(
                step, f"{step.source} could not be set read-only at once: {format_blockers(blockers)}; {fix}"
            )
        for blocker in blockers:
            if kills and not (blocker.is_rolling_back or blocker.is_committing or blocker.id in killed):
                killed.add(blocker.id)
                await _kill(step, env, master, blocker)
        await env.supervisor.reconsider(step, waited)
        await asyncio.sleep(backoff.next())
        # InnoDB refreshes innodb_trx only if the table has not been read for 0.1 s.


def _advice(blockers: list[BlockingSession], *, kills: bool) -> str:
    if any(blocker.is_committing for blocker in blockers):
        return (
            "check its semi-sync replicas and its disk, and do not kill a session that is committing, "
            "because that would confirm commits that no replica has"
        )
    if kills:
        return "wait for them to finish"
    return (
        "wait for them to finish, or repeat the request with "
        f"--{END_TRANSACTIONS} (?{END_TRANSACTIONS}=true) to kill them"
    )


async def _kill(step: Step, env: Environment, master: FencedSession, session: BlockingSession) -> None:
    await env.journal.note(f"{step.source}: killing a blocking connection: {session}")
    try:
        await master.act(f"KILL {session.id}", step=str(step.number))
    except StatementError as error:
        if error.errno != _NO_SUCH_THREAD:
            raise


def format_blockers(blockers: list[BlockingSession]) -> str:
    more = len(blockers) - _MAX_LISTED
    return "; ".join(map(str, blockers[:_MAX_LISTED])) + (f"; and {more} more" if more > 0 else "")


async def blocking_sessions(
    session: FencedSession, *, longer_than: int = _STATEMENT_SECONDS
) -> list[BlockingSession]:
    """List writes running for ``longer_than`` seconds, old write transactions, and rollbacks of either."""
    transactions, (rows, (ours,)) = await read_open_transactions(session.read_all, PROCESS_LIST, OWN_USER)
    processes, mariadb = parse_processes(rows), session.dialect.mariadb
    if any(one.statement and one.seconds >= _STATEMENT_SECONDS for one in processes):
        processes = await session.processes(full=True)  # a comment may fill the first 100 characters
    open_for = {one.session: one.seconds for one in transactions if one.has_changes}
    ending = {one.id for one in processes if one.shows_killed and not (mariadb and one.is_idle)}
    return [
        BlockingSession(one.id, one.account, what, one.id in ending, mariadb and bool(one.commit_wait))
        for one in processes
        if one.is_client
        and one.user != ours["user"]
        and not one.waits_for_read_lock  # these are themselves blocked by the pending SET read_only
        and (what := _blocking_activity(one, open_for.get(one.id), longer_than, is_ending=one.id in ending))
    ]


def _blocking_activity(
    client: Process, open_seconds: int | None, longer_than: int, *, is_ending: bool
) -> str:
    """Describe how a session blocks read_only, or return "" if it does not."""
    if is_ending:
        has_written = open_seconds is not None or (client.statement and not is_read(client.statement))
        awaits_replica = client.commit_wait is WaitCause.ACKNOWLEDGEMENT  # that wait outlasts the KILL
        return "is rolling back" if has_written and not awaits_replica else ""
    if client.is_running and client.seconds >= longer_than and not is_read(client.statement):
        return f"has been running a statement for {client.seconds} s"
    is_old = (open_seconds or 0) >= _TRANSACTION_SECONDS
    return f"has had a write transaction open for {open_seconds} s" if is_old else ""
