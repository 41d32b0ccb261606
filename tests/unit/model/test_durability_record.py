"""Releases up to 0.6.0 stored a held master as ``started_at`` 1, wherever they encoded its record."""

from __future__ import annotations

import pytest

from services.leadership.replicated_store.agreed_changes import OPERATIONS
from services.leadership.replicated_store.commands import decode, encode
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.durability_record import DurabilityRecord, Protection
from services.monitoring.instance_json import instance_from_json, instance_to_json
from services.planning.step_options import DurabilityOptions

MASTER = InstanceKey("m", 3306)

pytestmark = pytest.mark.parametrize(
    ("record", "stored"),
    [
        pytest.param(DurabilityRecord(protection=Protection.SUSPENDED, is_held=True), 1, id="held"),
        pytest.param(DurabilityRecord(protection=Protection.SUSPENDED, started_at=1700), 1700, id="not held"),
    ],
)


def test_in_the_store_and_the_journal(record: DurabilityRecord, stored: int) -> None:
    text = (
        '{"protection": "suspended", "replicas": [], "wait_count": 1, "full_count": 0, '
        f'"is_cross_zone": false, "started_at": {stored}}}'
    )
    assert DurabilityOptions.decode(DurabilityOptions(record).encode()).record == record
    assert DurabilityRecord.from_json(text) == DurabilityOptions.decode(text).record == record


def test_in_the_raft_log(record: DurabilityRecord, stored: int) -> None:
    command = (
        '{"op":"durability.put","args":{"cluster_id":"c","master":{"hostname":"m","port":3306},'
        f'"record":{{"protection":"suspended","started_at":{stored}}},"term":2}}}}'
    ).encode()
    for logged in (command, encode(OPERATIONS["durability.put"], "c", MASTER, record, term=2)):
        assert DurabilityRecord.from_json(decode(logged)[1].arguments["record"].to_json()) == record


def test_in_a_stored_instance(record: DurabilityRecord, stored: int) -> None:
    text = (
        '{"key":{"hostname":"m","port":3306},"durability":{"protection":"suspended","replicas":[],'
        f'"wait_count":1,"full_count":0,"is_cross_zone":false,"started_at":{stored},"releasing":[]}}}}'
    )
    assert instance_from_json(instance_to_json(Instance(key=MASTER, durability=record))).durability == record
    assert instance_from_json(text).durability == record
