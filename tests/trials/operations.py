"""Chooses the planned operation of a seed, and judges its result. This module is pure."""

from __future__ import annotations

import random
import re
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from itertools import pairwise

from tests.chaos.checker import Violation
from tests.trials.evidence import State
from tests.trials.fitness import unnamed_variable
from tests.trials.scenario import ABSENT, MASTER, Condition, Scenario
from tests.trials.verdict import Outcome, TrialVerdict

PAUSE_SECONDS = 1.0
_TAKEOVERS = ("graceful-master-takeover-auto", "force-master-takeover")
_FIT = frozenset({Condition.HEALTHY, Condition.LAGGING})


def with_operation(drawn: Scenario) -> Scenario:
    """Return the scenario with an operation in place of the fault. Half of the operations are takeovers."""
    rng = random.Random(drawn.name)
    direct = rng.choice([replica.name for replica in drawn.replicas_of(MASTER)])
    graceful, forced = _TAKEOVERS
    takeovers = [
        (graceful, MASTER),
        (graceful, MASTER, "a"),
        (graceful, MASTER, direct),
        (forced, MASTER, "a"),
    ]
    subject = rng.choice([replica for replica in drawn.replicas if replica.condition not in ABSENT])
    others = [("repoint", subject.name, subject.source), ("restart-replica", subject.name)]
    others += [] if drawn.co_master else [("make-co-master", direct)]
    for target in sorted({*drawn.names} - {subject.name, subject.source})[:2]:
        others += [
            ("relocate", subject.name, target),
            ("take-siblings", subject.name),
            ("relocate-replicas", subject.source, target),
        ]
    for lower in (replica for replica in drawn.replicas if replica.source != MASTER):
        others += [("move-up", lower.name), ("take-master", lower.name), ("move-up-replicas", lower.source)]
    return replace(drawn, operation=rng.choice(rng.choice([takeovers, others])), idle=False, in_flight="")


@dataclass(frozen=True, slots=True)
class Reply:
    ok: bool
    text: str
    successor: str = ""
    full_text: str = field(default="", repr=False)
    """All text in the reply, and in the steps of its recovery."""


@dataclass(slots=True, kw_only=True)
class OperationEvidence:
    scenario: Scenario
    before: dict[str, State]
    dry_run: Reply
    after_dry_run: dict[str, State]
    reply: Reply
    after: dict[str, State]
    commits: list[tuple[float, str]]
    """The time and server of each commit, from just before the request until ``watched_until``."""
    watched_until: float
    resumed: bool = True
    """Whether the application committed on the master after the reply."""
    missing: dict[str, int] = field(default_factory=dict)
    """The number of acknowledged rows missing on the master, and on each replica that should have them."""

    @property
    def master(self) -> str:
        return self.reply.successor if self.reply.ok and self.scenario.operation[0] in _TAKEOVERS else MASTER

    def is_excused(self, name: str) -> bool:
        """Return whether the reply warns that this server was not moved."""
        return bool(re.search(f"warning: (.*; )?<{name}>: ", self.reply.text))


def judge_operation(evidence: OperationEvidence) -> TrialVerdict:
    rules = {
        "safety": _safety(evidence),
        "liveness": _liveness(evidence),
        "result": _result(evidence),
        "dry run": _dry_run(evidence),
        "fitness": _fitness(evidence),
    }
    violations = tuple(Violation(rule, text) for rule, texts in rules.items() for text in texts)
    outcome = Outcome.DONE if evidence.reply.ok else Outcome.DECLINED
    return TrialVerdict(Outcome.VIOLATION if violations else outcome, evidence.reply.text, violations)


def _safety(evidence: OperationEvidence) -> Iterator[str]:
    writable = [name for name, state in evidence.after.items() if state.writable]
    if writable != [evidence.master]:
        yield f"writable: {writable}, instead of {evidence.master}"
    if sum(earlier != other for (_, earlier), (_, other) in pairwise(evidence.commits)) > (
        evidence.master != MASTER
    ):
        yield "two servers acknowledged writes in overlapping periods"
    if evidence.before[MASTER].lossless and not evidence.after[evidence.master].lossless:
        yield f"{evidence.master} is not lossless"
    yield from (
        f"{name} lacks {count} acknowledged rows" for name, count in evidence.missing.items() if count
    )


def _liveness(evidence: OperationEvidence) -> Iterator[str]:
    times = [*(at for at, _ in evidence.commits), evidence.watched_until]
    pause = max(later - earlier for earlier, later in pairwise(times))
    if pause >= PAUSE_SECONDS:
        yield f"writes paused for {pause:.1f} s"
    if not evidence.resumed:
        yield f"the application does not commit on {evidence.master} afterwards"
    if not evidence.reply.ok and must_take_over(evidence.scenario):
        yield f"a possible takeover was refused: {evidence.reply.text}"


