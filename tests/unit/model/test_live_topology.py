"""The incrementally updated topology always equals one that is derived from scratch."""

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


class RandomFleet:
    """A set of servers that changes at random, as operators, failures and orchestray would change it."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.now = 100.0
        self.known: dict[InstanceKey, Instance] = {}
        self.identities: list[ClusterIdentity] = []
        self.policy = POLICIES[0]
        self.live = LiveTopology(self.known, self.policy)

    def put(self, instance: Instance) -> None:
        before = self.known.get(instance.key)
        self.known[instance.key] = instance
        self.live.changed(before, instance)

    def random_server(self) -> Instance | None:
        return self.known[self.rng.choice(list(self.known))] if self.known else None

    # random events

    def step(self) -> None:
        self.now += self.rng.choice((0.0, 0.1, 0.9, 4.0, 20.0))
        self.rng.choice(self.possible_events())()

    def possible_events(self) -> tuple[Callable[[], None], ...]:
        return (
            self.discover, self.poll, self.poll, self.poll, self.advance, self.advance,
            self.change_gtids_and_lag, self.change_gtids_and_lag, self.fail, self.replicate,
            self.replicate, self.orphan, self.forget, self.identify, self.depose, self.register,
            self.join_group, self.join_group, self.clone, self.misname, self.misname, self.configure,
        )  # fmt: skip

    def discover(self) -> None:
        self.put(Instance(key=self.rng.choice(KEYS)))

    def poll(self) -> None:
        if (server := self.random_server()) is None:
            return
        replicas = tuple(key for key in KEYS if self.rng.random() < 0.1 or self.replicates(key, server.key))
        registered = tuple(
            ReportedReplica(
                hostname=self.rng.choice(("", key.hostname)), port=key.port, server_id=KEYS.index(key) + 1,
                server_uuid=uuid(key),
            )
            for key in replicas
        )  # fmt: skip
        self.put(
            replace(
                server, version="9.7.4", server_id=KEYS.index(server.key) + 1,
                server_uuid=server.server_uuid or uuid(server.key),
                replicas=replicas, registered_replicas=registered, last_check_outcome=CheckOutcome.OK,
                checked_at=self.now, seen_at=self.now, read_only=self.rng.random() < 0.5,
                suggested_cluster_alias=self.rng.choice(("", "", "shop", "till")),
            )
        )  # fmt: skip

    def replicates(self, key: InstanceKey, source: InstanceKey) -> bool:
        return key in self.known and self.known[key].master_key == source

    def advance(self) -> None:
        """Poll a random server again, after it has written to its binary log."""
        if server := self.random_server():
            place = BinlogCoordinates("binlog.000002", int(self.now))
            self.put(replace(server, checked_at=self.now, seen_at=self.now, self_coordinates=place))

    def change_gtids_and_lag(self) -> None:
        if (server := self.random_server()) is None:
            return
        uuids = self.rng.sample([uuid(key) for key in KEYS], 3)
        executed = ",\n".join(f"{each}:1-{self.rng.randint(1, 9)}" for each in uuids)
        self.put(
            replace(
                server, executed_gtid_set=executed, checked_at=self.now, seen_at=self.now,
                self_coordinates=BinlogCoordinates("binlog.000001", int(self.now)),
                replication_lag_seconds=self.rng.choice((None, 0, 60)),
            )
        )  # fmt: skip

    def fail(self) -> None:
        if server := self.random_server():
            outcome = self.rng.choice((CheckOutcome.REFUSED, CheckOutcome.DENIED))
            self.put(replace(server, last_check_outcome=outcome, checked_at=self.now))

    def replicate(self) -> None:
        if server := self.random_server():
            source = self.rng.choice((NO_KEY, UNKNOWN, InstanceKey("//db1", 3306), *KEYS))
            source_uuid = uuid(source) if source in KEYS and self.rng.random() < 0.8 else ""
            running = ThreadState.RUNNING if source != NO_KEY else ThreadState.NO_THREAD
            self.put(
                replace(
                    server, master_key=source, master_uuid=source_uuid, receiver_state=running,
                    applier_state=running, read_coordinates=BinlogCoordinates("binlog.000001", 4),
                )
            )  # fmt: skip

    def orphan(self) -> None:
        if server := self.random_server():
            self.put(replace(server, master_key=UNKNOWN))

    def misname(self) -> None:
        """Make a replica refer to its source by a name that was never reached."""
        unread = [key for key, instance in self.known.items() if was_never_polled(instance)]
        if (
            unread
            and (server := self.random_server())
            and (source := self.random_server())
            and source.server_uuid
            and source != server
        ):
            registered = (
                ReportedReplica(server_uuid=server.server_uuid, hostname=server.key.hostname, port=3306),
            )
            self.put(replace(source, registered_replicas=registered, replicas=(server.key,)))
            self.put(replace(server, master_key=self.rng.choice(unread), master_uuid=source.server_uuid))

    def forget(self) -> None:
        if server := self.random_server():
            del self.known[server.key]
            self.live.removed(server.key)

    def identify(self) -> None:
        key, number = self.rng.choice((*KEYS, *[UNKNOWN] * 4)), self.rng.randint(0, 5)
        alias, current = (self.rng.choice(("", "", "shop", "till")) for _ in range(2))
        others = [identity for identity in self.identities if identity.id != f"c{number}"]
        identity = ClusterIdentity(id=f"c{number}", master_key=key, alias=alias, current_alias=current)
        self.change_identities([*others, identity])

    def depose(self) -> None:
        if self.identities:
            chosen = self.rng.choice(self.identities)
            deposed = frozenset(self.rng.sample(KEYS, self.rng.randint(0, 2))) - {chosen.master_key}
            others = [identity for identity in self.identities if identity is not chosen]
            self.change_identities([*others, *([replace(chosen, deposed=deposed)] if self.now % 3 else [])])

    def change_identities(self, identities: list[ClusterIdentity]) -> None:
        self.identities = identities
        self.live.set_identities(identities)

    def register(self) -> None:
        if server := self.random_server():
            reason = self.rng.choice(("", "lost-in-recovery"))
            self.put(
                replace(server, is_downtimed=bool(reason), downtime_reason=reason, also_known_as=(UNKNOWN,))
            )

    def join_group(self) -> None:
        if server := self.random_server():
            self.put(
                replace(
                    server,
                    replication_group_name=self.rng.choice(("", "g", "g")),
                    replication_group_member_state=self.rng.choice(("ONLINE", "ONLINE", "OFFLINE")),
                    replication_group_member_role=self.rng.choice(("PRIMARY", "SECONDARY")),
                    replication_group_primary_key=self.rng.choice((NO_KEY, KEYS[0])),
                )
            )

    def clone(self) -> None:
        if server := self.random_server():
            self.put(replace(server, server_uuid=uuid(self.rng.choice(KEYS))))

    def configure(self) -> None:
        self.live.policy = self.policy = self.rng.choice(POLICIES)

    # the expected result

    def derived(self) -> Topology:
        return derive(self.known.values(), self.identities, self.policy, self.now)


def assert_same_topology(found: Topology, wanted: Topology) -> None:
    assert list(found.instances) == list(wanted.instances)
    for key, instance in wanted.instances.items():
        assert found.instances[key] == instance, _difference(found.instances[key], instance)
        assert found.cluster_of(key) == wanted.cluster_of(key)
        assert found.replicas_of(key) == wanted.replicas_of(key)
        assert found.named(key) == wanted.named(key)
    assert found.named(UNKNOWN) == wanted.named(UNKNOWN)
    assert found.clusters == wanted.clusters
    assert found == wanted


def _difference(first: Instance, second: Instance) -> dict[str, Any]:
    names = [field.name for field in dataclasses.fields(Instance)]
    pairs = {name: (getattr(first, name), getattr(second, name)) for name in names}
    return {"key": first.key, **{name: pair for name, pair in pairs.items() if pair[0] != pair[1]}}


@pytest.mark.parametrize("seed", range(60))
def test_the_live_topology_equals_a_full_derivation(seed: int) -> None:
    fleet = RandomFleet(seed)
    for _ in range(60):
        for _ in range(fleet.rng.choice((1, 1, 3))):
            fleet.step()
        assert_same_topology(fleet.live.at(fleet.now), fleet.derived())


def test_after_an_error_everything_is_derived_again(monkeypatch: pytest.MonkeyPatch) -> None:
    fleet = RandomFleet(3)
    for _ in range(40):
        fleet.step()
    number = fleet.live.instances.number
    before = fleet.live.at(fleet.now)
    fleet.poll()
    with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
        patch.setattr(live_topology, "with_derived_fields", lambda *_: 1 / 0)
        fleet.live.at(fleet.now)
    assert_same_topology(fleet.live.at(fleet.now), fleet.derived())
    assert before.instances.keys() <= set(fleet.live.instances.since(number) or ())


@pytest.mark.parametrize("seed", range(20))
def test_applying_a_difference_yields_the_later_topology(seed: int) -> None:
    fleet = RandomFleet(seed)
    shown = before = fleet.live.at(fleet.now)
    number = fleet.live.instances.number
    for _ in range(60):
        for _ in range(fleet.rng.choice((1, 1, 3))):
            fleet.step()
        after = fleet.live.at(fleet.now)
        found = difference(before, after, fleet.live.instances.since(number) or ())
        shown = apply_difference(shown, pickle.loads(pickle.dumps(found)))
        assert_same_topology(shown, after)
        before, number = after, fleet.live.instances.number


@pytest.mark.parametrize("seed", range(10))
def test_the_change_logs_list_every_changed_server_and_cluster(seed: int) -> None:
    fleet = RandomFleet(seed)
    for _ in range(60):
        before = fleet.live.at(fleet.now)
        instances, clusters = fleet.live.instances.number, fleet.live.clusters.number
        fleet.step()
        after = fleet.live.at(fleet.now)
        changed = set(fleet.live.instances.since(instances) or ())
        keys = before.instances.keys() | after.instances.keys()
        assert {key for key in keys if before.instances.get(key) != after.instances.get(key)} <= changed
        others = set(before.clusters) ^ set(after.clusters)
        assert {cluster.name for cluster in others} <= set(fleet.live.clusters.since(clusters) or ())


@pytest.mark.parametrize(
    "change",
    [
        lambda server: replace(server, executed_gtid_set="x", checked_at=server.checked_at + 1),
        lambda server: replace(server, read_only=True),
        lambda server: replace(server, last_check_outcome=CheckOutcome.REFUSED),
    ],
)
def test_a_change_does_not_rebuild_the_objects_of_other_clusters(
    change: Callable[[Instance], Instance],
) -> None:
    fleet = RandomFleet(1)
    for key, source in zip(KEYS[:4], (NO_KEY, KEYS[0], NO_KEY, KEYS[2]), strict=True):
        fleet.put(Instance(key=key, version="9", master_key=source, checked_at=100.0, seen_at=100.0))
    before = fleet.live.at(100.0)
    fleet.put(change(fleet.known[KEYS[0]]))
    after = fleet.live.at(100.5)
    assert after.instances[KEYS[0]] != before.instances[KEYS[0]]
    assert all(after.instances[key] is before.instances[key] for key in KEYS[2:4])
    assert after.clusters[1] is before.clusters[1]
