"""The table of problems that the analysis can detect.

Rows are evaluated from the top, and the first match wins. The order is the same as in orchestrator, because
scripts and operators rely on it.

There is one addition. Rows marked ``is_doubted`` assume that a server is dead. If the last check received an
error packet ("too many connections", "access denied", "host is blocked"), or a greeting after which TLS or
authentication could not be negotiated, the server is up, and is reported as unreachable instead.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from services.analysis.codes import AnalysisCode, Emergency, Evidence, RecoveryKind
from services.analysis.facts import Facts
from services.model.advice import Advice


@dataclass(frozen=True, slots=True)
class Problem:
    """One row of the table: an analysis code, the condition that triggers it, and the reaction to it."""

    code: AnalysisCode
    condition: Callable[[Facts], bool]
    description: str
    emergency: Emergency = Emergency.NONE
    is_detected: bool = False
    """Whether a failure detection is recorded and ``OnFailureDetectionProcesses`` are run."""
    recovery: RecoveryKind = RecoveryKind.NONE
    evidence: Evidence = Evidence.CONDITION
    is_doubted: bool = False
    """Whether the row is overruled when the server responds, even if only with an error."""
    is_skipped_with_replicas: bool = False
    """Whether automatic recovery is skipped while all replicas are downtimed."""
    obstacles: tuple[str, ...] = ()
    """The reasons why this problem has no recovery."""
    facts: tuple[Advice, ...] = ()
    """Explanations for operators, in addition to the facts observed on the server."""


_Code = AnalysisCode

NO_PROBLEM = Problem(_Code.NO_PROBLEM, lambda f: True, "")


def _is_semi_sync_master(f: Facts) -> bool:
    return f.is_master and f.instance.semi_sync_master_enabled and f.instance.semi_sync_master_status


def _too_few_semi_sync_clients(f: Facts) -> bool:
    is_short = 0 < f.instance.required_ack_count > f.instance.semi_sync_master_clients
    return _is_semi_sync_master(f) and is_short and not f.locks_out_replicas


def _too_many_semi_sync_clients(f: Facts) -> bool:
    return (
        f.enforce_exact_semi_sync
        and _is_semi_sync_master(f)
        and 0 < f.instance.required_ack_count < f.instance.semi_sync_master_clients
    )


_UNREACHABLE_MASTER = Problem(
    _Code.UNREACHABLE_MASTER,
    lambda f: f.is_unreachable_master and not f.instance.last_check_partial_success and f.any_replicating,
    "The master cannot be checked, but it has replicas that are still replicating",
    emergency=Emergency.REREAD_MASTER_AND_REPLICAS,
    is_detected=True,
)

_MASTER_PROBLEMS = (
    Problem(
        _Code.DEAD_MASTER_WITHOUT_REPLICAS,
        lambda f: f.is_unreachable_master and f.count_replicas == 0,
        "The master cannot be reached and has no replica",
        is_doubted=True,
    ),
    Problem(
        _Code.DEAD_MASTER,
        lambda f: f.is_unreachable_master and f.all_valid and f.none_replicating,
        "The master cannot be reached and none of its replicas is replicating",
        is_detected=True,
        recovery=RecoveryKind.DEAD_MASTER,
        evidence=Evidence.DEATH,
        is_doubted=True,
    ),
    Problem(
        _Code.DEAD_MASTER_AND_REPLICAS,
        lambda f: f.is_unreachable_master and f.count_replicas > 0 and f.count_valid == 0,
        "Neither the master nor any of its replicas can be reached",
        emergency=Emergency.REREAD_SOURCE,
        is_detected=True,
        is_doubted=True,
        obstacles=("no reachable replica is available for promotion",),
    ),
    Problem(
        _Code.DEAD_MASTER_AND_SOME_REPLICAS,
        lambda f: f.is_unreachable_master and f.some_valid and f.none_replicating,
        "The master and some of its replicas cannot be reached; none of the others is replicating",
        is_detected=True,
        recovery=RecoveryKind.DEAD_MASTER,
        evidence=Evidence.DEATH,
        is_doubted=True,
    ),
    Problem(
        _Code.UNREACHABLE_MASTER_WITH_LAGGING_REPLICAS,
        lambda f: f.is_unreachable_master and f.all_lagging and f.any_replicating,
        "The master cannot be checked and all its replicas lag",
        emergency=Emergency.RESTART_RECEIVERS,
        is_detected=True,
        is_doubted=True,
    ),
    _UNREACHABLE_MASTER,
    Problem(
        _Code.UNREACHABLE_MASTER,
        lambda f: (
            f.is_unreachable_master
            and f.instance.last_check_partial_success
            and f.count_failing > 0
            and f.any_replicating
        ),
        "The master responds only partly, and some of its replicas cannot connect to it",
        emergency=Emergency.REREAD_MASTER_AND_REPLICAS,
        is_detected=True,
    ),
    Problem(
        _Code.LOCKED_SEMI_SYNC_MASTER,
        lambda f: _too_few_semi_sync_clients(f) and f.is_stale,
        "The master waits for acknowledgements of more semi-sync replicas than it has",
        is_detected=True,
        recovery=RecoveryKind.LOCKED_SEMI_SYNC,
    ),
    Problem(
        _Code.LOCKED_SEMI_SYNC_MASTER_HYPOTHESIS,
        _too_few_semi_sync_clients,
        "The master has fewer semi-sync replicas than it waits for; its writes may be blocked",
        emergency=Emergency.RECORD_COORDINATES,
    ),
    Problem(
        _Code.MASTER_WITH_TOO_MANY_SEMI_SYNC_REPLICAS,
        _too_many_semi_sync_clients,
        "The master has more semi-sync replicas than it waits for",
        is_detected=True,
        recovery=RecoveryKind.EXACT_SEMI_SYNC,
    ),
    Problem(
        _Code.NO_WRITEABLE_MASTER,
        lambda f: (
            f.recover_non_writeable_master
            and f.is_reachable_master
            and f.instance.read_only
            and f.any_replicating
        ),
        "The master has replicas and is read-only",
        is_detected=True,
        recovery=RecoveryKind.SET_WRITEABLE,
    ),
    Problem(
        _Code.MASTER_SINGLE_REPLICA_NOT_REPLICATING,
        lambda f: (
            f.is_reachable_master and f.count_replicas == 1 and f.count_valid == 1 and f.none_replicating
        ),
        "The only replica of the master is not replicating",
    ),
    Problem(
        _Code.MASTER_SINGLE_REPLICA_DEAD,
        lambda f: f.is_reachable_master and f.count_replicas == 1 and f.count_valid == 0,
        "The only replica of the master cannot be reached",
        is_skipped_with_replicas=True,
    ),
    Problem(
        _Code.ALL_MASTER_REPLICAS_NOT_REPLICATING,
        lambda f: f.is_reachable_master and f.count_replicas > 1 and f.all_valid and f.none_replicating,
        "The master can be reached, but none of its replicas is replicating",
        emergency=Emergency.REREAD_MASTER,
        is_detected=True,
        is_skipped_with_replicas=True,
    ),
    Problem(
        _Code.ALL_MASTER_REPLICAS_NOT_REPLICATING_OR_DEAD,
        lambda f: f.is_reachable_master and f.count_replicas > 1 and f.some_valid and f.none_replicating,
        "The master can be reached, but its replicas are unreachable or not replicating",
        emergency=Emergency.REREAD_MASTER,
        is_detected=True,
        is_skipped_with_replicas=True,
    ),
)

_UNREACHABLE_CO_MASTER = Problem(
    _Code.UNREACHABLE_CO_MASTER,
    lambda f: f.is_unreachable_co_master and not f.instance.last_check_partial_success and f.any_replicating,
    "The co-master cannot be checked, but it has replicas that are still replicating",
)

_CO_MASTER_PROBLEMS = (
    Problem(
        _Code.DEAD_CO_MASTER,
        lambda f: f.is_unreachable_co_master and f.count_replicas > 0 and f.all_valid and f.none_replicating,
        "The co-master cannot be reached and none of its replicas is replicating",
        is_detected=True,
        recovery=RecoveryKind.DEAD_CO_MASTER,
        evidence=Evidence.DEATH,
        is_doubted=True,
    ),
    Problem(
        _Code.DEAD_CO_MASTER_AND_SOME_REPLICAS,
        lambda f: f.is_unreachable_co_master and f.some_valid and f.none_replicating,
        "The co-master and some of its replicas cannot be reached; none of the others is replicating",
        is_detected=True,
        recovery=RecoveryKind.DEAD_CO_MASTER,
        evidence=Evidence.DEATH,
        is_doubted=True,
    ),
    _UNREACHABLE_CO_MASTER,
    Problem(
        _Code.ALL_CO_MASTER_REPLICAS_NOT_REPLICATING,
        lambda f: f.is_reachable_co_master and f.count_replicas > 0 and f.none_replicating,
        "The co-master can be reached, but none of its replicas is replicating",
        is_skipped_with_replicas=True,
    ),
)

_UNREACHABLE_INTERMEDIATE_MASTER = Problem(
    _Code.UNREACHABLE_INTERMEDIATE_MASTER,
    lambda f: (
        f.is_unreachable_intermediate and not f.instance.last_check_partial_success and f.any_replicating
    ),
    "The intermediate master cannot be checked, but it has replicas that are still replicating",
)

_INTERMEDIATE_MASTER_PROBLEMS = (
    Problem(
        _Code.DEAD_INTERMEDIATE_MASTER_WITH_SINGLE_REPLICA_FAILING_TO_CONNECT,
        lambda f: (
            f.is_unreachable_intermediate
            and f.count_replicas == 1
            and f.count_valid == 1
            and f.count_failing == 1
            and f.none_replicating
        ),
        "The intermediate master cannot be reached, and its only replica cannot connect to it",
        is_detected=True,
        recovery=RecoveryKind.DEAD_INTERMEDIATE_MASTER,
        evidence=Evidence.DEATH,
        is_doubted=True,
        is_skipped_with_replicas=True,
    ),
    Problem(
        _Code.DEAD_INTERMEDIATE_MASTER_WITH_SINGLE_REPLICA,
        lambda f: (
            f.is_unreachable_intermediate
            and f.count_replicas == 1
            and f.count_valid == 1
            and f.none_replicating
        ),
        "The intermediate master cannot be reached, and its only replica is not replicating",
        is_doubted=True,
        is_skipped_with_replicas=True,
    ),
    Problem(
        _Code.DEAD_INTERMEDIATE_MASTER,
        lambda f: (
            f.is_unreachable_intermediate and f.count_replicas > 1 and f.all_valid and f.none_replicating
        ),
        "The intermediate master cannot be reached and none of its replicas is replicating",
        is_detected=True,
        recovery=RecoveryKind.DEAD_INTERMEDIATE_MASTER,
        evidence=Evidence.DEATH,
        is_doubted=True,
    ),
    Problem(
        _Code.DEAD_INTERMEDIATE_MASTER_AND_SOME_REPLICAS,
        lambda f: f.is_unreachable_intermediate and f.some_valid and f.none_replicating,
        "The intermediate master and some of its replicas cannot be reached; no other is replicating",
        is_detected=True,
        recovery=RecoveryKind.DEAD_INTERMEDIATE_MASTER,
        evidence=Evidence.DEATH,
        is_doubted=True,
        is_skipped_with_replicas=True,
    ),
    Problem(
        _Code.DEAD_INTERMEDIATE_MASTER_AND_REPLICAS,
        lambda f: f.is_unreachable_intermediate and f.count_replicas > 0 and f.count_valid == 0,
        "Neither the intermediate master nor any of its replicas can be reached",
        is_detected=True,
        is_doubted=True,
        is_skipped_with_replicas=True,
    ),
    Problem(
        _Code.UNREACHABLE_INTERMEDIATE_MASTER_WITH_LAGGING_REPLICAS,
        lambda f: f.is_unreachable_intermediate and f.all_lagging and f.any_replicating,
        "The intermediate master cannot be checked and all its replicas lag",
        emergency=Emergency.RESTART_RECEIVERS,
        is_detected=True,
        is_doubted=True,
    ),
    _UNREACHABLE_INTERMEDIATE_MASTER,
    Problem(
        _Code.ALL_INTERMEDIATE_MASTER_REPLICAS_FAILING_TO_CONNECT_OR_DEAD,
        lambda f: (
            f.is_reachable_intermediate
            and f.count_replicas > 1
            and f.none_replicating
            and f.count_failing > 0
            and f.count_failing == f.count_valid
        ),
        "The intermediate master can be reached, but all its replicas are unreachable or cannot connect",
        is_detected=True,
        recovery=RecoveryKind.DEAD_INTERMEDIATE_MASTER,
        evidence=Evidence.RECEIVERS,
        is_skipped_with_replicas=True,
    ),
    Problem(
        _Code.ALL_INTERMEDIATE_MASTER_REPLICAS_NOT_REPLICATING,
        lambda f: (
            f.is_reachable_intermediate and f.count_replicas > 0 and f.count_valid > 0 and f.none_replicating
        ),
        "The intermediate master can be reached, but none of its replicas is replicating",
        is_skipped_with_replicas=True,
    ),
)

_REPLICA_PROBLEMS = (
    Problem(
        _Code.BINLOG_SERVER_FAILING_TO_CONNECT_TO_MASTER,
        lambda f: f.is_binlog_server and f.is_failing_to_connect,
        "The binlog server cannot connect to its master",
    ),
    Problem(
        _Code.FIRST_TIER_REPLICA_FAILING_TO_CONNECT_TO_MASTER,
        lambda f: f.instance.replication_depth == 1 and f.is_failing_to_connect,
        "A direct replica of the cluster's master cannot connect to it",
        emergency=Emergency.REREAD_SOURCE,
    ),
)

_GROUP_PROBLEMS = (
    Problem(
        _Code.DEAD_REPLICATION_GROUP_MEMBER_WITH_REPLICAS,
        lambda f: not f.is_valid and f.count_replicas > 0 and f.none_replicating,
        "The group member cannot be reached and none of its replicas is replicating",
        is_detected=True,
        recovery=RecoveryKind.DEAD_GROUP_MEMBER,
        evidence=Evidence.DEATH,
    ),
)

PROBLEMS = (*_MASTER_PROBLEMS, *_CO_MASTER_PROBLEMS, *_INTERMEDIATE_MASTER_PROBLEMS, *_REPLICA_PROBLEMS)
"""The problems of servers outside Group Replication, in the order of evaluation."""


def match_problem(facts: Facts) -> Problem:
    rows = _GROUP_PROBLEMS if facts.is_group_member else PROBLEMS
    problem = next((row for row in rows if row.condition(facts)), NO_PROBLEM)
    # Without a replica, waiting commits fill a master and stall its polls. No recovery depends on this.
    is_waiting = facts.is_master and not facts.count_valid and facts.instance.may_be_waiting_for_ack
    return (
        _as_unreachable(facts) if problem.is_doubted and (facts.answers_with_error or is_waiting) else problem
    )


def _as_unreachable(facts: Facts) -> Problem:
    if facts.is_master:
        row = _UNREACHABLE_MASTER
    else:
        row = _UNREACHABLE_CO_MASTER if facts.is_co_master else _UNREACHABLE_INTERMEDIATE_MASTER
    return replace(row, description="The server is up, but its check fails with an error")


def as_disputed(problem: Problem, facts: Sequence[str]) -> Problem:
    """Turn a dead master problem into ``DisputedMaster``, for use when no raft majority confirms it.

    ``facts`` lists each member's observation. A disputed master is not recovered, only polled again.
    """
    if problem.recovery not in (RecoveryKind.DEAD_MASTER, RecoveryKind.DEAD_CO_MASTER):
        return problem
    return Problem(
        _Code.DISPUTED_MASTER,
        problem.condition,
        f"{problem.code} as seen from this node, but no raft majority confirms it: {'; '.join(facts)}",
        emergency=Emergency.REREAD_MASTER_AND_REPLICAS,
        is_detected=True,
        facts=tuple(map(Advice, facts)),
    )
