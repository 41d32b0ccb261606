"""Detects a master that is up but unusable: commits hang, connections run out, or no replica can connect.

orchestrator has a less specific code for these failures, or none. The rules in this module run after its
table of problems, and replace only the codes listed in ``instead_of``. They require a live topology.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from services.analysis.codes import AnalysisCode, Emergency, RecoveryKind
from services.analysis.facts import Facts
from services.analysis.problems import Problem
from services.model.advice import Advice, Command, Prose
from services.model.channel import NETWORK_ERRNOS, TOO_MANY_CONNECTIONS
from services.model.commit_wait import WaitCause
from services.model.instance import ThreadState
from services.model.keys import InstanceKey
from services.model.plurals import pluralize

_Code = AnalysisCode
_UNSPECIFIC = frozenset({_Code.NO_PROBLEM, _Code.UNREACHABLE_MASTER})
_NOT_REPLICATING = frozenset(
    {_Code.ALL_MASTER_REPLICAS_NOT_REPLICATING, _Code.MASTER_SINGLE_REPLICA_NOT_REPLICATING}
)
_OR_DEAD = frozenset({_Code.ALL_MASTER_REPLICAS_NOT_REPLICATING_OR_DEAD, _Code.MASTER_SINGLE_REPLICA_DEAD})


@dataclass(frozen=True, slots=True)
class _Rule:
    problem: Problem
    reason: Callable[[Facts], Advice]
    """Returns the explanation and advice for the operator that is added to the observed facts."""
    instead_of: frozenset[AnalysisCode] = _UNSPECIFIC | _NOT_REPLICATING | _OR_DEAD


def _is_stuck(f: Facts, cause: WaitCause) -> bool:
    return f.is_master and _is_responding(f) and f.stuck is not None and f.stuck.cause is cause


def _is_responding(f: Facts) -> bool:
    return f.is_valid or f.answers_with_error


def _refuses_connections(f: Facts) -> bool:
    """Return whether the master refuses orchestray, a replica or any other client."""
    if not f.is_valid:
        refused = f.answers_with_error and f.instance.last_check_errno == TOO_MANY_CONNECTIONS
    else:
        refused = (
            f.instance.is_refusing_connections
            or f.instance.is_at_connection_limit
            or any(
                replica.is_last_check_valid
                and replica.receiver_state is not ThreadState.RUNNING
                and replica.last_io_errno == TOO_MANY_CONNECTIONS
                for replica in f.replicas
            )
        )
    return f.is_master and refused


def _connections_advice(f: Facts) -> Advice:
    fix = "raise max_connections, or kill connections"
    if f.instance.is_mariadb and f.instance.semi_sync_master_enabled:
        fix += ", but none that is committing, because that would confirm commits that no replica has"
    if f.is_valid:
        return Advice("", fix)
    cause = "orchestray cannot log in, because even the connection reserved for administrators is in use"
    if f.instance.admin_port:
        return Advice(cause, f"at its admin port {f.instance.admin_port}, {fix}")
    port = "extra_port" if f.instance.is_mariadb else "admin_address"
    return Advice(
        f"{cause}, and it has no admin port",
        f"from a session that is still open, {fix}; without one, stop it with kill -9 and start it again; "
        f"to prevent this, revoke SUPER and CONNECTION_ADMIN from applications, or set {port}",
    )


def _cut_off_advice(f: Facts) -> Advice:
    waiting = f.replicas[0].key
    return Advice(
        "",
        "check the network and the firewall between them, and the address that the replicas use; "
        "by default a replica retries only once a minute, so then run ",
        Command("restart-replica", waiting),
    )


def _is_cut_off(f: Facts) -> bool:
    """Return whether no replica can reach the master. Right after a restart, their errors are outdated."""
    return (
        f.is_reachable_master
        and not f.has_just_started
        and f.count_replicas > 0
        and all(
            replica.is_last_check_valid
            and replica.receiver_state is not ThreadState.RUNNING
            and replica.last_io_errno in NETWORK_ERRNOS
            for replica in f.replicas
        )
    )


def _waiters_text(f: Facts) -> str:
    return "" if f.stuck is None else pluralize(f.stuck.sessions, "connection waits", "connections wait")


def full_disk_remedy(master: InstanceKey) -> Prose:
    return Prose(
        "free space on the disk of its binary logs, and its commits continue within a minute; if you "
        "cannot, replace it, after which it needs a rebuild: ",
        Command("force-master-failover", master, "--accept-loss"),
    )


def _acknowledgement_advice(f: Facts) -> Advice:
    waiting = f"{_waiters_text(f)} for a semi-sync replica"
    disable = Prose("commit unprotected: ", Command("disable-semi-sync-master", f.instance.key))
    if not f.count_valid:
        return Advice(waiting, "start one, or ", disable)
    return Advice(
        waiting,
        "check the replicas' disks and network; a healthy replica never acknowledges a commit that "
        "it had before it connected, so in that case briefly ",
        disable,
    )


def _lock_advice(f: Facts) -> Advice:
    cause = f"{_waiters_text(f)} for a backup lock or FLUSH TABLES WITH READ LOCK"
    holder = f.stuck and f.stuck.holder
    if not holder:
        return Advice(cause, "wait for its release, or kill the connection that holds it")
    if not holder.session:
        return Advice(
            f"{cause}; its holder is among {holder.text}", "wait for its release, or kill the holder"
        )
    return Advice(
        f"{cause}, behind {holder.text}", f"wait for it, or run KILL {holder.session} on {f.instance.key}"
    )


_STUCK = Problem(
    _Code.MASTER_WITH_STUCK_COMMITS,
    lambda f: _is_stuck(f, WaitCause.SERVER),
    "The master is up, but its commits hang",
    is_detected=True,
    recovery=RecoveryKind.LIVING_MASTER,
)

_FULL_DISK = replace(
    _STUCK,
    condition=lambda f: _is_stuck(f, WaitCause.SERVER) and f.stuck is not None and f.stuck.is_disk_full,
    description="The master's disk is full, so its commits hang",
    # Only MariaDB reports this. It counts the transactions that it could not write, so no replica can catch
    # up. Killing their sessions would tear its binary log, and break the replicas.
    recovery=RecoveryKind.NONE,
)

_RULES = (
    _Rule(_FULL_DISK, lambda f: Advice(f"{_waiters_text(f)} in COMMIT", full_disk_remedy(f.instance.key))),
    _Rule(
        _STUCK,
        lambda f: Advice(
            f"{_waiters_text(f)} in COMMIT, and no transaction has completed meanwhile: the disk is "
            "full or stalled, or a transaction is very large",
            "check the master's disks, and free space on a full one; then read its error log",
        ),
    ),
    _Rule(
        replace(
            _STUCK,
            condition=lambda f: _is_stuck(f, WaitCause.ACKNOWLEDGEMENT),
            description="The master is up, but its commits are stuck waiting for a semi-sync acknowledgement",
            recovery=RecoveryKind.NONE,
        ),
        _acknowledgement_advice,
    ),
    _Rule(
        replace(
            _STUCK,
            condition=lambda f: _is_stuck(f, WaitCause.READ_LOCK),
            description="The master is up, but its writes wait for a global read lock",
            recovery=RecoveryKind.NONE,
        ),
        _lock_advice,
    ),
    _Rule(
        Problem(
            _Code.MASTER_WITH_TOO_MANY_CONNECTIONS,
            _refuses_connections,
            "The master is up, but refuses new connections, because all are in use",
            is_detected=True,
            recovery=RecoveryKind.LIVING_MASTER,
        ),
        _connections_advice,
    ),
    _Rule(
        Problem(
            _Code.MASTER_CUT_OFF_FROM_REPLICAS,
            _is_cut_off,
            "The master and its replicas can be reached, but no replica can connect to the master",
            emergency=Emergency.REREAD_MASTER,
            is_detected=True,
            recovery=RecoveryKind.LIVING_MASTER,
        ),
        _cut_off_advice,
        instead_of=_NOT_REPLICATING,
    ),
)
LIVING_MASTER_PROBLEMS = tuple(rule.problem for rule in _RULES)


def refine_problem(found: Problem, facts: Facts) -> Problem:
    """Return a more specific problem than ``found`` if one of these rules matches, otherwise ``found``."""
    for rule in _RULES:
        if found.code in rule.instead_of and rule.problem.condition(facts):
            return replace(rule.problem, facts=(rule.reason(facts),))
    return found
