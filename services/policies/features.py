"""Lists the enabled features that need privileges of their own."""

from __future__ import annotations

from services.config import Settings
from services.model.abilities import Feature

REJOINING_POLICIES = ("auto", "rebuild")


def rebuild_features(settings: Settings) -> tuple[Feature, ...]:
    if settings.RejoinPolicy != "rebuild":
        return ()
    return (Feature.REBUILD,) if settings.RebuildProcesses else (Feature.REBUILD, Feature.CLONE)


def rewind_features(settings: Settings) -> tuple[Feature, ...]:
    return (
        (Feature.REWIND,) if settings.RejoinByRewind and settings.RejoinPolicy in REJOINING_POLICIES else ()
    )
