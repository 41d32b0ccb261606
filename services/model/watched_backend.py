"""Describes a watched server that also holds orchestray's own store."""

from __future__ import annotations

from services.model.instance import Instance

__all__ = ["backend_warning"]


def backend_warning(server: Instance) -> tuple[str, str]:
    """Return the problem and its fix."""
    return (
        f"{server.key} is the backend of orchestray, so no node can lead while it is down or read-only",
        "move the store to another server with `orchestray backup` and `orchestray restore`",
    )
