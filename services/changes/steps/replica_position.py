"""Sets ``gtid_slave_pos`` on MariaDB. That writes a table, which the highest read-only level forbids."""

from __future__ import annotations

from contextlib import suppress

from services.changes.step_errors import StepFailedError
from services.model.gtid_text import format_gtids
from services.model.mariadb_gtid import MariadbGtidSet
from services.mysql.errors import MySQLError, StatementError
from services.mysql.protocol.column_values import flag
from services.mysql.session import FencedSession
from services.planning.plan import Step

_LOGGED = "@@global.gtid_binlog_state AS logged"


async def set_gtid_slave_pos(step: Step, session: FencedSession, position: str) -> str:
    """Set it to the SQL expression ``position``, and return its value. Raises the errors of ``act``."""
    dialect, number = session.dialect, str(step.number)
    setting = f"SET GLOBAL gtid_slave_pos = {position}"
    then = f"SELECT @@global.gtid_slave_pos AS place, {_LOGGED}"
    level = f"SELECT {dialect.variables.get('super_read_only')} AS is_highest, {_LOGGED}"
    if not dialect.read_only_levels or not flag((before := (await session.read(level))[0])["is_highest"]):
        return str((await session.act(setting, step=number, then=then))[0]["place"])
    # Ordinary accounts stay out. One guard covers all three, so that the lease cannot end in between.
    statements = dialect.allow_privileged_writes, setting, dialect.set_read_only
    try:
        (after,) = await session.act("; ".join(statements), step=number, then=then)
    except StatementError:
        with suppress(MySQLError):
            await session.set_read_only(step=number)
        raise
    if written := MariadbGtidSet.parse(str(after["logged"])) - MariadbGtidSet.parse(str(before["logged"])):
        raise StepFailedError(
            step,
            f"an account with READ_ONLY ADMIN wrote {format_gtids(written)} while read_only was lowered to "
            "ON to set gtid_slave_pos: stop that client, and revoke the privilege",
        )
    return str(after["place"])
