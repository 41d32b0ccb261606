"""Every replicated write gives the same results, errors and rows through raft as it does directly."""

from __future__ import annotations

import inspect
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from services.leadership.replicated_store.agreed_changes import OPERATIONS, PARTS
from services.leadership.replicated_store.commands import UnknownCommandError, decode, encode
from services.leadership.replicated_store.snapshot import LOCAL, dump
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.durability_record import DurabilityRecord, Protection
from services.model.records.recoveries import AuditEntry, DeposedMaster, JournalEntry, JournalPhase
from services.model.records.registrations import (
    CandidateRule,
    Downtime,
    HostAttribute,
    HostnameUnresolve,
    InstanceTag,
    Maintenance,
    RecoveriesDisabled,
)
from services.model.tags import TagTerm
from services.store.clusters import StoredCluster
from services.store.instances import InstanceStore
from services.store.nodes import NodeStore
from services.store.orchestrator_import import ImportStore
from services.store.recoveries import RecoveryFilter, RecoveryOutcome
from services.store.schema import LEASE, METADATA, RAFT_NUMBERS, SETTINGS
from services.store.store import Store
from tests.store.samples import MASTER, OTHER, REPLICA, T0, detection, entry, recovery
from tests.support.backends.stores import SERVERS, SLOW_TEST_FLAVOURS, empty_backend
from tests.unit.leadership.replicated_store.members import single_member

LATER = "2026-11-22T21:00:00Z"
TERM = 1_000_000
"""A term higher than any that raft reaches in these tests, so that both stores accept it."""


def _journal(uid: str, phase: JournalPhase, term: int = TERM) -> JournalEntry:
    return JournalEntry(
        recovery_uid=uid, term=term, step_no=1, kind="open", instance=REPLICA, phase=phase, detail="é", at=T0
    )


def _deposed() -> DeposedMaster:
    return DeposedMaster(
        cluster_id="c1", key=MASTER, deposed_at=T0, until=LATER, term=TERM, recovery_uid="1:a"
    )


def _audit_entry() -> AuditEntry:
    return AuditEntry(at=T0, type="x", instance=MASTER, message="é")


def _maintenance() -> Maintenance:
    return Maintenance(key=MASTER, owner="me", reason="é", begins_at=T0, ends_at=LATER)


