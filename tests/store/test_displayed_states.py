"""Reasons and tags only display a state. The texts that 0.6.0 wrote without a record keep their effect."""

import pytest

from services.config import Settings
from services.model.downtime_kinds import REBUILDING, DowntimeKind
from services.model.keys import InstanceKey
from services.model.raised_limits import RaisedLimit
from services.model.records.registrations import InstanceTag
from services.model.tags import RAISED_LIMITS, TagTerm
from services.registrations.own_downtimes import begin_rebuild_downtime
from services.registrations.request import RequestContext
from services.registrations.servers import BeginDowntime
from services.store.attribute_records import DOWNTIME_KINDS, LIMITS, read_raised_limits

A, B = InstanceKey("a", 3306), InstanceKey("b", 3306)


@pytest.mark.parametrize(
    ("reason", "kind"),
    [
        ("rebuild-incomplete", DowntimeKind.REBUILD),
        ("rolling-restart 0a1b2c", DowntimeKind.RESTART),
        ("rolling-restart 0a1b2c (stopping)", DowntimeKind.STOP),
        ("mysqld upgrade (stopping)", DowntimeKind.OPERATOR),
        ("rolling-restart by hand", DowntimeKind.OPERATOR),
    ],
)
async def test_only_an_old_row_of_orchestray_has_its_kind_in_the_reason(store, reason, kind):
    await DOWNTIME_KINDS.put(store, B, reason, DowntimeKind.OPERATOR)
    assert await DOWNTIME_KINDS.read(store, {A: reason, B: reason}) == {A: kind, B: DowntimeKind.OPERATOR}


async def test_a_kind_ends_with_its_downtime(store):
    await DOWNTIME_KINDS.put(store, A, "patching", DowntimeKind.STOP)
    assert await DOWNTIME_KINDS.read(store, {A: "patching"}) == {A: DowntimeKind.STOP}
    assert await DOWNTIME_KINDS.read(store, {A: "new disks"}) == {A: DowntimeKind.OPERATOR}
    await DOWNTIME_KINDS.put(store, A, "patching", DowntimeKind.OPERATOR)
    assert await DOWNTIME_KINDS.read(store, {A: "patching"}) == {A: DowntimeKind.OPERATOR}


async def test_renewing_the_downtime_of_a_rebuild_keeps_its_kind_but_typing_its_reason_gives_none(store):
    await begin_rebuild_downtime(store, A, "orchestray")
    for key in (A, B):
        request = BeginDowntime(key=key, owner="dba", reason=REBUILDING)
        await request.carry_out(RequestContext(store, Settings()))
    kinds = await DOWNTIME_KINDS.read(store, {A: REBUILDING, B: REBUILDING})
    assert kinds == {A: DowntimeKind.REBUILD, B: DowntimeKind.OPERATOR}


async def test_raised_limits_last_as_long_as_their_tag(store):
    old = "read_only=1>0>0 max_connections=151>151>161"
    await store.tags.put(InstanceTag(key=A, name=RAISED_LIMITS, value=old))
    assert await read_raised_limits(store, A) == {"max_connections": RaisedLimit(151, 151, 161)}

    await LIMITS.put(store, A, "any text", limits := {"max_connections": RaisedLimit(151, 161, 171)})
    await store.tags.put(InstanceTag(key=A, name=RAISED_LIMITS, value="any text"))
    assert await read_raised_limits(store, A) == limits

    await store.tags.remove(TagTerm(RAISED_LIMITS), key=A)
    assert await read_raised_limits(store, A) == {}
