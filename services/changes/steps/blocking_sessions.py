"""Finds the client sessions that would block setting a master read-only, and waits for them or kills them."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.model.backoff import Backoff
from services.mysql.connection import Row
from services.mysql.errors import StatementError
from services.mysql.session import ActingSession
from services.mysql.statement_kinds import is_read
from services.planning.operations.takeover import END_TRANSACTIONS
from services.planning.plan import Step
from services.planning.step_options import TakeoverOptions

__all__ = ["blocking_sessions", "listed", "wait_until_unblocked"]

_STATEMENT_SECONDS = 1
"""A statement that writes, and has run for so long, is expected to run for longer than writes may stop."""
_TRANSACTION_SECONDS = 10
"""One that is open for so long is more than what a client repeats without noticing."""
_HELD_UP = ("Waiting for global read lock", "Waiting for commit lock", "Waiting for backup lock")
"""States of sessions that wait for the SET of read_only themselves."""
_NAMED_AT_MOST = 5
_NO_SUCH_THREAD = 1094
_TRANSACTIONS = (
    "SELECT trx_mysql_thread_id AS id, TIMESTAMPDIFF(SECOND, trx_started, "
    "CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', 'SYSTEM')) AS seconds "
    "FROM information_schema.innodb_trx WHERE trx_rows_modified > 0"
)
"""The server has the beginning in its own time zone, whatever that of the session is."""


@dataclass(frozen=True, slots=True)
class BlockingSession:
    id: int
    account: str
    what: str
    is_rolling_back: bool = False

    def __str__(self) -> str:
        return f"session {self.id} of {self.account} {self.what}"


async def wait_until_unblocked(step: Step, env: Environment, master: ActingSession) -> None:
    """With ``kills_blockers`` the sessions are killed. They keep their locks until they have rolled back."""
    began, backoff, killed = time.monotonic(), Backoff(env.timing.poll, 0.15), set[int]()
    kills = step.options_as(TakeoverOptions).kills_blockers
    while found := await blocking_sessions(master):
        waited = time.monotonic() - began
        if waited > (env.timing.prepare if kills else env.timing.obstacles):
            flag = (
                f", or repeat the request with --{END_TRANSACTIONS} (?{END_TRANSACTIONS}=true) to kill them"
            )
            fix = f"wait for them to finish{'' if kills else flag}"
            raise StepFailedError(
                step, f"{step.source} could not be set read-only at once: {listed(found)}; {fix}"
            )
        for each in found:
            if kills and not each.is_rolling_back and each.id not in killed:
                killed.add(each.id)
                await _kill(step, env, master, each)
        await env.supervisor.reconsider(step, waited)
        await asyncio.sleep(backoff.next())
        # InnoDB refreshes its list of transactions only after 0.1 s without a reader.


async def _kill(step: Step, env: Environment, master: ActingSession, session: BlockingSession) -> None:
    await env.journal.note(f"{step.source}: ending {session}")
    try:
        await master.act(f"KILL {session.id}", step=str(step.number))
    except StatementError as error:
        if error.errno != _NO_SUCH_THREAD:
            raise


def listed(found: list[BlockingSession]) -> str:
    more = len(found) - _NAMED_AT_MOST
    return "; ".join(map(str, found[:_NAMED_AT_MOST])) + (f"; and {more} more" if more > 0 else "")


async def blocking_sessions(
    session: ActingSession, *, longer_than: int = _STATEMENT_SECONDS
) -> list[BlockingSession]:
    """Writes that have run for ``longer_than`` seconds, old transactions that wrote, and their rollbacks."""
    rows, transactions, (ours,) = await session.read_all(
        "SHOW PROCESSLIST", _TRANSACTIONS, "SELECT SUBSTRING_INDEX(USER(), '@', 1) AS user"
    )
    if any(row["Info"] and int(row["Time"] or 0) >= _STATEMENT_SECONDS for row in rows):
        rows = await session.read("SHOW FULL PROCESSLIST")  # a comment may fill the first 100 characters
    open_for = {int(row["id"]): int(row["seconds"]) for row in transactions}
    clients = (row for row in rows if row["User"] not in ("system user", "event_scheduler", ours["user"]))
    return [
        BlockingSession(int(row["Id"]), f"{row['User']}@{row['Host']}", what, row["Command"] == "Killed")
        for row in clients
        if row["State"] not in _HELD_UP
        and (what := _activity(row, open_for.get(int(row["Id"])), longer_than))
    ]


def _activity(row: Row, open_seconds: int | None, longer_than: int) -> str:
    """How the session is in the way; "" if it is not."""
    seconds, statement = int(row["Time"] or 0), str(row["Info"] or "")
    if row["Command"] == "Killed":
        has_written = open_seconds is not None or (statement and not is_read(statement))
        awaits_replica = "semi-sync" in str(row["State"])  # that wait outlasts the KILL
        return "is rolling back" if has_written and not awaits_replica else ""
    if row["Command"] in ("Query", "Execute") and seconds >= longer_than and not is_read(statement):
        return f"has run a statement for {seconds} s"
    is_old = (open_seconds or 0) >= _TRANSACTION_SECONDS
    return f"has had a write transaction open for {open_seconds} s" if is_old else ""