def must_take_over(scenario: Scenario) -> bool:
    command, _, *named = scenario.operation
    direct = scenario.replicas_of(MASTER)
    fit = [
        replica.name
        for replica in direct
        if replica.condition in _FIT and scenario.co_master in ("", replica.name)
    ]
    fit = [name for name in fit if name != scenario.closed]
    in_the_way = {Condition.DOWN, Condition.BACKUP_LOCK} if command == _TAKEOVERS[0] else set()
    if scenario.wait_count > 1:
        in_the_way.add(Condition.DOWNTIMED)  # it stays behind, and may be needed to acknowledge
    is_possible = (
        bool(fit)
        and set(named) <= set(fit)
        and not any(replica.condition in in_the_way for replica in direct)
    )
    return command in _TAKEOVERS and is_possible


def _result(evidence: OperationEvidence) -> Iterator[str]:
    if not evidence.reply.ok:
        yield from _differences(evidence.before, evidence.after, "the refusal")
        return
    command, subject, *other = evidence.scenario.operation
    if command in _TAKEOVERS and other not in ([], [evidence.master]):
        yield f"{evidence.master} was promoted instead of {other}"
    sources = _new_sources(evidence)
    for name, before in evidence.before.items():
        after = evidence.after[name]
        source = before.source if evidence.is_excused(name) else sources.get(name, before.source)
        applies = before.sql_running or not before.source
        if (command, subject) == ("restart-replica", name):
            applies = evidence.scenario.condition_of(name) is not Condition.SQL_BROKEN
        is_touched = name == subject or source != before.source
        if evidence.scenario.condition_of(name) is Condition.RELAY_LOG_TORN and is_touched:
            applies = after.sql_running  # an operation may replace the relay log, but need not
        wanted = source, bool(source), bool(source) and applies, before.delay
        if (after.source, after.io_running, after.sql_running, after.delay) != wanted:
            yield f"{name} should have source, threads and delay {wanted}: {after}"


def _new_sources(evidence: OperationEvidence) -> dict[str, str]:
    scenario, new = evidence.scenario, evidence.master
    command, subject, other, *_ = (*scenario.operation, "")
    sources = {replica.name: replica.source for replica in scenario.replicas} | {
        MASTER: scenario.co_master,
        "": "",
    }
    source = sources[subject]

    def moved(old: str, to: str) -> dict[str, str]:
        return {replica.name: to for replica in scenario.replicas_of(old) if replica.name != to}

    if command in _TAKEOVERS:
        followers = [
            name for name in moved(MASTER, new) if scenario.condition_of(name) is not Condition.DOWNTIMED
        ]
        return dict.fromkeys([MASTER, *followers], new) | {new: MASTER if scenario.co_master else ""}
    return {
        "relocate": {subject: other},
        "move-up": {subject: sources[source]},
        "take-master": {subject: sources[source], source: subject},
        "take-siblings": moved(source, subject),
        "relocate-replicas": moved(subject, other),
        "move-up-replicas": moved(subject, source),
        "make-co-master": {MASTER: subject},
    }.get(command, {})


def _fitness(evidence: OperationEvidence) -> Iterator[str]:
    if evidence.master == evidence.scenario.closed:
        yield f"the takeover to {evidence.master} was not refused, although it locks out clients"
    else:
        yield from unnamed_variable(evidence.scenario, evidence.master, evidence.reply.full_text)


def _dry_run(evidence: OperationEvidence) -> Iterator[str]:
    dry_run, reply = evidence.dry_run, evidence.reply
    yield from _differences(evidence.before, evidence.after_dry_run, "the dry run")
    is_mistaken = dry_run.ok != reply.ok or dry_run.successor != reply.successor
    if is_mistaken and not _warned_of_failed_thread(evidence):
        yield f"it said {dry_run}, but the operation said {reply}"
    notes = dry_run.text.partition(" steps, none ")[2]  # what comes before repeats the request
    for name in evidence.scenario.names:
        if evidence.is_excused(name) and f"<{name}>" not in notes:
            yield f"it did not predict the failure of {name}: {reply.text}"
    for name, before in evidence.before.items():
        is_moved = before.source not in ("", evidence.after[name].source)
        if is_moved and not before.sql_running and f"SQL thread of <{name}>" not in dry_run.text:
            yield f"it did not list the stopped SQL thread of {name}"


def _warned_of_failed_thread(evidence: OperationEvidence) -> bool:
    """Return whether the dry run named a failed thread. It cannot know whether the cause has been fixed."""
    command, subject, *_ = evidence.scenario.operation
    has_failed = evidence.scenario.condition_of(subject) in (Condition.SQL_BROKEN, Condition.RELAY_LOG_TORN)
    is_named = evidence.dry_run.ok and f"SQL thread of <{subject}>" in evidence.dry_run.text
    return command == "restart-replica" and has_failed and is_named


def _differences(before: dict[str, State], after: dict[str, State], cause: str) -> Iterator[str]:
    for name, state in before.items():
        if replace(after[name], received=state.received, error=state.error) != state:
            yield f"{cause} changed {name} from {state} to {after[name]}"
