"""Trials of self-healing clusters: the scenario, and the rules. An operator only ends `offline_mode`."""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping
from dataclasses import replace

from tests.chaos.checker import Violation
from tests.trials.evidence import Evidence, State
from tests.trials.fitness import unfit_successor, unreported_settings
from tests.trials.oracle import Duty, can_acknowledge, expect, is_bound_by_outlook, is_cut
from tests.trials.scenario import MASTER, NODE, ONLY_RECEIVING, Change, Condition, Fault, Scenario
from tests.trials.verdict import Outcome, TrialVerdict, overlapping_writers

POLICIES = [f"{policy}.{last}" for policy in ("lossless", "cross-zone") for last in ("block", "continue")]
_UNSUITABLE = {Condition.FILTERED, Condition.DOWNTIMED, Condition.MAINTENANCE}
_NEEDS_DBA = {
    Condition.DELAYED,
    Condition.FILTERED,
    Condition.ERRANT,
    Condition.SQL_STOPPED,
    Condition.SQL_BROKEN,
    Condition.MAINTENANCE,
}


def settings(copy_hook: list[str]) -> dict[str, object]:
    """Return the node's settings, under which a cluster's alias selects its policy."""
    by_policy = {
        f"alias~=^{policy}": dict(
            zip(("DurabilityPolicy", "OnLastReplicaLost"), policy.split("."), strict=True)
        )
        for policy in POLICIES
    }
    return {
        "DetectDataCenterQuery": "SELECT CONCAT('zone', @@server_id % 3)",
        "RejoinPolicy": "rebuild",
        "ClusterSettings": {**by_policy, "alias~=mariadb": {"RebuildProcesses": copy_hook}},
    }


def as_managed(drawn: Scenario) -> Scenario:
    """Return the scenario under a policy, without manual semi-sync changes. Every server boots read-only."""
    return replace(
        drawn,
        policy=random.Random(drawn.name).choice(POLICIES),
        durability="lossless",
        history=tuple(event for event in drawn.history if event.change in (Change.RESTART, Change.TAKEOVER)),
        fault=Fault.RESTART_READ_ONLY if drawn.fault is Fault.RESTART else drawn.fault,
        co_master="",
        ahead="",
    )


def must_commit(evidence: Evidence) -> bool:
    """Return whether a client has to commit while the fault lasts."""
    scenario, duty = evidence.scenario, expect(evidence).duty
    if duty is Duty.MAY_REFUSE and scenario.fault is not Fault.RESTART_READ_ONLY:
        return False
    master = next(
        (name for name, state in evidence.unaided.items() if state.writable and name != MASTER), MASTER
    )
    # The node cannot disable semi-sync on a live master that it cannot reach.
    is_out_of_reach = duty is Duty.STAY and is_cut(scenario, NODE, master)
    if (scenario.policy.endswith("continue") and not is_out_of_reach) or is_bound_by_outlook(evidence):
        return True
    if master == MASTER and duty is Duty.FAIL_OVER:
        return True
    zones = {
        name: number % 3 if "cross" in scenario.policy else name for number, name in enumerate(scenario.names)
    }
    # Without access to the master, the node releases waiting commits only through a replica that applies.
    unsuitable = {
        Condition.FILTERED,
        Condition.DOWNTIMED,
        *(ONLY_RECEIVING if is_cut(scenario, NODE, master) else ()),
    }
    return any(
        state.source == MASTER
        and name != scenario.victim
        and can_acknowledge(scenario, name, [master])
        and scenario.condition_of(name) not in unsuitable
        and zones[name] != zones[master]
        for name, state in evidence.before.items()
    )


def stranded(evidence: Evidence) -> list[str]:
    """Return the running servers that do not replicate from the master, directly or indirectly."""
    following = [evidence.master]
    for source in following:
        following += [
            name for name, state in evidence.after.items() if state.source == source and state.io_running
        ]
    return sorted(evidence.after.keys() - set(following))


def left_to_dba(evidence: Evidence) -> set[str]:
    """Return the servers that need not rejoin after a recovery, as only a DBA may rebuild or move them."""
    scenario = evidence.scenario
    if evidence.master == MASTER and not evidence.recoveries:
        return set()
    left = {replica.name for replica in scenario.replicas if replica.condition in _NEEDS_DBA}
    left |= {  # a downtimed or writable replica is re-pointed by the recovery, but not after it
        replica.name
        for replica in scenario.replicas
        if replica.condition in (Condition.DOWNTIMED, Condition.WRITABLE)
        and scenario.victim in (replica.name, replica.source)
    }
    left |= {replica.name for replica in scenario.replicas if replica.source in left}
    left &= set(stranded(evidence))
    # A server that still has replicas is not rebuilt.
    return left | {source for name in left for source in evidence.chain(name) if source in evidence.after}


