"""Trials of self-healing clusters: the scenario, and the rules. No operator takes part."""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import replace

from tests.chaos.checker import Violation
from tests.trials.evidence import Evidence
from tests.trials.oracle import Duty, expect
from tests.trials.scenario import MASTER, NOT_APPLYING, Change, Condition, Fault, Scenario
from tests.trials.verdict import Outcome, Verdict, one_writer

POLICIES = [f"{policy}.{last}" for policy in ("lossless", "cross-zone") for last in ("block", "continue")]
_UNSUITABLE = NOT_APPLYING | {Condition.FILTERED}
_BENIGN = {Condition.HEALTHY, Condition.MUST_NOT, Condition.LAGGING}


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


def must_heal(scenario: Scenario) -> bool:
    """Other clusters may keep a server that cannot be rebuilt without a DBA's decision."""
    return all(one.condition in _BENIGN and one.source == MASTER for one in scenario.replicas)


def stranded(seen: Evidence) -> list[str]:
    """The running servers that do not receive from the master, directly or not."""
    following = [seen.master]
    for source in following:
        following += [name for name, one in seen.after.items() if one.source == source and one.io_running]
    return sorted(seen.after.keys() - set(following))


def judge_managed(seen: Evidence, *, during: str, reported: set[str]) -> Verdict:
    """``during``: the server that committed under the fault. ``reported``: those with a finding."""
    rules = {
        "safety": [*one_writer(seen), *_losses(seen)],
        "liveness": ["no client committed during the fault"] * (not during and must_commit(seen)),
        "no harm": ["a healthy master was replaced"]
        * (expect(seen).duty is Duty.STAY and seen.master not in ("", MASTER)),
        "healing": [*_healing(seen, reported)],
    }
    violations = tuple(Violation(rule, text) for rule, texts in rules.items() for text in texts)
    outcome = Outcome.REPORTED if stranded(seen) else Outcome.HEALED
    return Verdict(Outcome.VIOLATION if violations else outcome, expect(seen).why, violations)


def _losses(seen: Evidence) -> Iterator[str]:
    if lost := {one.row for one in seen.writes if one.acknowledged is not None} & set(seen.missing):
        yield f"{seen.master} lacks {len(lost)} acknowledged writes"
    yield from (f"{name} differs from the master: {how}" for name, how in seen.differing.items())


def _healing(seen: Evidence, reported: set[str]) -> Iterator[str]:
    if not seen.master:
        yield "no server commits although the fault is over"
        return
    for name in stranded(seen):
        if must_heal(seen.scenario) or reported.isdisjoint(seen.chain(name)):
            yield f"{name} has not returned: {seen.after[name]}"
    if must_heal(seen.scenario) and not seen.after[seen.master].lossless:
        yield f"{seen.master} is not lossless again"
