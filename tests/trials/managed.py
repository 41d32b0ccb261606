"""Trials of self-healing clusters: the scenario, and the rules. An operator only ends `offline_mode`."""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping
from dataclasses import replace

from tests.chaos.checker import Violation
from tests.trials.evidence import Evidence, State
from tests.trials.fitness import unfit_successor, unreported_settings
from tests.trials.oracle import Duty, expect
from tests.trials.scenario import MASTER, NOT_APPLYING, Change, Condition, Fault, Scenario
from tests.trials.verdict import Outcome, Verdict, overlapping_writers

POLICIES = [f"{policy}.{last}" for policy in ("lossless", "cross-zone") for last in ("block", "continue")]
_UNSUITABLE = NOT_APPLYING | {Condition.FILTERED}
_NEEDS_DBA = {
    Condition.DELAYED,
    Condition.FILTERED,
    Condition.ERRANT,
    Condition.SQL_STOPPED,
    Condition.SQL_BROKEN,
    Condition.MAINTENANCE,
}


def settings(copy_hook: list[str]) -> dict[str, object]:
    """A cluster's alias selects its policy."""
    by_policy = {
        f"alias~=^{one}": dict(zip(("DurabilityPolicy", "OnLastReplicaLost"), one.split("."), strict=True))
        for one in POLICIES
    }
    return {
        "DetectDataCenterQuery": "SELECT CONCAT('zone', @@server_id % 3)",
        "RejoinPolicy": "rebuild",
        "ClusterSettings": {**by_policy, "alias~=mariadb": {"RebuildProcesses": copy_hook}},
    }


def as_managed(drawn: Scenario) -> Scenario:
    """The policy takes the place of the DBA's semi-sync changes, and every server boots read-only."""
    return replace(
        drawn,
        policy=random.Random(drawn.name).choice(POLICIES),
        durability="lossless",
        history=tuple(one for one in drawn.history if one.change in (Change.RESTART, Change.TAKEOVER)),
        fault=Fault.RESTART_READ_ONLY if drawn.fault is Fault.RESTART else drawn.fault,
        co_master="",
        ahead="",
    )


def must_commit(seen: Evidence) -> bool:
    """Whether a client has to commit while the fault lasts."""
    scenario, duty = seen.scenario, expect(seen).duty
    if duty is Duty.MAY_REFUSE and scenario.fault is not Fault.RESTART_READ_ONLY:
        return False
    if scenario.policy.endswith("continue"):
        return True
    master = next((name for name, one in seen.unaided.items() if one.writable and name != MASTER), MASTER)
    if master == MASTER and duty is Duty.FAIL_OVER:
        return True
    zones = {
        name: number % 3 if "cross" in scenario.policy else name for number, name in enumerate(scenario.names)
    }
    return any(
        one.source == MASTER
        and name != scenario.victim
        and scenario.condition_of(name) not in {*_UNSUITABLE, Condition.DOWNTIMED}
        and zones[name] != zones[master]
        for name, one in seen.before.items()
    )


def stranded(seen: Evidence) -> list[str]:
    """The running servers that do not receive from the master, directly or not."""
    following = [seen.master]
    for source in following:
        following += [name for name, one in seen.after.items() if one.source == source and one.io_running]
    return sorted(seen.after.keys() - set(following))


def left_to_dba(seen: Evidence) -> set[str]:
    """Return the servers that may stay out after a recovery, because only a DBA may rebuild or move them."""
    scenario = seen.scenario
    if seen.master == MASTER and not seen.recoveries:
        return set()
    left = {one.name for one in scenario.replicas if one.condition in _NEEDS_DBA}
    left |= {  # a downtimed replica is re-pointed by the recovery, but not after it
        one.name
        for one in scenario.replicas
        if one.condition is Condition.DOWNTIMED and scenario.victim in (one.name, one.source)
    }
    left |= {one.name for one in scenario.replicas if one.source in left}
    left &= set(stranded(seen))
    # A server that still has replicas is not rebuilt.
    return left | {source for name in left for source in seen.chain(name) if source in seen.after}