_PERIOD = {"host": "db9", "port": 1, "owner": "é", "reason": "", "begins_at": T0, "ends_at": LATER}
IMPORTED = json.dumps({"database_instance_maintenance": [_PERIOD], "database_instance_downtime": [_PERIOD]})
CALLS: tuple[tuple[str, tuple[Any, ...], dict[str, Any]], ...] = (
    ("instances.discover", ([MASTER, REPLICA, OTHER],), {}),
    ("instances.forget", ([OTHER],), {}),
    ("clusters.create", (StoredCluster(id="c1", master_key=MASTER, alias="shop"),), {}),
    ("clusters.create", (StoredCluster(id="c2", master_key=OTHER),), {}),
    ("clusters.forget", ("c2",), {}),
    (
        "registrations.register_candidate",
        (CandidateRule(key=REPLICA, promotion_rule="prefer", last_suggested=T0, expires_at=LATER),),
        {},
    ),
    (
        "registrations.begin_downtime",
        (Downtime(key=REPLICA, owner="me", reason="why", begins_at=T0, ends_at=LATER),),
        {},
    ),
    (
        "registrations.begin_downtime",
        (Downtime(key=MASTER, owner="me", reason="why", begins_at=T0, ends_at=LATER),),
        {},
    ),
    ("registrations.end_downtime", (MASTER, _audit_entry()), {}),
    ("registrations.end_downtime", (MASTER, _audit_entry()), {}),
    ("registrations.begin_maintenance", (_maintenance(), _audit_entry()), {}),
    (
        "registrations.begin_maintenance",
        (_maintenance(), _audit_entry()),
        {},
    ),  # returns 0: a maintenance already exists
    ("registrations.end_maintenance", (MASTER, _audit_entry()), {"number": 2}),
    ("registrations.end_maintenance", (MASTER, _audit_entry()), {"number": 1}),
    ("registrations.end_maintenance", (MASTER,), {}),
    ("registrations.begin_maintenance", (_maintenance(),), {}),
    (
        "registrations.register_unresolve",
        (
            HostnameUnresolve(
                hostname="m.example", unresolved_hostname="v", registered_at=T0, expires_at=LATER
            ),
        ),
        {},
    ),
    ("registrations.deregister_unresolve", ("nobody", _audit_entry()), {}),
    ("tags.put", (InstanceTag(key=MASTER, name="é", value="1"), _audit_entry()), {}),
    ("tags.put", (InstanceTag(key=REPLICA, name="é", value="2"),), {}),
    ("tags.put", (InstanceTag(key=REPLICA, name="b"),), {}),
    ("tags.remove", (TagTerm("é", "2"),), {"audit": _audit_entry()}),
    ("tags.remove", (TagTerm("é"),), {"key": REPLICA}),
    ("tags.remove", (TagTerm("é"),), {"key": MASTER, "audit": _audit_entry()}),
    (
        "pools.submit",
        ("p", [REPLICA, MASTER, REPLICA]),
        {"at": T0, "expires_at": LATER, "audit": _audit_entry()},
    ),
    ("pools.submit", ("q", [OTHER]), {"at": T0, "expires_at": LATER}),
    ("pools.submit", ("p", []), {"at": T0, "expires_at": LATER}),
    (
        "attributes.put",
        (HostAttribute(hostname="m.example", name="rack", value="7", submitted_at=T0), _audit_entry()),
        {},
    ),
    ("clusters.set_alias", ("c1", "böse", _audit_entry()), {}),
    ("clusters.set_alias", ("c1", "böse", _audit_entry()), {}),
    ("clusters.set_alias", ("none", "x", _audit_entry()), {}),
    ("registrations.expire", (T0,), {}),
    ("registrations.expire", (LATER,), {}),
    ("registrations.disable_recoveries", (), {}),
    (
        "registrations.disable_recoveries",
        (RecoveriesDisabled(cluster_id="c1", owner="é", ends_at=LATER), _audit_entry()),
        {},
    ),
    ("registrations.enable_recoveries", (), {}),
    ("registrations.disable_recoveries", (), {}),
    ("witnesses.begin", ("c1", REPLICA, 60), {"term": TERM}),
    ("witnesses.begin", ("c9", REPLICA, 60), {"term": TERM}),
    ("witnesses.end", ("c9",), {}),
    ("memberships.put", ([("c1", "{}"), ("forgotten", "{}")],), {}),
    (
        "durability.put",
        ("c1", REPLICA, DurabilityRecord(protection=Protection.PROTECTED, replicas=(REPLICA,))),
        {"term": TERM},
    ),
    ("recoveries.register", (recovery("1:a", term=TERM),), {}),
    ("recoveries.register", (recovery("1:a", term=TERM),), {}),  # idempotent
    ("recoveries.register", (recovery("2:b", term=TERM),), {}),  # ClusterBusyError
    ("recoveries.register", (recovery("0:z", term=0),), {}),  # StaleTermError
    ("recoveries.register", (recovery("3:c", about=entry(cluster_id=""), term=TERM),), {}),  # ValueError
    ("detections.register", (detection(),), {"active_seconds": 60.0}),
    ("detections.register", (detection(),), {"active_seconds": 60.0}),
    ("journal.add_step", ("1:a", "one"), {"at": T0}),
    ("journal.add_steps", ("1:a", [(T0, "two"), (LATER, "three")]), {}),
    ("journal.add_steps", ("1:a", []), {}),
    ("journal.add_step", ("none", "lost"), {"at": T0}),  # UnknownRecoveryError
    ("journal.write", (_journal("1:a", JournalPhase.INTENT), _journal("1:a", JournalPhase.DONE)), {}),
    ("journal.write", (_journal("1:a", JournalPhase.INTENT, term=0),), {}),  # StaleTermError
    (
        "clusters.promote",
        ("c1",),
        {"expected": MASTER, "master": REPLICA, "at": T0, "term": TERM, "deposed": _deposed()},
    ),
    (
        "clusters.promote",
        ("c1",),
        {"expected": MASTER, "master": OTHER, "at": T0, "term": TERM},
    ),  # MasterChangedError
    ("clusters.seen_again", ("c1", MASTER, LATER), {}),
    ("clusters.rejoined", ("c1", MASTER), {}),
    ("clusters.follow_failover", (_deposed(),), {"expected": REPLICA, "master": REPLICA}),
    ("clusters.rejoined", ("c1", MASTER), {}),
    ("clusters.follow", ("c1",), {"expected": REPLICA, "master": OTHER, "at": LATER}),
    ("clusters.follow", ("c1",), {"expected": MASTER, "master": OTHER, "at": LATER}),
    (
        "recoveries.resolve",
        (
            "1:a",
            RecoveryOutcome(
                is_successful=True, successor_key=REPLICA, lost_replicas=(OTHER,), all_errors=("é",)
            ),
        ),
        {"at": T0, "term": TERM, "block_seconds": 3600.5},
    ),
    ("recoveries.fail", ("1:a", ("a hook: exit code 3",)), {"term": TERM}),
    ("recoveries.fail", ("none", ("of an unknown one",)), {"term": TERM}),
    ("recoveries.register", (recovery("4:d", term=TERM),), {}),  # ClusterBlockedError
    (
        "recoveries.resolve",
        ("none", RecoveryOutcome(is_successful=False)),
        {"at": T0, "term": TERM, "block_seconds": 0.0},
    ),  # UnknownRecoveryError
    (
        "recoveries.acknowledge",
        (RecoveryFilter(cluster_alias="shop"),),
        {"owner": "me", "comment": "seen", "at": LATER},
    ),
    (
        "recoveries.acknowledge",
        (RecoveryFilter(),),
        {"owner": "me", "comment": " ", "at": LATER},
    ),  # ValueError
    ("recoveries.register", (recovery("5:e", term=TERM),), {"automatic": False}),
    ("operations.begin", (recovery("6:f", about=entry(cluster_id="c7"), term=TERM),), {}),
    ("operations.begin", (recovery("6:f", about=entry(cluster_id="c7"), term=TERM),), {}),
    ("operations.begin", (recovery("7:g", about=entry(cluster_id="c7"), term=TERM),), {}),  # ClusterBusyError
    ("audit.add", (AuditEntry(at=T0, type="deposed", instance=MASTER, message="said"),), {}),
    ("audit.add", (AuditEntry(at=T0, type="node", instance=NO_KEY, message="said"),), {}),
    *2 * [("tokens.use", ("t1", LATER, AuditEntry(at=T0, type="access-token")), {})],
    *2 * [("imports.add", (IMPORTED, AuditEntry(at=T0, type="import")), {})],
    ("audit.purge", (LATER,), {"days": 1.0}),
)


