"""Builders for the analysis tests: healthy servers, faults to apply to them, and the resulting findings."""

from __future__ import annotations

import zlib
from collections.abc import Collection
from typing import Any

from services.analysis import AnalysisPolicy, ReplicationAnalysis, analyze
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.tree import ClusterIdentity, TreePolicy, derive

NOW = 1000.0

OK = {"last_check_outcome": CheckOutcome.OK, "last_check_partial_success": True}
LOST = {
    "last_check_outcome": CheckOutcome.REFUSED,
    "checked_at": NOW - 0.5,
    "last_check_partial_success": False,
}
DENIED = {**LOST, "last_check_outcome": CheckOutcome.DENIED, "last_check_error": "(1045) Access denied"}

RECEIVER_STOPPED = {"receiver_state": ThreadState.STOPPED, "last_io_errno": 0}
APPLIER_STOPPED = {"applier_state": ThreadState.STOPPED}
CANNOT_CONNECT = {
    "receiver_state": ThreadState.OTHER,
    "last_io_errno": 2003,
    "last_io_error": "Error reconnecting to source 'repl@m:3306'. Message: Can't connect to MySQL server",
}
SEMI_SYNC = {"semi_sync_master_enabled": True, "semi_sync_master_status": True}


def key(name: str) -> InstanceKey:
    return InstanceKey(name, 3306)


def server(name: str, source: str = "", *faults: dict[str, Any], **facts: Any) -> Instance:
    """Build a healthy server that was checked a second ago, then apply ``faults`` and ``facts`` to it."""
    healthy: dict[str, Any] = {
        **OK,
        "checked_at": NOW - 1,
        "seen_at": NOW - 2,
        "version": "8.4.3",
        "server_id": zlib.crc32(name.encode()),
        "binlog_format": "ROW",
        "log_bin_enabled": True,
        "log_replica_updates_enabled": True,
        "gtid_mode": "ON",
    }
    if source:
        healthy |= {
            "master_key": key(source),
            "receiver_state": ThreadState.RUNNING,
            "applier_state": ThreadState.RUNNING,
            "last_io_errno": 0,
            "using_oracle_gtid": True,
            "replication_lag_seconds": 0,
            "read_only": True,
        }
    for fault in faults:
        healthy |= fault
    return Instance(key=key(name), **{**healthy, **facts})


def findings(
    *servers: Instance,
    policy: AnalysisPolicy | None = None,
    identities: tuple[ClusterIdentity, ...] = (),
    failed_witnesses: Collection[InstanceKey] = (),
    include_no_problem: bool = False,
) -> tuple[ReplicationAnalysis, ...]:
    return analyze(
        derive(servers, identities, TreePolicy(), NOW),
        policy or AnalysisPolicy(),
        include_no_problem,
        failed_witnesses=failed_witnesses,
    )


def codes(*servers: Instance, policy: AnalysisPolicy | None = None) -> dict[str, str]:
    """Map the name of each server with a problem to its analysis code, ignoring structure warnings."""
    return {
        entry.analyzed_instance_key.hostname: entry.analysis.value
        for entry in findings(*servers, policy=policy)
        if entry.analysis.value != "NoProblem"
    }


def structure(*servers: Instance) -> dict[str, list[str]]:
    """Map the name of each server with structure warnings to their codes."""
    return {
        entry.analyzed_instance_key.hostname: [code.value for code in entry.structure_analysis]
        for entry in findings(*servers)
        if entry.structure_analysis
    }


def finding(name: str, *servers: Instance, **options: Any) -> ReplicationAnalysis:
    """Return the finding for one server, which must have one."""
    return next(
        entry for entry in findings(*servers, **options) if entry.analyzed_instance_key.hostname == name
    )