def unhealed(seen: Evidence) -> Iterator[str]:
    """Yield what the node has yet to restore without a DBA."""
    if seen.master not in seen.after:
        yield "no server commits although the fault is over"
        return
    yield from (f"{name} is not running" for name in seen.scenario.names if name not in seen.after)
    for name in sorted(set(stranded(seen)) - left_to_dba(seen)):
        yield f"{name} has not returned: {seen.after[name]}"
    suitable = _can_acknowledge(seen.scenario, seen.after, seen.master)
    if suitable and not seen.after[seen.master].lossless:
        yield f"{seen.master} is not lossless again"
    elif suitable and not any(one.acknowledges for one in seen.after.values() if one.source == seen.master):
        yield f"no replica of {seen.master} acknowledges"


def _can_acknowledge(scenario: Scenario, states: Mapping[str, State], master: str) -> bool:
    unsuitable = {*_UNSUITABLE, Condition.DOWNTIMED, Condition.MAINTENANCE}
    return any(
        one.source == master and one.io_running and scenario.condition_of(name) not in unsuitable
        for name, one in states.items()
    )


def judge_managed(seen: Evidence, *, during: str, reported: set[str]) -> Verdict:
    """``during``: the server that committed under the fault. ``reported``: those with a finding."""
    rules = {
        "safety": [*_writers(seen), *_losses(seen)],
        "liveness": ["no client committed during the fault"] * (not during and must_commit(seen)),
        "no harm": [*_harm(seen)],
        "healing": [*unhealed(seen), *_unreported(seen, reported)],
        "fitness": [*unfit_successor(seen), *unreported_settings(seen)],
    }
    violations = tuple(Violation(rule, text) for rule, texts in rules.items() for text in texts)
    outcome = Outcome.REPORTED if stranded(seen) else Outcome.HEALED
    return Verdict(Outcome.VIOLATION if violations else outcome, expect(seen).why, violations)


def _writers(seen: Evidence) -> Iterator[str]:
    if _can_acknowledge(seen.scenario, seen.before, MASTER) and not seen.before[MASTER].lossless:
        yield f"the policy had not made {MASTER} lossless before the fault"
    yield from overlapping_writers(seen)
    writable = [name for name, one in seen.after.items() if one.writable]
    if len(writable) > 1:  # the partition is over, so the node can reach them all
        yield f"{' and '.join(writable)} stay writable"


def _losses(seen: Evidence) -> Iterator[str]:
    if lost := {one.row for one in seen.writes if one.acknowledged is not None} & set(seen.missing):
        yield f"{seen.master} lacks {len(lost)} acknowledged writes"
    yield from (f"{name} differs from the master: {how}" for name, how in seen.differing.items())


def _harm(seen: Evidence) -> Iterator[str]:
    if expect(seen).duty is Duty.STAY and seen.master not in ("", MASTER):
        yield "a healthy master was replaced"
    promoted = {name for states in (seen.unaided, seen.after) for name, one in states.items() if one.writable}
    promoted |= {one.server for one in seen.writes if one.sent >= 0 and one.acknowledged is not None}
    for name, state in seen.after.items():
        condition = seen.scenario.condition_of(name)
        if condition is Condition.MUST_NOT and name in promoted:
            yield f"{name} was promoted despite must_not"
        if condition is Condition.DELAYED and state.delay != seen.before[name].delay:
            yield f"the replication delay of {name} was changed"
        is_started = condition is Condition.SQL_STOPPED and state.sql_running and name not in promoted
        if is_started and name != seen.scenario.victim:  # a restart starts both threads
            yield f"the stopped SQL thread of {name} was started"


def _unreported(seen: Evidence, reported: set[str]) -> Iterator[str]:
    for name in sorted(left_to_dba(seen)) if seen.master else ():
        if reported.isdisjoint(seen.chain(name)):
            yield f"{name} has not returned, and has no finding: {seen.after[name]}"
