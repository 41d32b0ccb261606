"""The topology of changing servers is that which would be derived from all of them, whatever changes."""

from __future__ import annotations

import dataclasses
import pickle
import random
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.reported_replica import ReportedReplica
from services.model.topology import live_topology
from services.model.topology.ancestry import was_never_polled
from services.model.topology.live_topology import LiveTopology
from services.model.topology.tree import ClusterIdentity, Topology, TreePolicy, derive
from services.monitoring.transport.topology_difference import apply_difference, difference

KEYS = tuple(InstanceKey(f"db{number}", 3306) for number in range(12))
UNKNOWN = InstanceKey("gone", 3306)
POLICIES = (TreePolicy(), TreePolicy(aliases_by_name=(("^db1", "one"), ("^db", "all"))))


def uuid(key: InstanceKey) -> str:
    return f"{KEYS.index(key):08x}-0000-0000-0000-000000000000"


class World:
    """Servers that people, failures and orchestray itself change at random."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.now = 100.0
        self.known: dict[InstanceKey, Instance] = {}
        self.identities: list[ClusterIdentity] = []
        self.policy = POLICIES[0]
        self.live = LiveTopology(self.known, self.policy)

    def put(self, instance: Instance) -> None:
        before = self.known.get(instance.key)
        self.known[instance.key] = instance
        self.live.changed(before, instance)

    def any(self) -> Instance | None:
        return self.known[self.chance.choice(list(self.known))] if self.known else None

    # what happens

    def step(self) -> None:
        self.now += self.chance.choice((0.0, 0.1, 0.9, 4.0, 20.0))
        self.chance.choice(self.happenings())()

    def happenings(self) -> tuple[Callable[[], None], ...]:
        return (
            self.discover, self.poll, self.poll, self.poll, self.advance, self.advance,
            self.move, self.move, self.fail, self.replicate,
            self.replicate, self.orphan, self.forget, self.identify, self.depose, self.register,
            self.join_group, self.join_group, self.clone, self.misname, self.misname, self.configure,
        )  # fmt: skip

    def discover(self) -> None:
        self.put(Instance(key=self.chance.choice(KEYS)))

    def poll(self) -> None:
        if (one := self.any()) is None:
            return
        replicas = tuple(key for key in KEYS if self.chance.random() < 0.1 or self.replicates(key, one.key))
        registered = tuple(
            ReportedReplica(
                hostname=self.chance.choice(("", key.hostname)), port=key.port, server_id=KEYS.index(key) + 1,
                server_uuid=uuid(key),
            )
            for key in replicas
        )  # fmt: skip
        self.put(
            replace(
                one, version="9.7.4", server_id=KEYS.index(one.key) + 1,
                server_uuid=one.server_uuid or uuid(one.key),
                replicas=replicas, registered_replicas=registered, last_check_outcome=CheckOutcome.OK,
                checked_at=self.now, seen_at=self.now, read_only=self.chance.random() < 0.5,
                suggested_cluster_alias=self.chance.choice(("", "", "shop", "till")),
            )
        )  # fmt: skip

    def replicates(self, key: InstanceKey, source: InstanceKey) -> bool:
        return key in self.known and self.known[key].master_key == source

    def advance(self) -> None:
        """It is polled again, and has written something."""
        if one := self.any():
            place = BinlogCoordinates("binlog.000002", int(self.now))
            self.put(replace(one, checked_at=self.now, seen_at=self.now, self_coordinates=place))

    def move(self) -> None:
        if (one := self.any()) is None:
            return
        uuids = self.chance.sample([uuid(key) for key in KEYS], 3)
        executed = ",\n".join(f"{each}:1-{self.chance.randint(1, 9)}" for each in uuids)
        self.put(
            replace(
                one, executed_gtid_set=executed, checked_at=self.now, seen_at=self.now,
                self_coordinates=BinlogCoordinates("binlog.000001", int(self.now)),
                replication_lag_seconds=self.chance.choice((None, 0, 60)),
            )
        )  # fmt: skip

    def fail(self) -> None:
        if one := self.any():
            outcome = self.chance.choice((CheckOutcome.REFUSED, CheckOutcome.DENIED))
            self.put(replace(one, last_check_outcome=outcome, checked_at=self.now))

    def replicate(self) -> None:
        if one := self.any():
            source = self.chance.choice((NO_KEY, UNKNOWN, InstanceKey("//db1", 3306), *KEYS))
            source_uuid = uuid(source) if source in KEYS and self.chance.random() < 0.8 else ""
            running = ThreadState.RUNNING if source != NO_KEY else ThreadState.NO_THREAD
            self.put(
                replace(
                    one, master_key=source, master_uuid=source_uuid, receiver_state=running,
                    applier_state=running, read_coordinates=BinlogCoordinates("binlog.000001", 4),
                )
            )  # fmt: skip

    def orphan(self) -> None:
        if one := self.any():
            self.put(replace(one, master_key=UNKNOWN))

    def misname(self) -> None:
        """A replica knows its source by a name that leads nowhere."""
        unread = [key for key, instance in self.known.items() if was_never_polled(instance)]
        if unread and (one := self.any()) and (source := self.any()) and source.server_uuid and source != one:
            registered = (ReportedReplica(server_uuid=one.server_uuid, hostname=one.key.hostname, port=3306),)
            self.put(replace(source, registered_replicas=registered, replicas=(one.key,)))
            self.put(replace(one, master_key=self.chance.choice(unread), master_uuid=source.server_uuid))

    def forget(self) -> None:
        if one := self.any():
            del self.known[one.key]
            self.live.removed(one.key)

    def identify(self) -> None:
        key, number = self.chance.choice((*KEYS, *[UNKNOWN] * 4)), self.chance.randint(0, 5)
        alias, current = (self.chance.choice(("", "", "shop", "till")) for _ in range(2))
        others = [identity for identity in self.identities if identity.id != f"c{number}"]
        identity = ClusterIdentity(id=f"c{number}", master_key=key, alias=alias, current_alias=current)
        self.change_identities([*others, identity])

    def depose(self) -> None:
        if self.identities:
            one = self.chance.choice(self.identities)
            deposed = frozenset(self.chance.sample(KEYS, self.chance.randint(0, 2))) - {one.master_key}
            others = [identity for identity in self.identities if identity is not one]
            self.change_identities([*others, *([replace(one, deposed=deposed)] if self.now % 3 else [])])

    def change_identities(self, identities: list[ClusterIdentity]) -> None:
        self.identities = identities
        self.live.set_identities(identities)

    def register(self) -> None:
        if one := self.any():
            reason = self.chance.choice(("", "lost-in-recovery"))
            self.put(
                replace(one, is_downtimed=bool(reason), downtime_reason=reason, also_known_as=(UNKNOWN,))
            )

    def join_group(self) -> None:
        if one := self.any():
            self.put(
                replace(
                    one,
                    replication_group_name=self.chance.choice(("", "g", "g")),
                    replication_group_member_state=self.chance.choice(("ONLINE", "ONLINE", "OFFLINE")),
                    replication_group_member_role=self.chance.choice(("PRIMARY", "SECONDARY")),
                    replication_group_primary_key=self.chance.choice((NO_KEY, KEYS[0])),
                )
            )

    def clone(self) -> None:
        if one := self.any():
            self.put(replace(one, server_uuid=uuid(self.chance.choice(KEYS))))

    def configure(self) -> None:
        self.live.policy = self.policy = self.chance.choice(POLICIES)

    # what should be seen

    def derived(self) -> Topology:
        return derive(self.known.values(), self.identities, self.policy, self.now)


def same(found: Topology, wanted: Topology) -> None:
    assert list(found.instances) == list(wanted.instances)
    for key, instance in wanted.instances.items():
        assert found.instances[key] == instance, _difference(found.instances[key], instance)
        assert found.cluster_of(key) == wanted.cluster_of(key)
        assert found.replicas_of(key) == wanted.replicas_of(key)
        assert found.named(key) == wanted.named(key)
    assert found.named(UNKNOWN) == wanted.named(UNKNOWN)
    assert found.clusters == wanted.clusters
    assert found == wanted


def _difference(one: Instance, other: Instance) -> dict[str, Any]:
    names = [field.name for field in dataclasses.fields(Instance)]
    pairs = {name: (getattr(one, name), getattr(other, name)) for name in names}
    return {"key": one.key, **{name: pair for name, pair in pairs.items() if pair[0] != pair[1]}}


@pytest.mark.parametrize("seed", range(60))
def test_it_is_what_would_be_derived_from_all_servers(seed: int) -> None:
    world = World(seed)
    for _ in range(60):
        for _ in range(world.chance.choice((1, 1, 3))):
            world.step()
        same(world.live.at(world.now), world.derived())


def test_after_an_error_everything_is_derived_again(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(3)
    for _ in range(40):
        world.step()
    number = world.live.instances.number
    before = world.live.at(world.now)
    world.poll()
    with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
        patch.setattr(live_topology, "with_derived_fields", lambda *_: 1 / 0)
        world.live.at(world.now)
    same(world.live.at(world.now), world.derived())
    assert before.instances.keys() <= set(world.live.instances.since(number) or ())


@pytest.mark.parametrize("seed", range(20))
def test_a_difference_leads_from_one_topology_to_a_later_one(seed: int) -> None:
    world = World(seed)
    shown = before = world.live.at(world.now)
    number = world.live.instances.number
    for _ in range(60):
        for _ in range(world.chance.choice((1, 1, 3))):
            world.step()
        after = world.live.at(world.now)
        found = difference(before, after, world.live.instances.since(number) or ())
        shown = apply_difference(shown, pickle.loads(pickle.dumps(found)))
        same(shown, after)
        before, number = after, world.live.instances.number


@pytest.mark.parametrize("seed", range(10))
def test_the_logs_have_whatever_changed(seed: int) -> None:
    world = World(seed)
    for _ in range(60):
        before = world.live.at(world.now)
        instances, clusters = world.live.instances.number, world.live.clusters.number
        world.step()
        after = world.live.at(world.now)
        changed = set(world.live.instances.since(instances) or ())
        keys = before.instances.keys() | after.instances.keys()
        assert {key for key in keys if before.instances.get(key) != after.instances.get(key)} <= changed
        others = set(before.clusters) ^ set(after.clusters)
        assert {cluster.name for cluster in others} <= set(world.live.clusters.since(clusters) or ())


@pytest.mark.parametrize(
    "change",
    [
        lambda one: replace(one, executed_gtid_set="x", checked_at=one.checked_at + 1),
        lambda one: replace(one, read_only=True),
        lambda one: replace(one, last_check_outcome=CheckOutcome.REFUSED),
    ],
)
def test_servers_that_are_not_linked_with_a_changed_one_are_left_alone(
    change: Callable[[Instance], Instance],
) -> None:
    world = World(1)
    for key, source in zip(KEYS[:4], (NO_KEY, KEYS[0], NO_KEY, KEYS[2]), strict=True):
        world.put(Instance(key=key, version="9", master_key=source, checked_at=100.0, seen_at=100.0))
    before = world.live.at(100.0)
    world.put(change(world.known[KEYS[0]]))
    after = world.live.at(100.5)
    assert after.instances[KEYS[0]] != before.instances[KEYS[0]]
    assert all(after.instances[key] is before.instances[key] for key in KEYS[2:4])
    assert after.clusters[1] is before.clusters[1]
