"""Servers that change at random, to compare incremental results with a full computation."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import replace

from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.reported_replica import ReportedReplica
from services.model.topology.ancestry import was_never_polled
from services.model.topology.live_topology import LiveTopology
from services.model.topology.tree import ClusterIdentity, Topology, TreePolicy, derive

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
            polled = replace(server, checked_at=self.now, seen_at=self.now, self_coordinates=place)
            if not server.seen_at:
                self.put(polled)
                return
            self.known[server.key] = polled
            self.live.progressed(server.key)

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
        removed = dict.fromkeys(identity.id for identity in self.identities)
        self.identities = identities
        for cluster_id, identity in (removed | {identity.id: identity for identity in identities}).items():
            self.live.set_identity(cluster_id, identity)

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
