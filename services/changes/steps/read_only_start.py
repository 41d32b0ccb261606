"""Keeps clients from writing to a copy between its restart and its return as a replica."""

from __future__ import annotations

from contextlib import suppress

from services.mysql.errors import StatementError
from services.mysql.literals import quoted_text
from services.mysql.session import FencedSession

_PERSISTED = (
    "SELECT VARIABLE_NAME AS name, VARIABLE_VALUE AS value FROM performance_schema.persisted_variables"
)
_DONORS = "clone_valid_donor_list"
_MARKER = "read-only-start.invalid:1"
"""A dummy donor that is persisted with ``super_read_only``. It tells any leader that this was not a DBA."""


async def arrange_read_only_start(session: FencedSession, *, step: str) -> None:
    """Persist ``super_read_only``, which CLONE leaves in place, unless it is persisted already."""
    with suppress(StatementError):  # the copy is then fenced as soon as it is reachable
        persisted = await _read_persisted(session)
        if persisted.get("super_read_only") != "ON":
            donors = ",".join(filter(None, (persisted.get(_DONORS), _MARKER)))
            await session.act(
                f"SET PERSIST super_read_only = ON, PERSIST {_DONORS} = {quoted_text(donors)}", step=step
            )


async def undo_read_only_start(session: FencedSession, *, step: str) -> None:
    """Remove what `arrange_read_only_start` has persisted. The running server stays read-only."""
    with suppress(StatementError):  # a read-only start is the recommended setting anyway
        donors = (await _read_persisted(session)).get(_DONORS, "").split(",")
        if _MARKER in donors:
            own = ",".join(donor for donor in donors if donor != _MARKER)
            restore = f"SET PERSIST {_DONORS} = {quoted_text(own)}" if own else f"RESET PERSIST {_DONORS}"
            await session.act("RESET PERSIST IF EXISTS super_read_only", restore, step=step)


async def _read_persisted(session: FencedSession) -> dict[str, str]:
    return {str(row["name"]): str(row["value"]) for row in await session.read(_PERSISTED)}
