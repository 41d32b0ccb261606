"""The evidence of a brief trial, and its rules. All times come from one monotonic clock."""

from __future__ import annotations

import statistics
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from tests.chaos.checker import Violation
from tests.trials.brief.scenario import PROCESS_KINDS, BriefFault, BriefScenario, Kind
from tests.trials.evidence import Command, Recovery, State, Write
from tests.trials.scenario import MASTER, NODE
from tests.trials.verdict import Outcome, Resumption, TrialVerdict

DEADLINE_SECONDS = 10
PAUSE_SECONDS = 3
"""Commits have stopped if no client of the crowd succeeds for longer than this."""
STEADY_SECONDS = 5
"""Commits must be seen to succeed for this long, and for at least half of the crowd."""
_IN_FLIGHT_SECONDS = 0.5


@dataclass(frozen=True, slots=True)
class Period:
    began: float
    ended: float


@dataclass(slots=True, kw_only=True)
class BriefEvidence:
    scenario: BriefScenario
    in_effect: list[tuple[BriefFault, Period]] = field(default_factory=list)
    """The time for which each fault was certainly in effect."""
    master_shutdown: float | None = None
    """When a clean shutdown of the master began."""
    faults_ended: float = 0
    """When the last fault had ended, restarted servers were reachable, and the node was the leader."""
    watched_until: float = 0
    excused: list[Period] = field(default_factory=list)
    """The periods, without overlap, in which a server applied a backlog or received a copy."""
    crowd: list[Write] = field(default_factory=list)
    """One entry for each client of the crowd that has succeeded or given up."""
    local_writes: list[Write] = field(default_factory=list)
    """The writes of the patient clients beside the servers. They count only for safety."""
    commands: list[Command] = field(default_factory=list)
    recoveries: list[Recovery] = field(default_factory=list)
    findings: str = ""
    after: dict[str, State] = field(default_factory=dict)
    """The servers at the end. They are read only if writes have resumed, as are the fields below."""
    missing: list[int] = field(default_factory=list)
    """The acknowledged rows that the last master lacks."""
    differing: dict[str, str] = field(default_factory=dict)
    max_connections: dict[str, tuple[int, int]] = field(default_factory=dict)
    """Each server's value before the fault and at the end."""
    blocked: list[tuple[str, str]] = field(default_factory=list)
    """The pairs of a server and a host that it refuses with error 1129."""


def judge_brief(evidence: BriefEvidence) -> TrialVerdict:
    rules = {
        "liveness": _liveness(evidence),
        "safety": [*_lost_writes(evidence), *_two_writers(evidence), *_unreplicated_commits(evidence)],
        "healing": _healing(evidence),
    }
    violations = tuple(Violation(rule, text) for rule, texts in rules.items() for text in texts)
    timing = None if evidence.commands else _timing(evidence)
    outcome = Outcome.LISTED_LIMIT if evidence.commands else Outcome.RESUMED
    why = str(timing or listed_limit(evidence))
    return TrialVerdict(Outcome.VIOLATION if violations else outcome, why, violations, timing)


# Liveness


def counted_seconds(evidence: BriefEvidence, began: float, ended: float) -> float:
    """Return the length of a period, without the time spent on a backlog or a copy."""
    excused = (min(ended, period.ended) - max(began, period.began) for period in evidence.excused)
    return max(0, ended - began - sum(seconds for seconds in excused if seconds > 0))


def clock_start(evidence: BriefEvidence) -> float:
    return max([evidence.faults_ended, *(command.at for command in evidence.commands)])


def resumed_at(evidence: BriefEvidence) -> float | None:
    """Return the time of the first commit after which commits did not stop again, if there is one."""
    resumed, later = None, evidence.watched_until
    for commit in sorted(_commits(evidence, clock_start(evidence), later), reverse=True):
        if later - commit > PAUSE_SECONDS and counted_seconds(evidence, commit, later) > PAUSE_SECONDS:
            break
        resumed = later = commit
    return resumed


def listed_limit(evidence: BriefEvidence) -> str:
    """Return the limit of the guarantees that lets writes wait for a command in this trial, if any."""
    faults = evidence.scenario.faults
    if not any(fault.stops(MASTER) for fault in faults):
        return ""
    killed = {name for fault in faults if fault.kind in (Kind.CRASH, Kind.RESTART) for name in fault.targets}
    killed -= {MASTER, NODE}
    for recovery in evidence.recoveries:
        # A failover whose candidate has died may record no successor.
        if recovery.successor in killed or (killed and not recovery.successor):
            return "a successor died or restarted before it was protected"
    return ""


def _commits(evidence: BriefEvidence, began: float, ended: float) -> list[float]:
    times = (write.acknowledged for write in evidence.crowd)
    return [at for at in times if at is not None and began <= at <= ended]


def _timing(evidence: BriefEvidence) -> Resumption | None:
    began, resumed = clock_start(evidence), resumed_at(evidence)
    if resumed is None:
        return None
    seconds = counted_seconds(evidence, began, resumed)
    return Resumption(seconds, resumed - began - seconds, not _commits(evidence, began - 1, began - 0.2))


