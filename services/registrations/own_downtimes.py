"""Manages the downtimes that orchestray itself sets on failed masters, lost replicas and rebuilt servers."""

from __future__ import annotations

from collections.abc import Iterable

from services.host.times import add_seconds, utc_now
from services.model.downtime_kinds import LOST_IN_RECOVERY, REBUILDING, DowntimeKind
from services.model.keys import InstanceKey
from services.model.records.recoveries import AuditEntry
from services.model.records.registrations import Downtime
from services.monitoring.lost_server_downtimes import LOST_SECONDS
from services.store.attribute_records import DOWNTIME_KINDS
from services.store.registrations import RegistrationStore
from services.store.store import Store


async def register_downtimes(
    registrations: RegistrationStore,
    lost: Iterable[InstanceKey],
    successor: InstanceKey,
    *,
    owner: str,
    minutes: int = 0,
) -> None:
    """Downtime the lost servers for ``minutes``, and end the successor's downtime. Raises StoreError.
    With 0 minutes, a downtime lasts until the server replicates in its cluster again."""
    for key in lost:
        await begin_downtime(registrations, key, owner, LOST_IN_RECOVERY, minutes)
    await end_downtime(registrations, successor, "it was promoted")


async def begin_rebuild_downtime(store: Store, key: InstanceKey, owner: str) -> None:
    await DOWNTIME_KINDS.put(store, key, REBUILDING, DowntimeKind.REBUILD)
    await begin_downtime(store.registrations, key, owner, REBUILDING)


async def begin_downtime(
    registrations: RegistrationStore, key: InstanceKey, owner: str, reason: str, minutes: int = 0
) -> None:
    now = utc_now()
    ends_at = add_seconds(now, minutes * 60.0 if minutes else LOST_SECONDS)
    downtime = Downtime(key=key, owner=owner, reason=reason, begins_at=now, ends_at=ends_at)
    await registrations.begin_downtime(
        downtime, AuditEntry(at=now, type="begin-downtime", instance=key, message=downtime.summary)
    )


async def end_downtime(registrations: RegistrationStore, key: InstanceKey, why: str) -> None:
    await registrations.end_downtime(
        key, AuditEntry(at=utc_now(), type="end-downtime", instance=key, message=why)
    )