async def _call_outcome(
    store: Store, call: tuple[str, tuple[Any, ...], dict[str, Any]]
) -> tuple[Any, str, str]:
    name, arguments, named = call
    operation = OPERATIONS[name]
    try:
        value = await getattr(getattr(store, operation.part), operation.method)(*arguments, **named)
    except Exception as error:
        return None, type(error).__name__, str(error)
    return value, "", ""


def _comparable_rows(dumped: dict[str, Any]) -> dict[str, Any]:
    """Return the dumped rows without the tables and settings that only raft uses."""
    raft_only = {LEASE.name, RAFT_NUMBERS.name}
    tables = {name: sorted(map(tuple, table["rows"])) for name, table in dumped["tables"].items()}
    tables[SETTINGS.name] = [row for row in tables[SETTINGS.name] if not row[0].startswith("raft_")]
    return {
        **{name: rows for name, rows in tables.items() if name not in raft_only},
        "known": dumped["known"],
    }


@pytest.fixture
async def direct(tmp_path: Path) -> AsyncIterator[Store]:
    store = await Store.open(tmp_path / "direct.db")
    yield store
    await store.close()


@pytest.mark.parametrize("flavour", SLOW_TEST_FLAVOURS)
async def test_each_operation_has_the_same_effect_with_and_without_raft(
    tmp_path: Path, direct: Store, flavour: str, request: pytest.FixtureRequest
) -> None:
    """On every backend, the generated ids must match those of a standalone SQLite file."""
    backend = None if flavour == "sqlite" else empty_backend(request.getfixturevalue(SERVERS[flavour]))
    called = {name for name, _, _ in CALLS}
    assert called == {name for name in OPERATIONS if not name.startswith(("founding.", "raft."))}
    # Create a lease row, as the leader's first raft command does.
    await direct.database.write(
        lambda connection: connection.execute(
            LEASE.insert().values(name="leader", node_id="n", term=1, counter=1, length_ms=1)
        )
    )
    errors = set()
    async with single_member(tmp_path, backend) as member:
        for call in CALLS:
            expected, found = await _call_outcome(direct, call), await _call_outcome(member.store, call)
            if "StaleTermError" in expected:  # its message names the newest term
                expected, found = expected[:2], found[:2]  # type: ignore[assignment]
            assert found == expected, call
            errors.add(expected[1])
            assert _comparable_rows(await member.local.database.read(dump)) == _comparable_rows(
                await direct.database.read(dump)
            )
        assert member.seat.node.state().failed_commands == 0, "a refusal is not a failure"
    assert errors == {
        "",
        "ClusterBlockedError",
        "ClusterBusyError",
        "MasterChangedError",
        "StaleTermError",
        "UnknownRecoveryError",
        "ValueError",
    }


