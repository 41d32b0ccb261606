"""A health warning for servers that refuse the login of orchestray's account."""

from __future__ import annotations

from collections.abc import Iterator

from services.config import Settings
from services.inventory.inventory import Inventory
from services.topology.instance import CheckOutcome

__all__ = ["refused_logins"]

_NAMED_MAX = 3


def refused_logins(inventory: Inventory, settings: Settings, _now: float) -> Iterator[str]:
    """One warning for all servers, as a changed password is refused by many at once."""
    known = inventory.instances.values()
    refusing = sorted(one.key for one in known if one.last_check_outcome is CheckOutcome.DENIED)
    if not refusing:
        return
    answering = [one for one in known if one.last_check_outcome.is_answer]
    names = ", ".join(map(str, refusing[:_NAMED_MAX])) + (", …" if len(refusing) > _NAMED_MAX else "")
    share = "all" if len(refusing) == len(answering) else f"{len(refusing)} of the {len(answering)}"
    yield (
        f"{share} reachable servers refuse the login as {settings.MySQLTopologyUser!r} ({names}), so they "
        "are neither monitored nor recovered: check MySQLTopologyUser and MySQLTopologyPassword and reload; "
        "a changed environment variable needs a restart, or EnvironmentFile"
    )
