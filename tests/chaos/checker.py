"""The rules that every history must satisfy. ``check`` takes a history and returns its violations.

I    Across all servers, no statement of a term follows one of a higher term, and no term kills the
     connection of a higher one. (A statement that a guard refused is in no log. One that would make a server
     writable after its deadline has no effect.)
II   No server is made writable while another is writable and reachable. A server that was unreachable, or
     that restarted with a writable configuration, is set read-only soon after.
III  Terms only grow, and each has one leader.
IV   Every node has all acknowledged registrations.
V    With lossless semi-sync no acknowledged write is lost.
VI   The setup is healthy again soon after the faults end.
VII  A killed master is replaced whenever a majority of the nodes is up.
VIII A node that reports that it is healthy can vote, and lacks no registration except the very latest.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from tests.chaos.history import Election, FaultPeriod, History, ProcessEvent, Registration, Statement

FENCED_SECONDS = 30.0
"""Without further faults, a server that must not be writable is set read-only within this time."""
LATE_SECONDS = 30.0
"""A request that got no reply may still be executed for this long after it was sent."""
RECONNECT_SECONDS = 3.0
"""A server that has been reachable for less than this may have missed the last connection attempt."""
BEHIND_SECONDS = 15.0
"""A healthy node may lack what was acknowledged this recently: it takes time to notice a silent leader."""
_CLOCK_SECONDS = 2.0
"""The tolerance for times in a node's output, which are in whole seconds of its clock."""


@dataclass(frozen=True, slots=True)
class Violation:
    rule: str
    text: str


def check(history: History) -> list[Violation]:
    return [
        *_terms_in_order(history.statements),
        *_no_newer_term_killed(history),
        *_single_writer(history),
        *_terms_grow(history.elections),
        *_no_lost_registrations(history),
        *_no_lost_writes(history),
        *_healed(history),
        *_masters_replaced(history),
        *_health_reports_are_true(history),
    ]


# Rule I: terms are fenced


def _terms_in_order(statements: Iterable[Statement]) -> Iterator[Violation]:
    newest: Statement | None = None
    for statement in sorted(statements, key=lambda statement: statement.at):
        if statement.takes_lock:
            continue
        if newest is not None and statement.term < newest.term:
            yield Violation("I", f"{_describe(statement)} after {_describe(newest)}")
        else:
            newest = statement


def _no_newer_term_killed(history: History) -> Iterator[Violation]:
    terms: dict[tuple[str, tuple[int, int]], list[tuple[float, int]]] = {}
    for lock in history.locks:
        terms.setdefault((lock.server, lock.session), []).append((lock.at, lock.term))
    for statement in history.statements:
        if not statement.takes_lock or not statement.text.startswith("KILL "):
            continue
        victim = (statement.session[0], int(statement.text.split()[1]))
        for at, term in terms.get((statement.server, victim), ()):
            if at <= statement.at and term > statement.term:
                yield Violation("I", f"{_describe(statement)} ends a session of term {term}")


# Rule II: one writable server


@dataclass(frozen=True, slots=True)
class _WritabilityChange:
    """A server became writable, ``by`` orchestray or its configuration, or ceased to be (``by`` is empty)."""

    at: float
    server: str
    by: str


def _single_writer(history: History) -> Iterator[Violation]:
    writable_since: dict[str, _WritabilityChange] = {}
    rivals: dict[
        str, tuple[float, _WritabilityChange]
    ] = {}  # for each server: the deadline for setting it read-only, and the new master
    for change in sorted(
        _writability_changes(history.statements, history.lives), key=lambda change: change.at
    ):
        if rival := rivals.get(change.server):
            until, successor = rival
            if change.at > until:
                yield _not_fenced(change.server, successor)
            if not change.by or change.at > until:
                del rivals[change.server]
        if not change.by:
            writable_since.pop(change.server, None)
            continue
        for other, since in writable_since.items():
            if other == change.server:
                continue
            back = _reachable_at(history.troubles, other, change.at)
            if since.by != "orchestray":
                back = max(back, since.at + RECONNECT_SECONDS)
            if change.by == "orchestray" and back <= change.at:
                yield Violation(
                    "II",
                    f"{change.server} was opened at {change.at:.6f} while {other} was open, "
                    f"since {since.at:.6f} by {since.by}, and could be reached",
                )
            loser, winner = (other, change) if change.by == "orchestray" else (change.server, since)
            until = _fault_free_at(history.troubles, max(back, change.at)) + FENCED_SECONDS
            rivals.setdefault(loser, (until, winner))
        writable_since[change.server] = change
    for server, (_, successor) in rivals.items():
        yield _not_fenced(server, successor)


def _not_fenced(server: str, successor: _WritabilityChange) -> Violation:
    text = f"{server} was not closed in time, with {successor.server} open since {successor.at:.6f}"
    return Violation("II", f"{text} by {successor.by}")


def _writability_changes(
    statements: Iterable[Statement], lives: Iterable[ProcessEvent]
) -> Iterator[_WritabilityChange]:
    for statement in statements:
        if statement.makes_writable:
            yield _WritabilityChange(statement.at, statement.server, "orchestray")
        elif statement.sets_read_only:
            yield _WritabilityChange(statement.at, statement.server, "")
    for life in lives:
        yield _WritabilityChange(
            life.at, life.server, "configuration" if life.begins and life.writable else ""
        )


