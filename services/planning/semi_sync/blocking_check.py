"""Checks that a plan never leaves a writable master with fewer semi-sync replicas than its wait count.

The plan is simulated stage by stage on a simplified model of the cluster.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.planning.plan import Step, stages_of
from services.planning.semi_sync.commit_holders import clients_of
from services.planning.step_kinds import FOLLOWING, MOVING, StepKind
from services.planning.step_options import SemiSyncOptions

_REPOINTING = MOVING | FOLLOWING | {StepKind.REPOINT, StepKind.REATTACH}
_DISCONNECTING = frozenset(
    {
        StepKind.STOP_RECEIVER,
        StepKind.STOP_REPLICATION,
        StepKind.EXECUTE_RETRIEVED,
        StepKind.DETACH,
        StepKind.FORGET_SOURCE,
    }
)


@dataclass(frozen=True, slots=True)
class Shortage:
    master: InstanceKey
    awaited: int
    replicas: int

    def __str__(self) -> str:
        return (
            f"{self.master} would have too few acknowledging replicas: its semi-sync wait count is "
            f"{self.awaited}, and {self.replicas or 'none'} would be left; run enable-semi-sync-replica on "
            "another direct replica, or disable-semi-sync-master"
        )


def is_acknowledging(replica: Instance) -> bool:
    return replica.is_receiving and replica.semi_sync_replica_status


def first_shortage(steps: Sequence[Step], cluster: Sequence[Instance]) -> Shortage | None:
    """Return the first shortage that the steps cause, ignoring one inherited from the old master."""
    model = _ClusterModel(cluster)
    known = model.shortages()
    known |= {
        step.instance: known[step.source]
        for step in steps
        if step.kind is StepKind.SWITCH and step.source in known
    }
    for stage in stages_of(steps):
        model.simulate(stage)
        if caused := [shortage for key, shortage in model.shortages().items() if key not in known]:
            return caused[0]
    return None


def shortages_after(steps: Sequence[Step], cluster: Sequence[Instance]) -> dict[InstanceKey, Shortage]:
    model = _ClusterModel(cluster)
    model.simulate(steps)
    return model.shortages()


@dataclass(slots=True)
class _ServerModel:
    source: InstanceKey
    acknowledges: bool
    is_enabled: bool
    """Whether replica-side semi-sync is enabled. It takes effect when the IO thread connects."""
    is_writable: bool
    waits: bool
    wait_count: int


class _ClusterModel:
    def __init__(self, cluster: Sequence[Instance]) -> None:
        self._before = {server.key: server for server in cluster}
        self._servers = {
            server.key: _ServerModel(
                source=server.master_key,
                acknowledges=is_acknowledging(server),
                is_enabled=server.semi_sync_replica_enabled,
                is_writable=(server.is_last_check_valid or server.may_be_waiting_for_ack)
                and not server.read_only,
                waits=server.semi_sync_master_enabled,
                wait_count=max(1, server.semi_sync_master_wait_count),
            )
            for server in cluster
        }
        self._undiscovered = Counter(
            {
                host.key: clients_of(host, [peer for peer in cluster if peer.master_key == host.key]).unknown
                for host in cluster
                if host.semi_sync_master_enabled and not host.read_only
            }
        )

    def shortages(self) -> dict[InstanceKey, Shortage]:
        clients = self._undiscovered + Counter(
            server.source for server in self._servers.values() if server.acknowledges
        )
        return {
            key: Shortage(key, server.wait_count, clients[key])
            for key, server in self._servers.items()
            if server.is_writable and server.waits and clients[key] < server.wait_count
        }

    def simulate(self, steps: Iterable[Step]) -> None:
        for step in steps:
            if step.instance in self._servers:
                self._apply_replica_side(step, self._servers[step.instance])
                self._apply_source_side(step, self._servers[step.instance])

    def _apply_replica_side(self, step: Step, server: _ServerModel) -> None:
        before = self._before[step.instance]
        if step.kind in _REPOINTING:
            server.source, server.is_enabled = step.source, server.is_enabled or step.semi_sync_replica
            server.acknowledges = server.is_enabled and step.starts_receiver
        elif step.kind in _DISCONNECTING:
            server.acknowledges = False
            if step.kind is StepKind.FORGET_SOURCE:
                server.source = NO_KEY
        elif step.kind is StepKind.SEMI_SYNC_REPLICA:
            server.is_enabled = step.options_as(SemiSyncOptions).enabled
        elif step.kind in (StepKind.START_REPLICATION, StepKind.RESTART_RECEIVER):
            server.acknowledges = server.is_enabled
        elif step.kind in (StepKind.RESTORE_THREADS, StepKind.RESTORE_SEMI_SYNC_REPLICA):
            server.acknowledges = before.semi_sync_replica_enabled and before.is_receiving

    def _apply_source_side(self, step: Step, server: _ServerModel) -> None:
        if step.semi_sync is not None:
            server.waits, server.wait_count = True, max(1, step.semi_sync.wait_count)
        if step.kind is StepKind.SWITCH:
            server.is_writable, self._servers[step.source].is_writable = True, False
        elif step.kind in (StepKind.MAKE_WRITABLE, StepKind.SET_READ_ONLY):
            server.is_writable = step.kind is StepKind.MAKE_WRITABLE
        elif step.kind in (StepKind.SEMI_SYNC_SOURCE_ON, StepKind.SEMI_SYNC_SOURCE_OFF):
            server.waits = step.kind is StepKind.SEMI_SYNC_SOURCE_ON