def unhealed(evidence: Evidence) -> Iterator[str]:
    """Yield what the node has yet to restore without a DBA."""
    if evidence.master not in evidence.after:
        yield "no server commits although the fault is over"
        return
    yield from (f"{name} is not running" for name in evidence.scenario.names if name not in evidence.after)
    for name in sorted(set(stranded(evidence)) - left_to_dba(evidence)):
        yield f"{name} has not returned: {evidence.after[name]}"
    for name in sorted(evidence.after.keys() - {evidence.master, *stranded(evidence)}):
        is_torn = evidence.scenario.condition_of(name) is Condition.RELAY_LOG_TORN
        if is_torn and not evidence.after[name].sql_running:
            yield f"the torn relay log of {name} was not replaced: {evidence.after[name]}"
    suitable = _can_acknowledge(evidence.scenario, evidence.after, evidence.master)
    if suitable and not evidence.after[evidence.master].lossless:
        yield f"{evidence.master} is not lossless again"
    elif suitable and not any(
        state.acknowledges for state in evidence.after.values() if state.source == evidence.master
    ):
        yield f"no replica of {evidence.master} acknowledges"


def _can_acknowledge(scenario: Scenario, states: Mapping[str, State], master: str) -> bool:
    return any(
        state.source == master
        and state.io_running
        and can_acknowledge(scenario, name, [master])
        and scenario.condition_of(name) not in _UNSUITABLE
        for name, state in states.items()
    )


def judge_managed(evidence: Evidence, *, during: str, reported: set[str]) -> TrialVerdict:
    """Judge a trial of a managed cluster.

    ``during`` is the server that committed during the fault, and ``reported`` are the servers with a finding.
    """
    rules = {
        "safety": [*_writers(evidence), *_losses(evidence)],
        "liveness": ["no client committed during the fault"] * (not during and must_commit(evidence)),
        "no harm": [*_harm(evidence)],
        "healing": [*unhealed(evidence), *_unreported(evidence, reported)],
        "fitness": [*unfit_successor(evidence), *unreported_settings(evidence)],
    }
    violations = tuple(Violation(rule, text) for rule, texts in rules.items() for text in texts)
    outcome = Outcome.REPORTED if stranded(evidence) else Outcome.HEALED
    return TrialVerdict(Outcome.VIOLATION if violations else outcome, expect(evidence).why, violations)


def _writers(evidence: Evidence) -> Iterator[str]:
    if _can_acknowledge(evidence.scenario, evidence.before, MASTER) and not evidence.before[MASTER].lossless:
        yield f"the policy had not made {MASTER} lossless before the fault"
    yield from overlapping_writers(evidence)
    writable = [name for name, state in evidence.after.items() if state.writable]
    if len(writable) > 1:  # the partition is over, so the node can reach them all
        yield f"{' and '.join(writable)} stay writable"


def _losses(evidence: Evidence) -> Iterator[str]:
    if lost := {write.row for write in evidence.writes if write.acknowledged is not None} & set(
        evidence.missing
    ):
        yield f"{evidence.master} lacks {len(lost)} acknowledged writes"
    yield from (f"{name} differs from the master: {how}" for name, how in evidence.differing.items())


def _harm(evidence: Evidence) -> Iterator[str]:
    if expect(evidence).duty is Duty.STAY and evidence.master not in ("", MASTER):
        yield "a healthy master was replaced"
    promoted = {
        name
        for states in (evidence.unaided, evidence.after)
        for name, state in states.items()
        if state.writable
    }
    promoted |= {
        write.server for write in evidence.writes if write.sent >= 0 and write.acknowledged is not None
    }
    for name, state in evidence.after.items():
        condition = evidence.scenario.condition_of(name)
        if condition is Condition.MUST_NOT and name in promoted:
            yield f"{name} was promoted despite must_not"
        if condition is Condition.DELAYED and state.delay != evidence.before[name].delay:
            yield f"the replication delay of {name} was changed"
        is_started = condition is Condition.SQL_STOPPED and state.sql_running and name not in promoted
        if is_started and name != evidence.scenario.victim:  # a restart starts both threads
            yield f"the stopped SQL thread of {name} was started"


def _unreported(evidence: Evidence, reported: set[str]) -> Iterator[str]:
    for name in sorted(left_to_dba(evidence).intersection(stranded(evidence))) if evidence.master else ():
        if reported.isdisjoint(evidence.chain(name)):
            yield f"{name} has not returned, and has no finding: {evidence.after[name]}"
