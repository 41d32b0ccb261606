"""Builds the verdict of a cluster from its servers."""

import pickle

from services.analysis import analyze
from services.analysis.families import families_of
from services.model.instance import CheckOutcome, ThreadState
from services.model.records.recoveries import OPERATION, AnalysisEntry, Recovery
from services.model.topology.tree import ClusterIdentity, TreePolicy, derive
from services.node.verdicts import remedy_checker, running_changes, verdict_of
from services.policies.analysis import analysis_policy
from services.recovery.failover.outlook import RecoveryBlockers, build_outlook, simulate_master_failure
from tests.support.findings import commands_in
from tests.unit.actors.findings_harness import UTC
from tests.unit.api.memory_node import NOW, R1, R2, M, master, replica, settings

DOWN = {"last_check_outcome": CheckOutcome.REFUSED}
STOPPED = {"applier_state": ThreadState.STOPPED, "replication_lag_seconds": None}
DUPLICATE = {**STOPPED, "last_sql_errno": 1062, "last_sql_error": "Duplicate entry '1' for key 't.PRIMARY'"}
DOWNTIME = {"is_downtimed": True, "downtime_reason": "patching"}
ACKS = {"semi_sync_available": True, "semi_sync_replica_enabled": True, "semi_sync_replica_status": True}


def verdict(*servers, deposed=(), recoveries=(), off=(), **keys):
    """Return the checked findings of the first server's cluster."""
    configured = settings(**{"RecoverMasterClusterFilters": ["*"], **keys})
    identity = ClusterIdentity(id="c", master_key=servers[0].key, deposed=frozenset(deposed))
    topology, policy = derive(servers, [identity], TreePolicy(), NOW), analysis_policy(configured)
    (family,) = families_of(topology)
    holding = RecoveryBlockers(acting="me", recoveries=recoveries, off=off)
    outlook = build_outlook(
        simulate_master_failure(family.cluster, topology, configured), configured, holding
    )
    entries = {entry.analyzed_instance_key: entry for entry in analyze(topology, policy)}
    judged = verdict_of(family, topology, entries, policy, outlook=outlook, running=running_changes(holding))
    findings = list(map(remedy_checker(family, topology, configured, entries).checked, judged.troubles))
    for finding in findings:
        assert commands_in(pickle.loads(pickle.dumps(finding)).remedy) == commands_in(finding.remedy)
    return findings


def trio(top=None, first=None, **second):
    return master(M, **top or {}), replica(R1, M, **first or {}), replica(R2, M, **second)


def codes(findings):
    return [(finding.code, finding.server) for finding in findings]


def running(name, key, kind=OPERATION):
    entry = AnalysisEntry(analyzed_instance_key=key, analysis=name, cluster_name=str(M), cluster_id="c")
    return [
        Recovery(
            uid="1:a",
            analysis_entry=entry,
            type=name,
            recovery_type=kind,
            term=0,
            recovery_start_timestamp=UTC,
        )
    ]
