"""Chooses the witnesses of a silent master: replicas whose IO thread is restarted to see if it connects.

A hung master, or one whose host is lost, leaves its connections open: its replicas notice nothing for
``replica_net_timeout``, and an idle master looks the same to them. One replica that cannot reconnect may only
have lost its own link, so every replica is a witness. Two kinds are only watched, not restarted:

- a MariaDB replica whose SQL thread is stopped, because the restart would discard its relay log;
- a replica that a master without a semi-sync timeout needs, if that master falls back to asynchronous
  replication as soon as too few replicas are connected.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from services.planning.eligibility import rule_order

__all__ = ["Witness", "choose_witnesses"]


@dataclass(frozen=True, slots=True)
class Witness:
    replica: Instance
    obstacle: str = ""
    """Why its IO thread must not be restarted; "" if it may be."""


def choose_witnesses(master: Instance, replicas: Sequence[Instance]) -> tuple[Witness, ...]:
    """The reachable replicas with a started IO thread. The one that is cheapest to restart comes first."""
    started = [
        one
        for one in replicas
        if one.is_last_check_valid and one.receiver_state in (ThreadState.RUNNING, ThreadState.OTHER)
    ]
    started.sort(key=lambda one: (_is_connected(one), not _acknowledges(one), _lateness(one)), reverse=True)
    connected = sum(_is_connected(one) and one.semi_sync_replica_status for one in started)
    spare = min(connected, master.semi_sync_master_clients) - master.awaited_acknowledgements
    witnesses = []
    for one in started:
        obstacle = ""
        if one.is_mariadb and one.applier_state is not ThreadState.RUNNING:
            obstacle = "its SQL thread is stopped, so a restart would discard its relay log"
        elif _acknowledges(one) and _needs_connected_replicas(master):
            spare -= 1
            if spare < 0:
                obstacle = "a restart would make the master fall back to asynchronous replication"
        witnesses.append(Witness(one, obstacle))
    return tuple(sorted(witnesses, key=lambda witness: bool(witness.obstacle)))


def _is_connected(replica: Instance) -> bool:
    return replica.receiver_state is ThreadState.RUNNING


def _acknowledges(replica: Instance) -> bool:
    return replica.semi_sync_replica_enabled or replica.semi_sync_replica_status


def _needs_connected_replicas(master: Instance) -> bool:
    """With a finite timeout there is no guarantee that a reconnect of some milliseconds could end."""
    unlimited = master.semi_sync_master_timeout_ms >= LOSSLESS_TIMEOUT_MS
    return master.semi_sync_master_enabled and unlimited and not master.semi_sync_master_wait_no_replica


def _lateness(replica: Instance) -> tuple[int, InstanceKey]:
    """How late it would be promoted."""
    return rule_order(replica), replica.key
