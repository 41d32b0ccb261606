"""Decides whether a problem is actionable, and lists the supporting facts.

An analysis code is derived from polls of many servers at slightly different times. A server that appears to
be dead therefore causes no change until all of these conditions hold:

1. A new connection to the server was refused or timed out. Any response proves that the server is up.
2. A replica that was polled after the server's last response reports a network error in its IO thread, or a
   witness test failed: a replica's IO thread was restarted and could not reconnect.
3. No reachable replica is connected to the server. This is waived after a failed witness test
   (`services.recovery.silent_master.silence`), because IO threads do not notice that their source hangs.

A replica poll that is older than the source's last response says nothing about a later failure.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from services.analysis.codes import Evidence, RecoveryKind
from services.analysis.facts import Facts, receiver_in_network_error
from services.analysis.problems import Problem
from services.model.advice import Advice, Command
from services.model.instance import Instance, ThreadState
from services.model.plurals import name_list, pluralize


@dataclass(frozen=True, slots=True)
class EvidenceAssessment:
    actionable: bool
    observations: tuple[str, ...]
    obstacles: tuple[Advice, ...]


def format_obstacle(obstacle: str) -> str:
    """Format an obstacle to recovery as an entry in a finding's list of reasons."""
    return f"no recovery started: {obstacle}"


def evaluate_evidence(problem: Problem, facts: Facts, is_fragment: bool) -> EvidenceAssessment:
    """Decide whether the problem is actionable, and list the obstacles that prevent a recovery."""
    missing = tuple(map(Advice, _missing_evidence(problem, facts)))
    if is_fragment:
        missing += (Advice("this fragment was detached from the cluster by a failover"),)
    if facts.instance.maintenance:
        reason, key = facts.instance.maintenance, facts.instance.key
        missing += (
            Advice(f"it is under maintenance ({reason})", "end it with ", Command("end-maintenance", key)),
        )
    calls_for_recovery = problem.recovery is not RecoveryKind.NONE
    obstacles = missing if calls_for_recovery else tuple(map(Advice, problem.obstacles))
    return EvidenceAssessment(calls_for_recovery and not missing, tuple(_observations(facts)), obstacles)


def _missing_evidence(problem: Problem, facts: Facts) -> Iterator[str]:
    if problem.evidence is Evidence.CONDITION:
        return
    if problem.evidence is Evidence.DEATH:
        yield from _missing_death_evidence(facts)
    if facts.failed_witness:
        return
    reachable = [replica for replica in facts.replicas if replica.is_last_check_valid]
    if not _failing_replicas(facts):
        if reachable and all(replica.receiver_state is ThreadState.STOPPED for replica in reachable):
            yield "replication is stopped on every reachable replica, so none can confirm the failure"
        else:
            yield "no replica has reported a network error that confirms the failure"
    if receiving := [replica for replica in reachable if replica.receiver_state is ThreadState.RUNNING]:
        yield f"the IO thread is still connected on {_format_names(receiving)}"


def _missing_death_evidence(facts: Facts) -> Iterator[str]:
    outcome = facts.instance.last_check_outcome
    if facts.answers_with_error:
        yield "the server is reachable"
    elif not outcome.is_connection_failure:
        yield f"no refused or timed-out connection was seen (last check: {outcome.value})"


def _recently_polled(facts: Facts) -> Iterator[Instance]:
    """Yield the replicas whose last poll succeeded and is not older than their source's last response."""
    for replica in facts.replicas:
        if replica.is_last_check_valid and replica.checked_at >= facts.instance.seen_at:
            yield replica


def _failing_replicas(facts: Facts) -> list[Instance]:
    return [replica for replica in _recently_polled(facts) if receiver_in_network_error(replica)]


def _observations(facts: Facts) -> Iterator[str]:
    """Describe the observed state of the server and its replicas, one fact per line."""
    instance = facts.instance
    if not facts.is_valid:
        error = instance.last_check_error or f"last check {instance.last_check_outcome.value}"
        yield f"{instance.key}: {error}"
    if facts.count_replicas:
        yield _describe_replicas(facts)
    if failing := _failing_replicas(facts):
        errnos = sorted({replica.last_io_errno for replica in failing if replica.last_io_errno is not None})
        shown = f" ({', '.join(map(str, errnos))})" if errnos else ""
        yield f"IO thread reports a network error{shown}: {_format_names(failing)}"
    if facts.failed_witness:
        yield "a replica whose IO thread was restarted as a test could not connect"


def _describe_replicas(facts: Facts) -> str:
    verb = "is" if 1 in (facts.count_valid, facts.count_replicas) else "are"
    parts = [f"{facts.count_valid} of {pluralize(facts.count_replicas, 'replica')} {verb} reachable"]
    if facts.count_replicating:
        parts.append(pluralize(facts.count_replicating, "is replicating", "are replicating"))
    if facts.count_failing:
        parts.append(f"{facts.count_failing} cannot connect to it")
    return ", and ".join(filter(None, (", ".join(parts[:-1]), parts[-1])))


def _format_names(instances: list[Instance]) -> str:
    return name_list([instance.key for instance in instances])
