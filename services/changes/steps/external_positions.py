"""Gives a MariaDB server the external positions that its old master had reached, but never logged."""

from __future__ import annotations

from collections.abc import Iterable

from services.changes.step_errors import StepFailedError
from services.changes.steps.following import set_replica_position
from services.mysql.errors import StatementError
from services.mysql.literals import quoted_text
from services.mysql.polling.external_channels import in_other_domains, skipped_positions, with_skipped
from services.mysql.session import FencedSession
from services.planning.plan import Step


async def read_skipped(session: FencedSession) -> tuple[tuple[str, str], ...]:
    query = session.dialect.external_positions
    return skipped_positions(await session.read(query)) if query else ()


async def adopt_positions(
    step: Step, session: FencedSession, unlogged: Iterable[str], skipped: Iterable[tuple[str, str]]
) -> None:
    """Advance gtid_slave_pos. The source would otherwise resend those transactions, if it still has them."""
    (row,) = await session.read("SELECT @@global.gtid_current_pos AS own")
    gtids = (*in_other_domains(",".join(unlogged), row["own"]), *with_skipped(row["own"], skipped))
    if not gtids:
        return
    # One statement, because the server's own domain keeps moving, and strict mode rejects an older position.
    replaced = quoted_text(f",({'|'.join(gtid.partition('-')[0] for gtid in gtids)})-[0-9]+-[0-9]+")
    others = f"REGEXP_REPLACE(CONCAT(',', @@global.gtid_current_pos), {replaced}, '')"
    position = f"TRIM(TRAILING ',' FROM CONCAT({quoted_text(','.join(gtids))}, {others}))"
    try:
        await set_replica_position(step, session, position)
    except StatementError as error:
        # Not even a stopped channel is safe without the position, because a restart would start it.
        value = position.replace("'", '"')  # the client removes single quotes, so ANSI_QUOTES must be off
        raise StepFailedError(
            step,
            f"it was not created ({error.reason}); once the cause is gone (often a running backup), "
            f"run `SET sql_mode = 0; SET GLOBAL gtid_slave_pos = {value}`, and create the channel",
        ) from error
