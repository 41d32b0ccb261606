"""Handles a replica that is ahead of its master's binary log, through which no commit may be released.

After RESET MASTER, a replica still looks connected, but receives nothing more. If it reconnected by position,
the master would take that position as acknowledged, and confirm commits that no replica has.
"""

from __future__ import annotations

from services.changes.environment import Environment
from services.changes.journal.recovery_record import remark
from services.changes.step_errors import StepFailedError
from services.changes.steps.controls import restart_receiver
from services.changes.steps.relay_logs import (
    channel_of,
    executed_on,
)
from services.changes.steps.source_names import source_of
from services.model.coordinates import BinlogCoordinates
from services.model.log_prefix import LogPrefix
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.receiver_restarts import lacks_stored_login
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.errors import LostError, MySQLError
from services.mysql.literals import quoted_file
from services.mysql.session import FencedSession
from services.planning.plan import Step


async def reconnect_if_ahead(step: Step, env: Environment) -> bool:
    """Return whether the replica was ahead of ``step.source``, and has reconnected by GTID instead.

    The master then either sends it the waiting commits, or refuses it, which raises StepFailedError.
    """
    try:
        channel = await channel_of(await env.sessions.on(step.instance))
    except MySQLError:
        return False  # nothing can be released through it, but a statement on the master may still help
    if channel is None or source_of(channel, env) != step.source or not channel.received.log_file:
        return False
    if not await is_ahead(channel, await env.sessions.on(step.source)):
        return False
    why = f"its position {channel.received} is not in the binary log of {step.source}"
    before = env.state.before
    may_lose_login = step.instance in before and lacks_stored_login(
        before[step.instance], before.get(step.source)
    )
    if may_lose_login or not channel.uses_gtid:
        raise StepFailedError(step, f"{why}, as after RESET MASTER: rebuild it")
    remark(f"{step.instance} reconnects, because {why}")
    await restart_receiver(step, env)
    return True


async def is_ahead(channel: ReplicaStatus, master: FencedSession) -> bool:
    return await (_is_ahead_of_mariadb if master.dialect.mariadb else _is_ahead_of_mysql)(channel, master)


async def _is_ahead_of_mysql(channel: ReplicaStatus, master: FencedSession) -> bool:
    (row,) = await master.binary_log_status()
    end = BinlogCoordinates(str(row["File"]), int(row["Position"]))
    return not LogPrefix.up_to(end) >= LogPrefix.up_to(channel.received)


async def _is_ahead_of_mariadb(channel: ReplicaStatus, mariadb: FencedSession) -> bool:
    """Compare without SHOW MASTER STATUS, which hangs while several commits wait."""
    logged = MariadbGtidSet.parse(str(await executed_on(mariadb)))
    received = MariadbGtidSet.parse(channel.retrieved)
    extra = received.in_domains_of(logged) - logged
    if extra != extra.without([channel.source_server_id]):
        return True
    if MariadbGtidSet.reached(str(received), logged) >= logged:
        return False
    # The GTID state may have been restored after the reset.
    file, position = quoted_file(channel.received.log_file), channel.received.log_pos
    try:
        (row,) = await mariadb.read(f"SELECT BINLOG_GTID_POS({file}, {position}) AS place")
    except LostError as error:
        if not error.timed_out:
            raise
        return False  # it scans the file, and one that has taken no commit since its reset is short
    return row["place"] is None
