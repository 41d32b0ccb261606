"""Builders for the recovery tests: the view of a cluster with a dead master, and its preconditions."""

from __future__ import annotations

from dataclasses import replace

from services.analysis import AnalysisPolicy, analyze
from services.changes.cluster_view import ClusterView
from services.config import from_mapping
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.tree import ClusterIdentity, TreePolicy, derive
from services.recovery.preconditions import Preconditions

MASTER, REPLICA = InstanceKey("db1", 3306), InstanceKey("db2", 3306)


def view_of(**changes: object) -> ClusterView:
    dead = Instance(
        key=MASTER,
        last_check_outcome=CheckOutcome.REFUSED,
        checked_at=99.0,
        seen_at=90.0,
        replicas=(REPLICA,),
    )
    replica = Instance(
        key=REPLICA,
        master_key=MASTER,
        using_oracle_gtid=True,
        receiver_state=ThreadState.OTHER,
        applier_state=ThreadState.RUNNING,
        last_io_errno=2003,
        last_check_outcome=CheckOutcome.OK,
        checked_at=99.0,
        seen_at=99.0,
    )
    identity = ClusterIdentity(id="c1", master_key=MASTER)
    replica = replace(replica, **changes)  # type: ignore[arg-type]
    topology = derive([dead, replica], [identity], TreePolicy(), 100.0)
    [cluster] = topology.clusters
    findings = tuple(
        f for f in analyze(topology, AnalysisPolicy(), 100.0) if f.analyzed_instance_key == MASTER
    )
    return ClusterView(cluster=cluster, instances=topology.instances_of(cluster), findings=findings)


def checks_with(**settings: object) -> Preconditions:
    values = {"BackendDB": "sqlite", "SQLite3DataFile": "/tmp/x.db", "RecoverMasterClusterFilters": ["*"]}
    loaded = from_mapping({**values, **settings})
    checks = Preconditions(lambda: loaded.settings)
    checks.recoveries_enabled = True
    return checks


def why_not(checks: Preconditions, view: ClusterView) -> str:
    why = checks.why_not(view, view.findings[0])
    return str(why) if why is not None else ""
