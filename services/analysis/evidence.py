"""Whether a problem may be acted upon, and the facts that led to it ("Evidence" in docs/recovery.md).

A code is derived from polls of many servers at slightly different times. Before anything is changed because a
server seems dead, there must be evidence of it:

1. A fresh connection to the server itself was refused or went unanswered. Any answer means alive.
2. A replica that was seen after the server last was, has its receiver in a network error; or a witness
   failed: a replica whose receiver was restarted could not connect.
3. No reachable replica is connected to it, unless the witnesses failed (`services.recovery.silent_master.silence`): the
   receivers of a server that hangs do not notice it.

What a replica showed before its source last answered is no evidence of what happened since.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from services.analysis.codes import Evidence, RecoveryKind
from services.analysis.facts import Facts, receiver_in_network_error
from services.analysis.problems import Problem
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey

__all__ = ["Verdict", "as_reason", "weigh"]

_NAMED_AT_MOST = 5


@dataclass(frozen=True, slots=True)
class Verdict:
    actionable: bool
    reasons: tuple[str, ...]
    obstacles: tuple[str, ...]


def as_reason(obstacle: str) -> str:
    """How an obstacle appears among the reasons of a finding."""
    return f"not acted upon: {obstacle}"


def weigh(problem: Problem, facts: Facts, failed_witness: bool, is_fragment: bool) -> Verdict:
    """Whether ``problem`` may be acted upon, and what is missing for that."""
    missing = tuple(_missing(problem, facts, failed_witness))
    if is_fragment:
        missing += ("this fragment was detached from the cluster by a failover",)
    if facts.instance.maintenance:
        what, key = facts.instance.maintenance, facts.instance.key
        missing += (
            f"it is under maintenance ({what}): end it with `orchestray -c end-maintenance -i {key}`",
        )
    calls_for_recovery = problem.recovery is not RecoveryKind.NONE
    obstacles = missing if calls_for_recovery else problem.obstacles
    reasons = (*_seen(facts, failed_witness), *map(as_reason, obstacles))
    return Verdict(calls_for_recovery and not missing, reasons, obstacles)


def _missing(problem: Problem, facts: Facts, failed_witness: bool) -> Iterator[str]:
    if problem.evidence is Evidence.CONDITION:
        return
    if problem.evidence is Evidence.DEATH:
        yield from _missing_of_death(facts)
    if failed_witness:
        return
    if not _failing(facts):
        yield "no replica's IO thread reports a network error, and no witness test failed"
    reachable = (each for each in facts.replicas if each.is_last_check_valid)
    if receiving := [each for each in reachable if each.receiver_state is ThreadState.RUNNING]:
        yield f"{_names(receiving)} still receives"


def _missing_of_death(facts: Facts) -> Iterator[str]:
    outcome = facts.instance.last_check_outcome
    if facts.answers_with_error:
        yield "the server is reachable"
    elif not outcome.is_silence:
        yield f"no refused or timed-out connection was seen (last check: {outcome.value})"


def _fresh(facts: Facts) -> Iterator[Instance]:
    """Replicas seen well, and not before their source was."""
    for replica in facts.replicas:
        if replica.is_last_check_valid and replica.checked_at >= facts.instance.seen_at:
            yield replica


def _failing(facts: Facts) -> list[Instance]:
    return [replica for replica in _fresh(facts) if receiver_in_network_error(replica)]


def _seen(facts: Facts, failed_witness: bool) -> Iterator[str]:
    """What was seen of the server and its replicas."""
    instance = facts.instance
    if not facts.is_valid:
        error = instance.last_check_error or f"last check {instance.last_check_outcome.value}"
        yield f"{instance.key}: {error}"
    if facts.count_replicas:
        yield (
            f"replicas: {facts.count_replicas}, valid {facts.count_valid},"
            f" replicating {facts.count_replicating}, failing to connect {facts.count_failing}"
        )
    if failing := _failing(facts):
        errnos = sorted({replica.last_io_errno for replica in failing if replica.last_io_errno is not None})
        shown = f" ({', '.join(map(str, errnos))})" if errnos else ""
        yield f"IO thread in a network error{shown}: {_names(failing)}"
    if failed_witness:
        yield "a replica whose IO thread was restarted as a test could not connect"


def _names(instances: list[Instance]) -> str:
    keys: list[InstanceKey] = [instance.key for instance in instances]
    rest = len(keys) - _NAMED_AT_MOST
    return ", ".join(map(str, keys[:_NAMED_AT_MOST])) + (f" and {rest} more" if rest > 0 else "")
