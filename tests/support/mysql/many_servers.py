"""Many simulated servers, to check that the cost of an update is proportional to what has changed.

There are no processes or connections. Poll reports are generated here, then merged, analysed and pushed as
the Topology actor does.
"""

from __future__ import annotations

import itertools
import pickle
from collections.abc import Iterable, Iterator
from dataclasses import replace

from actors.gateway.push import GatewayState, Push, apply_push
from actors.topology.pushes import PushBuilder, State
from services.config import from_mapping
from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.tree import ClusterIdentity
from services.monitoring.inventory import Inventory
from services.monitoring.poll_changes import Changes
from services.monitoring.transport.report_exchange import ReportSender, decode_reports, encode_reports
from services.policies.polling import inventory_policy

PER_CLUSTER = 10
POLL_SECONDS = 5.0
_DEAD = 7, 8
"""The indexes of the dead servers in each cluster."""


class ManyServers:
    """Clusters of ten servers, two of them dead, with the state of a probe, Topology and a gateway."""

    def __init__(self, clusters: int) -> None:
        self.now = 1000.0
        self.configuration = from_mapping({"BackendDB": "sqlite", "SQLite3DataFile": "/tmp/x.sqlite3"})
        self.inventory = Inventory(inventory_policy(self.configuration.settings))
        self.sender = ReportSender()
        self.servers = {instance.key: instance for number in range(clusters) for instance in _cluster(number)}
        self.keys = tuple(self.servers)
        self._dead = frozenset(
            self.keys[number] for number in range(len(self.keys)) if number % PER_CLUSTER in _DEAD
        )
        self.pushes = PushBuilder("run", itertools.count(1), self.state)
        self.shown: GatewayState | None = None
        identities = [
            ClusterIdentity(id=f"c{number}", master_key=self.keys[number * PER_CLUSTER])
            for number in range(clusters)
        ]
        for key in self.keys:
            self.inventory.add(key, self.now, explicit=True)
        self.inventory.set_identities(identities)
        self.poll(self.keys)
        self.show()

    # The probe's side

    def advance_positions(self, keys: Iterable[InstanceKey]) -> None:
        """Advance the binary log positions and GTID sets of these servers, as a write load would."""
        for key in keys:
            instance = self.servers[key]
            place = BinlogCoordinates("binlog.000017", instance.self_coordinates.log_pos + 100)
            executed = instance.executed_gtid_set.rpartition("-")[0]
            moved = {"self_coordinates": place, "executed_gtid_set": f"{executed}-{place.log_pos}"}
            if instance.master_key.is_server_address:
                moved |= {"read_coordinates": place, "exec_coordinates": place}
            self.servers[key] = replace(instance, **moved)  # type: ignore[arg-type]

    def sent(self, keys: Iterable[InstanceKey]) -> bytes:
        """Poll these servers, and return the encoded reports that a probe would send."""
        for key in keys:
            self.sender.add(self._polled(key), self.now)
        reports = []
        while batch := self.sender.take(self.now):
            reports += batch
            self.sender.confirm_delivery(())
        return encode_reports(reports)

    def _polled(self, key: InstanceKey) -> Observation:
        if key in self._dead:
            return Observation(key=key, outcome=CheckOutcome.REFUSED, error=f"{key}: refused")
        instance = replace(self.servers[key], uptime_seconds=int(self.now))
        return Observation(
            key=key, outcome=CheckOutcome.OK, partial_success=True, latency_seconds=0.01, instance=instance
        )

    # The Topology actor's side

    def read(self, sent: bytes) -> Changes:
        changes, lacking = self.inventory.read(decode_reports(sent), now=self.now, utc="2026-11-22T20:46:24Z")
        assert not lacking
        return changes

    def poll(self, keys: Iterable[InstanceKey]) -> Changes:
        return self.read(self.sent(keys))

    def state(self) -> State:
        findings = self.inventory.findings(self.now)  # first, because it updates the cluster records
        return State(
            readers={},
            topology=self.inventory.topology(self.now),
            changed_instances=self.inventory.changed_instances,
            restated_instances=self.inventory.restated_instances,
            findings=findings,
            not_acted_upon={},
            configuration=self.configuration,
            recoveries_enabled=True,
            store_error="",
            warnings=(),
        )

    def pushed(self) -> bytes:
        return pickle.dumps(self.pushes.next(), protocol=5)

    # The gateway's side

    def accept(self, pushed: bytes) -> GatewayState:
        push: Push = pickle.loads(pushed)
        shown = apply_push(push, self.shown)
        assert shown is not None
        self.shown = shown
        self.pushes.confirm(push.number)
        return shown

    def show(self) -> GatewayState:
        return self.accept(self.pushed())


def cluster_keys(number: int) -> list[InstanceKey]:
    """Return the keys of a cluster's servers, the master first."""
    return [
        InstanceKey(f"db-{number:04}-{index}.dc{index % 3}.example.com", 3306) for index in range(PER_CLUSTER)
    ]


def _cluster(number: int) -> Iterator[Instance]:
    keys = cluster_keys(number)
    uuids = [f"{number:08x}-0000-0000-0000-{index:012x}" for index in range(PER_CLUSTER)]
    master = Instance(
        key=keys[0], version="8.4.6", version_comment="MySQL Community Server", flavor="MySQL",
        server_id=number * PER_CLUSTER + 1, server_uuid=uuids[0], binlog_format="ROW", log_bin_enabled=True,
        log_replica_updates_enabled=True, gtid_mode="ON", replicas=tuple(keys[1:]),
        executed_gtid_set=f"{uuids[9]}:1-77,\n{uuids[0]}:1-4096",
        self_coordinates=BinlogCoordinates("binlog.000017", 4096),
    )  # fmt: skip
    yield master
    for index, key in enumerate(keys[1:], 1):
        yield replace(
            master, key=key, server_id=number * PER_CLUSTER + index + 1, server_uuid=uuids[index],
            read_only=True, replicas=(), master_key=keys[0], master_uuid=uuids[0], using_oracle_gtid=True,
            receiver_state=ThreadState.RUNNING, applier_state=ThreadState.RUNNING,
            read_coordinates=master.self_coordinates, exec_coordinates=master.self_coordinates,
            seconds_behind_master=0, replication_lag_seconds=0,
        )  # fmt: skip
