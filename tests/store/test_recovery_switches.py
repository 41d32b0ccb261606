"""Storing the switches that disable recoveries."""

from __future__ import annotations

from services.host.times import add_seconds
from services.model.records.registrations import (
    RecoveriesDisabled,
)
from services.store.backend import Backend
from services.store.store import Store
from tests.store.samples import T0, audit_entry, audit_log


async def test_recoveries_are_enabled_until_they_are_disabled(backend: Backend) -> None:
    store = await Store.open(backend)
    assert await store.registrations.recoveries_enabled()
    await store.registrations.disable_recoveries()
    await store.registrations.disable_recoveries()
    await store.close()
    store = await Store.open(backend)
    assert not await store.registrations.recoveries_enabled()
    await store.registrations.enable_recoveries()
    assert await store.registrations.recoveries_enabled()
    await store.close()


async def test_recoveries_can_be_disabled_per_cluster_or_globally_and_until_a_given_time(
    store: Store,
) -> None:
    registrations, later = store.registrations, add_seconds(T0, 60)
    of_one = RecoveriesDisabled(cluster_id="c1", owner="ann", reason="upgrade", begins_at=T0, ends_at=later)
    await registrations.disable_recoveries(of_one, audit_entry())
    assert await registrations.recoveries_enabled(T0)
    assert await registrations.recoveries_off(T0) == (of_one,)
    assert await registrations.recoveries_off(later) == ()
    of_all = RecoveriesDisabled(owner="bob", begins_at=T0)
    await registrations.disable_recoveries(of_all)
    assert await registrations.recoveries_off(T0) == (of_all, of_one)
    assert not await registrations.recoveries_enabled(later)

    assert not await registrations.is_any_over(T0)
    assert await registrations.is_any_over(later)
    assert await registrations.expire(later) == 1
    assert await registrations.recoveries_off(T0) == (of_all,)
    assert any("by ann (upgrade)" in message for _, _, message in await audit_log(store))
    assert await registrations.enable_recoveries()
    assert not await registrations.enable_recoveries("c1")
