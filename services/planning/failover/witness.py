"""Chooses the witnesses of an unresponsive master: replicas whose IO thread is restarted to test it.

A hung master or a lost host leaves its connections open. Until ``replica_net_timeout`` expires, its replicas
cannot tell it from an idle master. A single replica that fails to reconnect may have a network problem of its
own, so every replica is a witness. These replicas are observed, but not restarted:

- a MariaDB replica whose SQL thread is stopped, because the restart would discard its relay log;
- a replica that does not store its login, because it could not reconnect even to a master that is up;
- a required semi-sync replica of a master that has no semi-sync timeout, but falls back to asynchronous
  replication as soon as too few replicas are connected.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.receiver_restarts import lacks_stored_login
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from services.planning.eligibility import promotion_rule_rank
from services.planning.frozen_cluster import acknowledges


@dataclass(frozen=True, slots=True)
class Witness:
    replica: Instance
    obstacle: str = ""
    """The reason why the replica's IO thread must not be restarted, or "" if it may be."""


def choose_witnesses(master: Instance, replicas: Sequence[Instance]) -> tuple[Witness, ...]:
    """Return the reachable replicas with a started IO thread, the least disruptive to restart first."""
    started = [
        replica
        for replica in replicas
        if replica.is_last_check_valid and replica.receiver_state in (ThreadState.RUNNING, ThreadState.OTHER)
    ]
    started.sort(key=lambda peer: (_is_connected(peer), not acknowledges(peer), _rank(peer)), reverse=True)
    connected = sum(_is_connected(replica) and replica.semi_sync_replica_status for replica in started)
    spare = min(connected, master.semi_sync_master_clients) - master.required_ack_count
    witnesses = []
    for replica in started:
        obstacle = ""
        if replica.is_mariadb and replica.applier_state is not ThreadState.RUNNING:
            obstacle = "its SQL thread is stopped, so a restart would discard its relay log"
        elif lacks_stored_login(replica, master):
            obstacle = "its login is not stored, so a restart would stop its replication"
        elif acknowledges(replica) and _needs_connected_replicas(master):
            spare -= 1
            if spare < 0:
                obstacle = "a restart would make the master fall back to asynchronous replication"
        witnesses.append(Witness(replica, obstacle))
    return tuple(sorted(witnesses, key=lambda witness: bool(witness.obstacle)))


def _is_connected(replica: Instance) -> bool:
    return replica.receiver_state is ThreadState.RUNNING


def _needs_connected_replicas(master: Instance) -> bool:
    """Return whether even a brief reconnect could end the lossless guarantee. A finite timeout gives none."""
    unlimited = master.semi_sync_master_timeout_ms >= LOSSLESS_TIMEOUT_MS
    return master.semi_sync_master_enabled and unlimited and not master.semi_sync_master_wait_no_replica


def _rank(replica: Instance) -> tuple[int, InstanceKey]:
    """Return a sort key that is lowest for the replica most likely to be promoted."""
    return promotion_rule_rank(replica), replica.key
