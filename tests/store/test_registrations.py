"""Storing operators' registrations, such as downtimes, tags and pools."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.host import times
from services.host.times import add_seconds
from services.model.keys import NO_KEY
from services.model.records.registrations import (
    CandidateRule,
    Downtime,
    HostAttribute,
    HostnameUnresolve,
    InstanceTag,
    Maintenance,
)
from services.model.tags import TagTerm
from services.store.backend import Backend
from services.store.clusters import StoredCluster
from services.store.store import Store
from tests.store.samples import MASTER, OTHER, REPLICA, T0, audit_entry, audit_log


async def test_a_promotion_rule_lasts_until_it_expires(store: Store) -> None:
    rule = CandidateRule(
        key=MASTER, promotion_rule="prefer", last_suggested=T0, expires_at=add_seconds(T0, 3600)
    )
    await store.registrations.register_candidate(rule)
    assert await store.registrations.candidates(add_seconds(T0, 3599)) == (rule,)
    assert await store.registrations.candidates(add_seconds(T0, 3600)) == ()
    renewed = CandidateRule(
        key=MASTER, promotion_rule="must_not", last_suggested=T0, expires_at=add_seconds(T0, 7200)
    )
    await store.registrations.register_candidate(renewed)
    assert await store.registrations.candidates(add_seconds(T0, 3600)) == (renewed,)


async def test_a_downtime_lasts_from_its_begin_to_its_end(store: Store) -> None:
    planned = Downtime(
        key=MASTER, owner="me", reason="disk", begins_at=add_seconds(T0, 10), ends_at=add_seconds(T0, 20)
    )
    await store.registrations.begin_downtime(planned)
    listed = [await store.registrations.downtimes(add_seconds(T0, second)) for second in (9, 10, 19, 20)]
    assert listed == [(), (planned,), (planned,), ()]
    assert await store.registrations.end_downtime(MASTER)
    assert not await store.registrations.end_downtime(MASTER)
    assert await store.registrations.downtimes(add_seconds(T0, 10)) == ()


async def test_a_server_has_one_maintenance_at_a_time(store: Store) -> None:
    wanted = Maintenance(
        key=MASTER, owner="me", reason="é" * 4000, begins_at=T0, ends_at=add_seconds(T0, 600)
    )
    registrations = store.registrations
    first = await registrations.begin_maintenance(wanted, audit_entry("begin"))
    assert first > 0
    again = replace(wanted, owner="you", begins_at=add_seconds(T0, 599))
    assert await registrations.begin_maintenance(again, audit_entry("refused")) == 0
    assert await registrations.begin_maintenance(replace(wanted, key=OTHER)) > first
    oldest, _ = await registrations.maintenances(T0)
    assert (oldest.id, oldest.owner) == (first, "me")
    assert [maintenance.key for maintenance in await registrations.maintenances(add_seconds(T0, 600))] == []
    # An expired maintenance that has not been removed yet does not block a new one.
    later = replace(wanted, begins_at=add_seconds(T0, 600), ends_at=add_seconds(T0, 1200))
    second = await registrations.begin_maintenance(later, audit_entry("begin"))
    assert second > first
    assert not await registrations.end_maintenance(MASTER, audit_entry("end"), number=first)
    assert await registrations.end_maintenance(MASTER, audit_entry("end"), number=second)
    assert not await registrations.end_maintenance(MASTER, audit_entry("end"))
    assert [maintenance.key for maintenance in await registrations.maintenances(T0)] == [OTHER]
    assert [kind for kind, _, _ in await audit_log(store)] == ["begin", "begin", "end"]


async def test_expired_registrations_are_removed_with_an_audit_entry(store: Store) -> None:
    registrations, end = store.registrations, add_seconds(T0, 60)
    assert not await registrations.is_any_over(add_seconds(T0, 10**8))
    for key, until in ((MASTER, end), (REPLICA, add_seconds(T0, 61))):
        await registrations.begin_downtime(
            Downtime(key=key, owner="me", reason="disk", begins_at=T0, ends_at=until)
        )
        await registrations.begin_maintenance(
            Maintenance(key=key, owner="me", reason="disk", begins_at=T0, ends_at=until)
        )
        await registrations.register_candidate(
            CandidateRule(key=key, promotion_rule="prefer", last_suggested=T0, expires_at=until)
        )
        await registrations.register_unresolve(
            HostnameUnresolve(
                hostname=key.hostname, unresolved_hostname="v.example", registered_at=T0, expires_at=until
            )
        )
    await store.pools.submit("web", [MASTER, REPLICA], at=T0, expires_at=end)
    number = (await registrations.maintenances(T0))[0].id
    assert not await registrations.is_any_over(add_seconds(T0, 59))
    assert await registrations.expire(add_seconds(T0, 59)) == 0
    assert await registrations.is_any_over(end)
    assert await registrations.expire(end) == 5
    assert not await registrations.is_any_over(end)
    assert await audit_log(store) == [
        ("expire-candidate", MASTER, "prefer"),
        ("expire-downtime", MASTER, "owner: me, reason: disk"),
        ("expire-maintenance", MASTER, f"maintenance {number}, owner: me, reason: disk"),
        ("expire-hostname-unresolve", NO_KEY, "m.example is not known as v.example any more"),
        ("expire-pool", NO_KEY, "pool web"),
    ]
    assert [downtime.key for downtime in await registrations.downtimes(T0)] == [REPLICA]
    assert [maintenance.key for maintenance in await registrations.maintenances(T0)] == [REPLICA]
    assert [rule.key for rule in await registrations.candidates(T0)] == [REPLICA]
    assert [unresolve.hostname for unresolve in await registrations.unresolves(T0)] == ["r.example"]
    assert await store.pools.members(T0) == ()


async def test_a_host_has_one_unresolved_name(store: Store) -> None:
    registrations = store.registrations
    name = HostnameUnresolve(
        hostname="m.example", unresolved_hostname="v1", registered_at=T0, expires_at=add_seconds(T0, 60)
    )
    await registrations.register_unresolve(name, audit_entry())
    newer = replace(name, unresolved_hostname="v2")
    await registrations.register_unresolve(newer, audit_entry())
    assert await registrations.unresolves(add_seconds(T0, 59)) == (newer,)
    assert await registrations.unresolves(add_seconds(T0, 60)) == ()
    assert await registrations.deregister_unresolve("m.example", audit_entry())
    assert not await registrations.deregister_unresolve("m.example", audit_entry())
    assert len(await audit_log(store)) == 3


async def test_tags_are_kept_by_server_and_name(backend: Backend) -> None:
    store = await Store.open(backend)
    for key, name, value in (
        (MASTER, "role", "a"), (MASTER, "role", "b"), (MASTER, "Role", ""), (REPLICA, "role", "b "),
        (OTHER, "rôle", "b"), (OTHER, "x" * 128, "y" * 255),
    ):  # fmt: skip
        await store.tags.put(InstanceTag(key=key, name=name, value=value), audit_entry("put"))
    await store.close()
    store = await Store.open(backend)
    assert [(tag.name, tag.value) for tag in await store.tags.tags(MASTER)] == [("Role", ""), ("role", "b")]
    assert [tag.key for tag in await store.tags.tags()] == [OTHER, OTHER, MASTER, MASTER, REPLICA]
    assert await store.tags.remove(TagTerm("role", "a"), audit=audit_entry("untag")) == ()
    # Tags are compared as bytes, however the database treats trailing spaces and case.
    assert await store.tags.remove(TagTerm("role", "b"), audit=audit_entry("untag")) == (MASTER,)
    assert await store.tags.remove(TagTerm("role"), key=MASTER, audit=audit_entry("untag")) == ()
    assert await store.tags.remove(TagTerm("role"), key=REPLICA, audit=audit_entry("untag")) == (REPLICA,)
    assert [tag.name for tag in await store.tags.tags()] == ["rôle", "x" * 128, "Role"]
    assert [row[:2] for row in await audit_log(store) if row[0] == "untag"] == [
        ("untag", MASTER),
        ("untag", REPLICA),
    ]
    await store.close()


async def test_a_pool_is_replaced_as_a_whole(store: Store) -> None:
    until = {"at": T0, "expires_at": add_seconds(T0, 60)}
    await store.pools.submit("web", [REPLICA, MASTER, MASTER], **until, audit=audit_entry())
    await store.pools.submit("batch", [OTHER], **until)
    assert [(member.pool, member.key) for member in await store.pools.members(T0)] == [
        ("batch", OTHER),
        ("web", MASTER),
        ("web", REPLICA),
    ]
    await store.pools.submit("web", [OTHER], at=T0, expires_at=add_seconds(T0, 90))
    assert [member.key for member in await store.pools.members(T0, "web")] == [OTHER]
    assert [member.pool for member in await store.pools.members(add_seconds(T0, 60))] == ["web"]
    await store.pools.submit("web", [], **until)
    assert await store.pools.members(T0, "web") == ()
    assert len(await audit_log(store)) == 1


async def test_a_host_attribute_keeps_its_newest_value(store: Store) -> None:
    for host, value in (("a", "1"), ("b", "2"), ("a", "3")):
        attribute = HostAttribute(hostname=host, name="rack", value=value, submitted_at=T0)
        await store.attributes.put(attribute, audit_entry())
    assert [(stored.hostname, stored.value) for stored in await store.attributes.named("rack")] == [
        ("a", "3"),
        ("b", "2"),
    ]
    assert await store.attributes.named("shelf") == ()


async def test_a_manually_set_alias_survives_a_promotion(store: Store) -> None:
    await store.clusters.create(StoredCluster(id="c1", master_key=MASTER, domain="d"))
    assert await store.clusters.set_alias("c1", "böse", audit_entry())
    assert await store.clusters.set_alias("c1", "böse", audit_entry()), "also when it is so already"
    assert not await store.clusters.set_alias("c2", "x", audit_entry())
    await store.clusters.promote("c1", expected=MASTER, master=REPLICA, at=T0, term=1)
    (record,) = await store.clusters.load()
    assert (record.master_key, record.alias, record.domain) == (REPLICA, "böse", "d")
    assert len(await audit_log(store)) == 2


def test_timestamps_are_rounded_up_and_must_be_in_the_utc_format() -> None:
    assert add_seconds(T0, 0.1) == "2026-11-22T20:00:01Z", "rounded up, so nothing expires early"
    assert add_seconds(T0, -1) == "2026-11-22T19:59:59Z"
    assert times.validate_timestamp(T0) == T0
    assert times.validate_timestamp(times.utc_now()) <= times.utc_now()
    for text in ("2026-11-22 20:00:00", "", "2026-11-22T20:00:00+01:00"):
        with pytest.raises(ValueError, match="is not a time in UTC such as"):
            times.validate_timestamp(text)