def _liveness(evidence: BriefEvidence) -> Iterator[str]:
    began, ended, resumed = clock_start(evidence), evidence.watched_until, resumed_at(evidence)
    event = "the last command" if evidence.commands else "the fault's end"
    commits = _commits(evidence, began, ended)
    said = f"; the node said: {evidence.findings!r}" if evidence.findings else ""
    if evidence.commands and not listed_limit(evidence):
        yield f"writes needed `{evidence.commands[0].text}`, but no listed limit applies"
    if not commits:
        yield f"no commit in the {ended - began:.0f} s after {event}{said}"
    elif resumed is None:
        yield f"commits stopped again {max(commits) - began:.1f} s after {event}{said}"
    elif (seconds := counted_seconds(evidence, began, resumed)) > DEADLINE_SECONDS:
        how = "resumed" if resumed == min(commits) else "stopped again, and resumed for good"
        yield f"commits {how} only {seconds:.1f} s after {event}"
    else:
        clients = [write for write in evidence.crowd if resumed <= write.sent < resumed + STEADY_SECONDS]
        served = sum(write.acknowledged is not None for write in clients)
        if 2 * served < len(clients):
            yield f"only {served} of {len(clients)} clients committed after the writes had resumed"


# Safety


def _acknowledged(evidence: BriefEvidence) -> list[Write]:
    writes = (*evidence.crowd, *evidence.local_writes)
    return sorted(
        (write for write in writes if write.acknowledged is not None), key=lambda write: write.acknowledged
    )


def _lost_writes(evidence: BriefEvidence) -> Iterator[str]:
    # Even an unprotected master keeps its commits, unless it is replaced on request.
    is_accepted = any("--accept-loss" in command.text for command in evidence.commands)
    if evidence.missing and not (is_accepted and evidence.scenario.last_replica == "continue"):
        yield f"the master lacks {len(evidence.missing)} acknowledged writes, such as {evidence.missing[0]}"


def _two_writers(evidence: BriefEvidence) -> Iterator[str]:
    """Allow one change of the acknowledging server for each failure or command. Two writers alternate."""
    writers, since = [MASTER], float("-inf")
    for write in _acknowledged(evidence):
        if write.server != writers[-1] and write.sent > since:  # a slow reply proves no overlap
            writers.append(write.server)
            since = write.acknowledged
    failures = sum(
        fault.kind in PROCESS_KINDS and not fault.stops(NODE) for fault in evidence.scenario.faults
    )
    if len(writers) - 1 > max(1, failures) + len(evidence.commands):
        yield f"{' and '.join(sorted(set(writers)))} acknowledged writes in overlapping periods"
    if len(writable := [name for name, state in evidence.after.items() if state.writable]) > 1:
        yield f"{' and '.join(writable)} stay writable"


def _unreplicated_commits(evidence: BriefEvidence) -> Iterator[str]:
    """MySQL's own shutdown confirms its waiting commits. `_lost_writes` still requires them to survive."""
    scenario, shutdown = evidence.scenario, evidence.master_shutdown
    until = shutdown if shutdown is not None and scenario.flavour == "mysql" else float("inf")
    for fault, period in evidence.in_effect if scenario.last_replica == "block" else ():
        if all(fault.stops(name) or (name, MASTER) in fault.links for name in scenario.replicas):
            count = sum(
                write.server == MASTER
                and write.sent > period.began + _IN_FLIGHT_SECONDS
                and write.acknowledged < min(period.ended, until)
                for write in _acknowledged(evidence)
            )
            if count:
                yield f"{MASTER} acknowledged {count} writes that no replica could receive"


def _healing(evidence: BriefEvidence) -> Iterator[str]:
    if resumed_at(evidence) is None:
        return
    yield from unhealed(evidence)
    for name, difference in evidence.differing.items():
        yield f"{name} differs from the master: {difference}"
    for name, (before, after) in evidence.max_connections.items():
        if after != before:
            yield f"max_connections is {after} on {name}, and was {before}"
    for name, host in evidence.blocked:
        yield f"{name} blocks the host of {host} (error 1129)"


def master_of(states: dict[str, State]) -> str:
    return next((name for name, state in states.items() if state.writable), "")


def unhealed(evidence: BriefEvidence) -> Iterator[str]:
    """Describe what keeps the servers from being a lossless master and its running replicas."""
    master = master_of(evidence.after)
    for name in (MASTER, *evidence.scenario.replicas):
        state = evidence.after.get(name)
        if state is None:
            yield f"{name} is down or full"
        elif name == master and not state.lossless:
            yield f"{name} is the master, but is not lossless"
        elif name != master and not (state.source == master and state.io_running and state.sql_running):
            yield f"{name} does not replicate from the master: {state}"


def timing_summary(verdicts: Iterable[TrialVerdict]) -> Iterator[str]:
    """Describe the time from the fault's end to writes, over all trials in which writes resumed unaided."""
    timings = [verdict.resumption for verdict in verdicts if verdict.resumption]
    groups = {
        "writes resumed without a command": [timing.seconds for timing in timings],
        "of those, writes were stopped when the fault ended": [
            timing.seconds for timing in timings if timing.was_stopped
        ],
    }
    for title, seconds in groups.items():
        if seconds:
            figures = f"median {statistics.median(seconds):.1f} s, maximum {max(seconds):.1f} s"
            yield f"{len(seconds):5} {title}: {figures} after the fault's end"
    if excused := [timing.excused_seconds for timing in timings if timing.excused_seconds > 0.05]:
        yield f"{len(excused):5} also waited for a backlog or a copy, for at most {max(excused):.1f} s"