@pytest.mark.parametrize("part", [part for part in PARTS if part != "raft"])
def test_every_writing_method_is_either_replicated_or_listed_as_local(part: str) -> None:
    """A new method that writes must be added either to ``PARTS`` or to ``local`` below."""
    store, agreed = PARTS[part]
    local = {
        (InstanceStore, "upsert_many"),
        (InstanceStore, "update_many"),
        (NodeStore, "make_secret"),
        (ImportStore, "on_first_start"),
    }
    for name, method in inspect.getmembers(store, inspect.iscoroutinefunction):
        if ".write(" in inspect.getsource(method):
            assert name in agreed or (store, name) in local, f"{store.__name__}.{name}"


async def test_every_part_of_the_store_is_listed_for_replication(direct: Store) -> None:
    parts = {name for name, value in vars(direct).items() if type(value).__name__.endswith("Store")}
    assert parts == PARTS.keys() - {"raft"}


def test_the_local_tables_are_a_proper_subset_of_the_schema(direct: Store) -> None:
    assert METADATA.tables.keys() > LOCAL


@pytest.mark.parametrize(
    "command",
    [
        b"",
        b"[]",
        b'{"op":"clusters.vanish","args":{}}',
        b'{"op":"clusters.forget","args":{}}',
        b'{"op":"clusters.forget","args":{"cluster_id":7}}',
        b'{"op":"clusters.forget","args":{"cluster_id":"c","more":1}}',
        b'{"op":"journal.add_steps","args":{"uid":"u","lines":[["only one"]]}}',
        b'{"op":"registrations.end_downtime","args":{"key":{"hostname":"h","port":1,"colour":"red"}}}',
    ],
)
def test_an_unknown_or_malformed_command_is_refused(command: bytes) -> None:
    with pytest.raises(UnknownCommandError):
        decode(command)


def test_a_command_is_encoded_as_json() -> None:
    command = encode(OPERATIONS["registrations.end_downtime"], InstanceKey("h", 1))
    assert command == b'{"op":"registrations.end_downtime","args":{"key":{"hostname":"h","port":1}}}'
