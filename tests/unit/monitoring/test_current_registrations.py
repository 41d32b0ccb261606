"""Registrations from a real store are applied to instances until they expire."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from services.host.times import add_seconds, seconds_until
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.registrations import CandidateRule, Downtime, HostnameUnresolve, Maintenance
from services.monitoring.current_registrations import CurrentRegistrations
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.store.store import Store
from tests.support.waiting import MARGIN

T0 = "2026-11-22T20:00:00Z"
A, B, C = InstanceKey("db1", 3306), InstanceKey("db1", 3307), InstanceKey("db2", 3306)


async def test_registrations_are_applied_to_instances_until_they_expire(tmp_path: Path) -> None:
    store = await Store.open(tmp_path / "orchestray.db")
    inventory = Inventory(InventoryPolicy())
    inventory.restore([Instance(key=key) for key in (A, B, C)])
    registrations = store.registrations
    ends = {number: add_seconds(T0, number * 60) for number in (1, 2, 3, 4)}
    await registrations.register_candidate(
        CandidateRule(key=A, promotion_rule="prefer", last_suggested=T0, expires_at=ends[1])
    )
    await registrations.begin_downtime(
        Downtime(key=A, owner="dba", reason="upgrade", begins_at=T0, ends_at=ends[2])
    )
    await registrations.begin_maintenance(
        Maintenance(key=A, owner="me", reason="disk", begins_at=T0, ends_at=ends[3])
    )
    await registrations.register_unresolve(
        HostnameUnresolve(hostname="db1", unresolved_hostname="vip", registered_at=T0, expires_at=ends[4])
    )
    registered = await CurrentRegistrations.read(registrations, T0)
    await store.close()

    def fields_at(now: str) -> tuple[object, ...]:
        registered.apply(inventory, now)
        instance = inventory.instances[A]
        down = (
            instance.is_downtimed,
            instance.downtime_owner,
            instance.downtime_reason,
            instance.downtime_end_timestamp,
        )
        return (
            instance.promotion_rule,
            instance.is_candidate,
            down,
            instance.maintenance,
            instance.unresolved_hostname,
        )

    down, up = (True, "dba", "upgrade", ends[2]), (False, "", "", "")
    assert fields_at(T0) == ("prefer", True, down, "me: disk", "vip")
    began = inventory.instances[A].downtimed_at
    assert began is not None
    assert time.monotonic() - began == pytest.approx(-seconds_until(T0), abs=2.0 * MARGIN)
    inventory.set_registered(A, downtimed_at=None)  # as after a restart
    registered.apply(inventory, T0)
    assert inventory.instances[A].downtimed_at is not None
    assert inventory.instances[B].unresolved_hostname == "vip", "the name applies to the whole host"
    assert inventory.instances[C] == Instance(key=C)
    assert fields_at(ends[1]) == ("neutral", False, down, "me: disk", "vip")
    assert fields_at(ends[2]) == ("neutral", False, up, "me: disk", "vip")
    assert fields_at(ends[3]) == ("neutral", False, up, "", "vip")
    assert fields_at(ends[4]) == ("neutral", False, up, "", "")
    assert inventory.instances[A] == Instance(key=A)
