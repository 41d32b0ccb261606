"""Describes the limits that orchestray has raised on a master, so that a replica could connect to it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

MAX_INCREASE = 500
"""The most by which ``max_connections`` is raised."""
_FIRST_INCREASE = 10


class RaisedLimit(NamedTuple):
    """It is stored before the server is changed, so the server has either ``previous`` or ``latest``."""

    original: int
    previous: int
    latest: int

    def explains(self, value: int) -> bool:
        """Return False if a person or a restart has changed the variable since."""
        return value in (self.previous, self.latest)


def format_limits(limits: Mapping[str, RaisedLimit]) -> str:
    return " ".join(f"{name}={'>'.join(map(str, limit))}" for name, limit in limits.items())


def with_value(limit: RaisedLimit | None, current: int, wanted: int) -> RaisedLimit:
    """Return the record for a variable that is about to change from ``current`` to ``wanted``."""
    original = limit.original if limit is not None and limit.explains(current) else current
    return RaisedLimit(original, current, wanted)


def next_max_connections(limit: RaisedLimit | None, current: int, *, is_contested: bool) -> int:
    """Return the next value, which is ``current`` once the increase has reached its bound.

    Clients take new places as fast as they can. So the increase doubles if a replica must compete with them.
    """
    original = with_value(limit, current, current).original
    increase = max(_FIRST_INCREASE, current - original) if is_contested else 1
    return min(current + increase, original + MAX_INCREASE)
