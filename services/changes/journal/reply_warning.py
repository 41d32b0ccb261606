"""Journals what the reply to a requested failover must say, so that a repeated request says it too."""

from __future__ import annotations

from contextlib import suppress

from services.store.errors import StoreError
from services.store.store import Store

WARNING_KIND = "warning"


async def read_warning(store: Store, recovery_uid: str) -> str:
    """Return the warning of a finished recovery, or "" if it has none or the store cannot be read."""
    with suppress(StoreError):
        entries = await store.journal.entries(recovery_uid)
        return next((entry.detail for entry in entries if entry.kind == WARNING_KIND), "")
    return ""
