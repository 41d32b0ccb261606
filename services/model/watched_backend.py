"""The warning about a monitored server that also hosts orchestray's own store."""

from __future__ import annotations

from services.model.instance import Instance


def backend_warning(server: Instance) -> tuple[str, str]:
    """Return the warning text and the suggested fix for a monitored server that hosts the store."""
    return (
        f"{server.key} is the backend of orchestray, so no node can lead while it is down or read-only",
        "move the store to another server with `orchestray backup` and `orchestray restore`",
    )
