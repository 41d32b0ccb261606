"""Adds the least harmful remedy to the findings about a master whose commits wait for a replica."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from services.analysis.codes import AnalysisCode
from services.analysis.finding import Finding
from services.model.advice import Command, Prose, joined
from services.model.channel import TOO_MANY_CONNECTIONS
from services.model.commit_wait import is_waiting_for_ack
from services.model.instance import Instance, ThreadState
from services.model.plurals import name_list
from services.planning.semi_sync.waiting_commits import (
    RECONNECT_REPLICAS,
    is_reachable_while_waiting,
    replicas_to_reconnect,
)

_Code = AnalysisCode
BLOCKED_CODES = frozenset(
    {
        _Code.ALL_MASTER_REPLICAS_NOT_REPLICATING,
        _Code.ALL_MASTER_REPLICAS_NOT_REPLICATING_OR_DEAD,
        _Code.LOCKED_SEMI_SYNC_MASTER,
        _Code.MASTER_CUT_OFF_FROM_REPLICAS,
        _Code.MASTER_SINGLE_REPLICA_NOT_REPLICATING,
        _Code.MASTER_WITH_STUCK_COMMITS,
        _Code.MASTER_WITH_TOO_MANY_CONNECTIONS,
        _Code.COMMITS_BLOCKED,
        _Code.UNREACHABLE_MASTER,
    }
)


def with_reconnect_remedy(
    findings: Sequence[Finding], master: Instance, servers: Sequence[Instance], *, is_automatic: bool
) -> Sequence[Finding]:
    """``is_automatic`` means that an unpaused ``DurabilityPolicy`` applies this remedy by itself."""
    if not findings or not master.semi_sync_master_enabled or not is_reachable_while_waiting(master):
        return findings
    waits, replicas = is_waiting_for_ack(master.commit_wait), replicas_to_reconnect(master, servers)
    retrying = [replica for replica in replicas if replica.receiver_state is not ThreadState.RUNNING]
    is_short = len(retrying) and master.semi_sync_master_clients < master.required_ack_count
    if not (replicas and (waits or is_short or (retrying and not master.is_last_check_valid))):
        return findings
    names = name_list([replica.key for replica in replicas])
    is_full = all(replica.last_io_errno == TOO_MANY_CONNECTIONS for replica in replicas)
    first = Prose(
        "run " if is_full else f"check that {names} can reach it, and run ",
        Command(RECONNECT_REPLICAS, master.key),
        ", as DurabilityPolicy does every few seconds while commits wait" if is_automatic else "",
    )
    return [
        replace(finding, remedy=joined((first, finding.remedy), "; otherwise, "))
        if finding.server == master.key and finding.code in BLOCKED_CODES
        else finding
        for finding in findings
    ]
