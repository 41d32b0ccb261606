"""Stores which binary log readers were exposed to lost transactions.

An exposure lasts as long as its server has the tag. A tag's value is too short for the details, so they are
in an attribute.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from services.model.keys import InstanceKey
from services.model.records.exposure import Exposure
from services.model.records.recoveries import AuditEntry
from services.model.records.registrations import InstanceTag
from services.model.tags import EXPOSED_READERS
from services.store.attribute_records import EXPOSURES
from services.store.store import Store

_MAX_NAMES, _MAX_GTID_SETS = 100, 10
"""These keep the details within a TEXT column."""


async def read_exposures(store: Store, tagged: Collection[InstanceKey]) -> tuple[Exposure, ...]:
    """Return the exposures of these servers, which have the tag. Raises StoreError."""
    found = (await EXPOSURES.read(store)).values() if tagged else ()
    return tuple(exposure for exposure in found if exposure.server in tagged)


async def add_exposure(store: Store, new: Exposure, at: str) -> None:
    """Store an exposure, together with an earlier one that has not been cleared. Raises StoreError."""
    key = new.server
    parts = (new, *await read_exposures(store, await store.tags.keys_with(EXPOSED_READERS) & {key}))
    merged = replace(
        new,
        readers=tuple(sorted({name for part in parts for name in part.readers}))[:_MAX_NAMES],
        tables=tuple(sorted({name for part in parts for name in part.tables}))[:_MAX_NAMES],
        gtids=tuple(dict.fromkeys(gtids for part in parts for gtids in part.gtids))[:_MAX_GTID_SETS],
    )
    if merged in parts[1:]:
        return
    await EXPOSURES.put(store, str(key), merged)
    audit = AuditEntry(at=at, type=EXPOSED_READERS, instance=key, message=merged.reason)
    await store.tags.put(InstanceTag(key=key, name=EXPOSED_READERS, value=""), audit)