def _reachable_at(troubles: Iterable[FaultPeriod], server: str, at: float) -> float:
    """Return when the fault that made the server unreachable at ``at`` ended, or ``at`` if there was none."""
    away = [
        replace(trouble, end=trouble.end + RECONNECT_SECONDS)
        for trouble in troubles
        if server in trouble.away
    ]
    return _end_of(away, at)


def _fault_free_at(troubles: Sequence[FaultPeriod], at: float) -> float:
    return _end_of(troubles, at)


def _end_of(troubles: Sequence[FaultPeriod], at: float) -> float:
    while covering := [trouble.end for trouble in troubles if trouble.begin <= at < trouble.end]:
        at = max(covering)
    return at


# Rule III: terms increase


def _terms_grow(elections: Sequence[Election]) -> Iterator[Violation]:
    leads: dict[int, Election] = {}
    last: dict[str, Election] = {}
    for election in elections:  # in order for each node
        first = leads.setdefault(election.term, election)
        before = last.get(election.node)
        repeated = before is not None and before.term == election.term and before.life == election.life
        if first.node != election.node or (first is not election and not repeated):
            yield Violation(
                "III", f"term {election.term} was won twice, by {first.node} and by {election.node}"
            )
        if before is not None and election.term < before.term:
            yield Violation("III", f"{election.node} led in term {election.term} after {before.term}")
        last[election.node] = election
    in_order = sorted(leads.values(), key=lambda election: election.term)
    for earlier, later in pairwise(in_order):
        if later.at < earlier.at - _CLOCK_SECONDS:
            text = f"term {later.term} ({later.node}) began at {later.at:.0f}"
            yield Violation("III", f"{text}, before term {earlier.term} ({earlier.node}) at {earlier.at:.0f}")


# Rule IV: registrations are durable


def _by_key(registrations: Iterable[Registration]) -> dict[str, list[Registration]]:
    by_key: dict[str, list[Registration]] = {}
    for request in registrations:
        by_key.setdefault(request.key, []).append(request)
    return by_key


def _no_lost_registrations(history: History) -> Iterator[Violation]:
    by_key = _by_key(history.registrations)
    for snapshot in history.readings:
        for key, requests in by_key.items():
            allowed = _allowed_values([request for request in requests if request.answered <= snapshot.at])
            if allowed and (found := snapshot.values.get(key, "")) not in allowed:
                text = f"{snapshot.node} has {found!r} for {key} at {snapshot.at:.3f}"
                yield Violation("IV", f"{text}, acknowledged was {sorted(allowed)}")


def _allowed_values(requests: Sequence[Registration]) -> set[str]:
    """Return the values that a key may have. An empty set (nothing acknowledged) allows any value."""
    acknowledged = [request for request in requests if request.outcome == "acknowledged"]
    if not acknowledged:
        return set()
    last = max(acknowledged, key=lambda request: request.answered)
    late = last.sent - LATE_SECONDS
    return {last.value} | {
        request.value for request in requests if request.outcome == "unknown" and request.sent > late
    }


# Rules V and VI: writes are durable, and the setup heals


def _no_lost_writes(history: History) -> Iterator[Violation]:
    if history.lossless and history.missing:
        some = ", ".join(map(str, sorted(history.missing)[:10]))
        yield Violation("V", f"{len(history.missing)} acknowledged writes are lost: {some}")


def _healed(history: History) -> Iterator[Violation]:
    for healing in history.healings:
        if healing.complaint:
            text = f"not healed after {healing.seconds:.0f} s at {healing.at:.0f}"
            yield Violation("VI", f"{text}: {healing.complaint}")
    if not history.healings:
        yield Violation("VI", "there was no phase without faults")


# Rules VII and VIII: failovers happen, and health reports are true


def _masters_replaced(history: History) -> Iterator[Violation]:
    for outage in history.outages:
        if not outage.successor:
            yield Violation(
                "VII",
                f"{outage.master} died at {outage.at:.0f}, and was not replaced in {outage.seconds:.0f} s",
            )


def _health_reports_are_true(history: History) -> Iterator[Violation]:
    by_key = _by_key(history.registrations)
    for report in history.health_reports:
        who, due = f"{report.node} was healthy at {report.at:.3f}", report.at - BEHIND_SECONDS
        if report.problem:
            yield Violation("VIII", f"{who}, but {report.problem}")
        for key, requests in by_key.items():
            allowed = _allowed_values([request for request in requests if request.answered <= due])
            recent = {
                request.value for request in requests if request.answered > due and request.sent <= report.at
            }
            if allowed and (found := report.values.get(key, "")) not in allowed | recent:
                yield Violation("VIII", f"{who} with {found!r} for {key}; acknowledged was {sorted(allowed)}")


def _describe(statement: Statement) -> str:
    return (
        f"term {statement.term} step {statement.step} on {statement.server} "
        f"at {statement.at:.6f} ({statement.text[:80]})"
    )
