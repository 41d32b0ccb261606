"""Warnings for keys on which orchestrator acts and orchestray does not, or not yet.

Nobody should find out from an outage that a key of a working orchestrator setup had no effect.
"""

from __future__ import annotations

from collections.abc import Iterator

from services.config.settings import KEYS, Settings

__all__ = ["ineffective_remarks"]

_MISSED = (
    "ServeAgentsHttp",
    "AutoPseudoGTID",
    "PseudoGTIDPattern",
    "GraphiteAddr",
    "SkipMaxScaleCheck",
)
"""Keys whose effect users would miss. The default asks for nothing."""


def ineffective_remarks(s: Settings) -> Iterator[tuple[str, str]]:
    """(key, text) for each that is set."""
    for name in _MISSED:
        entry = KEYS[name]
        if getattr(s, name) != entry.default:
            yield name, f"has no effect: {entry.never}; remove it"
