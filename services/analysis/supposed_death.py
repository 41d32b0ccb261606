"""Simulates a server failure to predict the finding that the analysis would report."""

from __future__ import annotations

from msgspec.structs import replace

from services.analysis.policy import AnalysisPolicy
from services.analysis.report import ReplicationAnalysis, analyze_instances
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.tree import Topology

_CANNOT_CONNECT = 2003  # CR_CONN_HOST_ERROR


def finding_if_dead(
    key: InstanceKey, topology: Topology, policy: AnalysisPolicy
) -> ReplicationAnalysis | None:
    """Return the finding for a known server, assuming that it has died and its replicas have noticed.

    If the server is already dead, its last check is used as it is. Return None if the server is not analysed
    (``RecoveryIgnoreHostnameFilters``), or if its failure would cause no finding.
    """
    instance, cluster = topology.instances[key], topology.cluster_of(key)
    assert cluster is not None, f"{key} is in no cluster"
    replicas = topology.replicas_of(key)
    if not instance.last_check_outcome.is_connection_failure:
        instance = replace(
            instance,
            last_check_outcome=CheckOutcome.REFUSED,
            last_check_error="",
            is_last_check_valid=False,
            checked_at=topology.now,
        )
    replicas = tuple(_with_failed_io_thread(replica, topology.now) for replica in replicas)
    involved = {server.key: server for server in (*topology.instances_of(cluster), instance, *replicas)}
    simulated = Topology(involved, (cluster,), topology.now, topology.is_live)
    return next(iter(analyze_instances([instance], simulated, policy)), None)


def _with_failed_io_thread(replica: Instance, now: float) -> Instance:
    if not replica.is_last_check_valid or replica.receiver_state is not ThreadState.RUNNING:
        return replica
    return replace(
        replica, receiver_state=ThreadState.OTHER, last_io_errno=_CANNOT_CONNECT, checked_at=now, seen_at=now
    )
