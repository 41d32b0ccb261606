"""The JSON text written for any instance equals the serialized result of `instance_to_wire`."""

from __future__ import annotations

import dataclasses
import json
import typing
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.replies import JsonText, envelope_json
from api.wire.codecs import dumps
from api.wire.instance_cache import InstanceJsonCache
from api.wire.instances import INSTANCE_JSON, JsonWriter, instance_to_wire
from services.model.abilities import Feature
from services.model.channel import Channel, ChannelTls
from services.model.commit_wait import CommitWait, WaitCause
from services.model.coordinates import BinlogCoordinates
from services.model.downtime_kinds import DowntimeKind
from services.model.external_channel import ExternalChannel
from services.model.instance import CheckOutcome, Instance, Predecessor, ThreadState
from services.model.keys import InstanceKey
from services.model.memory_tables import MemoryLoss
from services.model.records.cluster_record import ClusterRecord
from services.model.records.departure import Departure, Position
from services.model.records.durability_record import DurabilityRecord
from services.model.records.exposure import Exposure
from services.model.records.proxies import KnownProxy
from services.model.records.replication_logins import LoginTest
from services.model.reported_replica import DumpThread, ReportedReplica
from services.model.scheduled_event import ScheduledEvent
from services.model.topology.tree import Topology
from tests.unit.api.memory_node import M, fleet, snapshot

_TEXTS = st.text(alphabet=st.characters(), max_size=12) | st.sampled_from(
    ['"', "\\", "<&>", "\u2028", "%s", "é", "\x00"]
)
_WHOLE = st.integers(min_value=0, max_value=2**64 - 1)
_KEYS = st.builds(InstanceKey, _TEXTS, st.integers(0, 65535))
_BY_TYPE: dict[object, st.SearchStrategy[object]] = {
    str: _TEXTS,
    int: _WHOLE,
    bool: st.booleans(),
    float: st.floats(min_value=0, max_value=1e9),
    float | None: st.none() | st.floats(min_value=0, max_value=1e9),
    int | None: st.none() | st.integers(),
    bool | None: st.none() | st.booleans(),
    InstanceKey: _KEYS,
    tuple[InstanceKey, ...]: st.lists(_KEYS, max_size=3).map(tuple),
    tuple[str, ...]: st.lists(_TEXTS, max_size=3).map(tuple),
    tuple[Channel, ...]: st.lists(st.builds(Channel, name=_TEXTS, master_key=_KEYS), max_size=2).map(tuple),
    ChannelTls: st.builds(ChannelTls, ca_file=_TEXTS, verify_server_certificate=st.none() | st.booleans()),
    BinlogCoordinates: st.builds(BinlogCoordinates, _TEXTS, _WHOLE),
    tuple[ReportedReplica, ...]: st.lists(
        st.builds(ReportedReplica, hostname=_TEXTS, server_uuid=_TEXTS), max_size=2
    ).map(tuple),
    tuple[DumpThread, ...]: st.just(()),
    tuple[Exposure, ...]: st.just(()),
    tuple[KnownProxy, ...]: st.just(()),
    LoginTest | None: st.none(),
    MemoryLoss | None: st.none(),
    str | None: st.none() | _TEXTS,
    tuple[tuple[str, str], ...] | None: st.none(),
    tuple[tuple[Feature, str], ...]: st.just(()),
    tuple[tuple[InstanceKey, str], ...]: st.just(()),
    Position: st.builds(Position, _TEXTS),
    tuple[Departure, ...]: st.lists(st.builds(Departure, key=_KEYS), max_size=2).map(tuple),
    tuple[ExternalChannel, ...]: st.just(()),
    tuple[ScheduledEvent, ...]: st.lists(st.builds(ScheduledEvent, _TEXTS, _TEXTS), max_size=2).map(tuple),
    DurabilityRecord: st.builds(DurabilityRecord, wait_count=_WHOLE),
    ClusterRecord: st.just(ClusterRecord()),
    ThreadState: st.sampled_from(ThreadState),
    DowntimeKind: st.sampled_from(DowntimeKind),
    CheckOutcome: st.sampled_from(CheckOutcome),
    Predecessor | None: st.none(),  # the API does not show it
    CommitWait | None: st.none() | st.builds(CommitWait, st.sampled_from(WaitCause), _WHOLE, _WHOLE),
}


