"""Failures of a master that lives: stuck commits, no free connection, no replica that reaches it.

For these orchestrator has a vaguer code, or none. The rows here are tried after its table of problems, and
hold only ``instead_of`` what that gives. They need facts that only a live topology has.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from services.analysis.codes import AnalysisCode, Emergency, RecoveryKind
from services.analysis.facts import Facts
from services.analysis.problems import Problem
from services.model.commit_wait import WaitCause
from services.model.instance import ThreadState
from services.model.network_errors import NETWORK_ERRNOS
from services.model.plurals import many

__all__ = ["LIVING_MASTER_PROBLEMS", "more_exact"]

_Code = AnalysisCode
_TOO_MANY_CONNECTIONS = 1040  # 1203 and 1226 are limits of one account: others may still connect
_VAGUE = frozenset({_Code.NO_PROBLEM, _Code.UNREACHABLE_MASTER})
_NOT_REPLICATING = frozenset(
    {_Code.ALL_MASTER_REPLICAS_NOT_REPLICATING, _Code.MASTER_SINGLE_REPLICA_NOT_REPLICATING}
)
_OR_DEAD = frozenset({_Code.ALL_MASTER_REPLICAS_NOT_REPLICATING_OR_DEAD, _Code.MASTER_SINGLE_REPLICA_DEAD})


@dataclass(frozen=True, slots=True)
class _Row:
    problem: Problem
    instead_of: frozenset[AnalysisCode]
    reason: Callable[[Facts], str]
    """Beside what was seen of the server: what follows from it for an operator."""


def _is_stuck(f: Facts, cause: WaitCause) -> bool:
    return f.is_master and _answers(f) and f.stuck is not None and f.stuck.cause is cause


def _answers(f: Facts) -> bool:
    return f.is_valid or f.answers_with_error


def _refuses_connections(f: Facts) -> bool:
    """Us, a replica, or others: those MariaDB does not count."""
    if not f.is_valid:
        refused = f.answers_with_error and f.instance.last_check_errno == _TOO_MANY_CONNECTIONS
    else:
        refused = f.instance.is_refusing_connections or any(
            one.is_last_check_valid
            and one.receiver_state is not ThreadState.RUNNING
            and one.last_io_errno == _TOO_MANY_CONNECTIONS
            for one in f.replicas
        )
    return f.is_master and refused


def _is_cut_off(f: Facts) -> bool:
    """Not just after its start: until their next attempt, receivers still show that they found it dead."""
    return (
        f.is_seen_master
        and not f.has_just_started
        and f.count_replicas > 0
        and all(
            one.is_last_check_valid
            and one.receiver_state is not ThreadState.RUNNING
            and one.last_io_errno in NETWORK_ERRNOS
            for one in f.replicas
        )
    )


def _waiting(f: Facts) -> str:
    return "" if f.stuck is None else many(f.stuck.sessions, "connection waits", "connections wait")


_STUCK = Problem(
    _Code.MASTER_WITH_STUCK_COMMITS,
    lambda f: _is_stuck(f, WaitCause.SERVER),
    "The master is up, but its commits hang",
    is_detected=True,
    recovery=RecoveryKind.LIVING_MASTER,
)

_ROWS = (
    _Row(
        _STUCK,
        _VAGUE | _NOT_REPLICATING | _OR_DEAD,
        lambda f: (
            f"{_waiting(f)} in their commits, and no transaction was added meanwhile: its disk is full or "
            "hangs, or a transaction is very large; its error log says which"
        ),
    ),
    _Row(
        replace(
            _STUCK,
            condition=lambda f: _is_stuck(f, WaitCause.ACKNOWLEDGEMENT),
            description="The master is up, but its commits wait for an acknowledgement that does not come",
            recovery=RecoveryKind.NONE,
        ),
        _VAGUE | _NOT_REPLICATING | _OR_DEAD,
        lambda f: (
            f"{_waiting(f)} for a semi-sync replica: check the disks and the network of the replicas, or "
            "enable semi-sync on another one"
        ),
    ),
    _Row(
        replace(
            _STUCK,
            condition=lambda f: _is_stuck(f, WaitCause.READ_LOCK),
            description="The master is up, but its writes wait for a global read lock",
            recovery=RecoveryKind.NONE,
        ),
        _VAGUE | _NOT_REPLICATING | _OR_DEAD,
        lambda f: (
            f"{_waiting(f)} for the lock of a backup or of FLUSH TABLES WITH READ LOCK: wait for it, or "
            "kill the connection that holds it"
        ),
    ),
    _Row(
        Problem(
            _Code.MASTER_WITH_TOO_MANY_CONNECTIONS,
            _refuses_connections,
            "The master is up, but refuses new connections, because all are in use",
            is_detected=True,
            recovery=RecoveryKind.LIVING_MASTER,
        ),
        _VAGUE | _NOT_REPLICATING | _OR_DEAD,
        lambda f: "raise max_connections, or kill connections",
    ),
    _Row(
        Problem(
            _Code.MASTER_CUT_OFF_FROM_REPLICAS,
            _is_cut_off,
            "The master and its replicas can be reached, but no replica can connect to the master",
            emergency=Emergency.REREAD_MASTER,
            is_detected=True,
            recovery=RecoveryKind.LIVING_MASTER,
        ),
        _NOT_REPLICATING,
        lambda f: "check the network and the firewall between them, and the address that the replicas use",
    ),
)
LIVING_MASTER_PROBLEMS = tuple(row.problem for row in _ROWS)


def more_exact(found: Problem, facts: Facts) -> Problem:
    """``found``, or what these rows have instead."""
    for row in _ROWS:
        if found.code in row.instead_of and row.problem.condition(facts):
            return replace(row.problem, facts=(row.reason(facts),))
    return found