def instance_text(instance: Instance, now: float | None = None) -> str:
    """Write the instance in all three passes, with nothing cached."""
    moved = INSTANCE_JSON.moved(INSTANCE_JSON.lasting(instance), instance)
    return INSTANCE_JSON.add_time_fields(moved, instance, now)


@st.composite
def values(draw: st.DrawFn, kind: type[Any]) -> Any:
    """Draw an instance of a dataclass with a random subset of its fields set."""
    hints = typing.get_type_hints(kind)
    fields = [field.name for field in dataclasses.fields(kind) if field.name != "key"]
    names = draw(st.lists(st.sampled_from(fields), unique=True))
    return kind(
        **{name: draw(_BY_TYPE[hints[name]]) for name in names}, **({"key": M} if "key" in hints else {})
    )


_BY_TYPE[ChannelTls] = values(ChannelTls)
_BY_TYPE[tuple[Channel, ...]] = st.lists(values(Channel), max_size=2).map(tuple)


@given(values(Instance))
def test_the_written_text_equals_the_serialized_wire_value(instance: Instance) -> None:
    assert instance_text(instance) == dumps(instance_to_wire(instance))


@given(st.data())
def test_cached_text_equals_fresh_text_after_any_field_changes(data: st.DataObject) -> None:
    """The changed field may also be one that the JSON does not contain."""
    before = data.draw(values(Instance))
    hints = typing.get_type_hints(Instance)
    name = data.draw(
        st.sampled_from([field.name for field in dataclasses.fields(Instance) if field.name != "key"])
    )
    after = dataclasses.replace(before, **{name: data.draw(_BY_TYPE[hints[name]])})
    texts = InstanceJsonCache()
    for instance in (before, after, before):
        assert texts.of(_topology_with(instance))[M] == instance_text(instance, 0.0)


def _topology_with(instance: Instance, now: float = 0.0) -> Topology:
    return Topology(instances={instance.key: instance}, clusters=(), now=now)


def test_only_volatile_fields_of_an_unchanged_server_are_written_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    serialised = []
    lasting = JsonWriter.lasting

    def counting(writer: JsonWriter, instance: Instance) -> list[str]:
        serialised.append(instance.key)
        return lasting(writer, instance)

    monkeypatch.setattr(JsonWriter, "lasting", counting)
    texts = InstanceJsonCache()
    for now in range(3):
        server = dataclasses.replace(fleet()[0], seen_at=10.0, uptime_seconds=now, read_only=now > 1)
        wire = json.loads(texts.of(_topology_with(server, 10.0 + now))[M])
        assert (wire["SecondsSinceLastSeen"]["Int64"], wire["Uptime"]) == (now, now)
    assert serialised == [M, M]
    texts.of(Topology(instances={}, clusters=(), now=0.0))
    assert json.loads(texts.of(_topology_with(server))[M])["Uptime"] == 2
    assert serialised == [M, M, M]  # a server that disappeared was evicted from the cache


def test_the_cache_follows_the_newest_snapshot() -> None:
    old, new = snapshot(fleet()), snapshot([dataclasses.replace(fleet()[0], uptime_seconds=7)])
    texts = InstanceJsonCache()
    assert json.loads(texts.of(old)[M])["Uptime"] == 0
    assert texts.of(old) is texts.of(old)
    assert json.loads(texts.of(new)[M])["Uptime"] == 7


def test_preserialized_json_is_embedded_in_the_envelope_unchanged() -> None:
    assert (
        envelope_json("OK", "<x>", JsonText("[1,2]"))
        == '{"Code":"OK","Message":"\\u003cx\\u003e","Details":[1,2]}'
    )
    assert envelope_json("ERROR", "x") == '{"Code":"ERROR","Message":"x","Details":null}'
