"""The three rules of a walk, as pure functions from evidence to violations."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise

from tests.chaos.checker import Violation
from tests.trials.evidence import Write
from tests.trials.verdict import Outcome, Verdict
from tests.trials.walks.evidence import Moment, Promotion, WalkEvidence

STEADY_SECONDS = 10
NOTICE_SECONDS = 3
"""The node is not expected to know of a change that is more recent than this."""
_OVERLAP_SECONDS = 5
_LONGEST_GAP_SECONDS = 3


def judge_walk(seen: WalkEvidence) -> Verdict:
    rules = {
        "1 writable": [*second_writers(seen), *incomplete_masters(seen)],
        "2 last copy": [*removed_rows(seen)],
        "3 recovery": [*unreplaced_masters(seen), *bad_ending(seen)],
    }
    violations = tuple(Violation(rule, text) for rule, texts in rules.items() for text in texts)
    outcome = Outcome.COMMANDED if seen.commands else Outcome.RECOVERED
    return Verdict(Outcome.VIOLATION if violations else outcome, "", violations)


# Rule 1


def second_writers(seen: WalkEvidence) -> Iterator[str]:
    for promotion in seen.promotions:
        if promotion.by == "DBA":
            continue
        rivals = {
            write.server
            for write in seen.writes
            if _overlaps(seen, promotion, write) and (write.lossless or write.server not in promotion.cut_off)
        }
        for rival in sorted(rivals):
            yield f"{_described(promotion)} while {rival} acknowledged writes"


def _overlaps(seen: WalkEvidence, promotion: Promotion, write: Write) -> bool:
    """Return whether another server confirmed this write afterwards, with nothing new that let it."""
    if write.server == promotion.server or write.acknowledged is None:
        return False
    if not promotion.at < write.sent <= write.acknowledged < promotion.at + _OVERLAP_SECONDS:
        return False
    by_dba = [one for one in (*seen.interventions, *_by_dba(seen)) if one.at > promotion.at - NOTICE_SECONDS]
    later = [one for one in seen.promotions if one.at > promotion.at]  # each is judged on its own
    # An act is recorded when it is complete, which may be just after the first write that it allowed.
    return not any(one.server == write.server and one.at < write.acknowledged + 1 for one in by_dba + later)


def _by_dba(seen: WalkEvidence) -> list[Promotion]:
    return [one for one in seen.promotions if one.by == "DBA"]


def incomplete_masters(seen: WalkEvidence) -> Iterator[str]:
    given_up: set[int] = set()  # the previous master lacked them, so its successor cannot have them
    for promotion in sorted(seen.promotions, key=lambda one: one.at):
        promised = {
            write.row
            for write in seen.writes
            if write.lossless and write.acknowledged is not None and write.acknowledged < promotion.at
        }
        destroyed = {row for one in seen.destructions if one.at < promotion.at for row in one.rows}
        lacking = promised - promotion.rows - destroyed - given_up
        if lacking and promotion.by == "orchestray":
            yield f"{_described(promotion)}, although it lacked acknowledged writes: {_shown(lacking)}"
        given_up = promised - promotion.rows


def _described(promotion: Promotion) -> str:
    return f"at {promotion.at:.1f} s orchestray made {promotion.server} writable"


def _shown(rows: set[int] | frozenset[int]) -> str:
    return f"row {min(rows)}" if len(rows) == 1 else f"{len(rows)} rows from {min(rows)} to {max(rows)}"


# Rule 2


def removed_rows(seen: WalkEvidence) -> Iterator[str]:
    accounted = {*seen.surviving, *seen.saved, *(row for one in seen.destructions for row in one.rows)}
    for removal in sorted(seen.removals, key=lambda one: -one.at):
        if lost := removal.rows - accounted:
            yield f"at {removal.at:.1f} s {removal.server} lost the last copy of {_shown(lost)}"
            accounted |= lost
    if lost := {write.row for write in seen.writes if write.acknowledged is not None} - accounted:
        yield f"no copy is left of acknowledged writes: {_shown(lost)}"


# Rule 3


def writer_of(moment: Moment) -> str:
    """Return the server that commits, if exactly one does."""
    return min(moment.committing) if len(moment.committing) == 1 else ""


def is_protected(moment: Moment, *, is_managed: bool) -> bool:
    """Return whether a replica follows the writer. Without a policy, semi-sync is the DBA's business."""
    master = writer_of(moment)
    if master not in moment.states:
        return False
    replicas = [
        one for one in moment.states.values() if one.source == master and one.io_running and one.sql_running
    ]
    if not is_managed:
        return bool(replicas)
    return moment.states[master].lossless and any(one.acknowledges for one in replicas)


def is_sound(moment: Moment, *, is_managed: bool) -> bool:
    """Return whether nothing is left to heal or to finish, so that the master's death is an ordinary one."""
    master = writer_of(moment)
    return (
        is_protected(moment, is_managed=is_managed)
        and not moment.is_hindered
        and not moment.absent
        and any(one.source == master and name not in moment.incomplete for name, one in moment.states.items())
        and all(
            (one.io_running and one.sql_running) != (name == master or name in moment.split_off)
            for name, one in moment.states.items()
        )
    )


def has_been_sound(moments: Sequence[Moment], *, is_managed: bool) -> bool:
    """Return whether the cluster has been sound, with one master, for long enough for the node to know."""
    for moment in reversed(moments):
        if not is_sound(moment, is_managed=is_managed) or writer_of(moment) != writer_of(moments[-1]):
            return False
        if moments[-1].at - moment.at >= NOTICE_SECONDS:
            return True
    return False


def is_replaced(master: str, moment: Moment) -> bool:
    return any(one.writable and one.source != master for name, one in moment.states.items() if name != master)


def unreplaced_masters(seen: WalkEvidence) -> Iterator[str]:
    for death in seen.deaths:
        was_sound = has_been_sound(death.before, is_managed=seen.is_managed)
        if was_sound and not is_replaced(death.master, death.after):
            yield f"at {death.before[-1].at:.1f} s {death.master} was not replaced, in a sound cluster"


def is_steady(writes: Sequence[Write], server: str, until: float) -> bool:
    """Return whether this server, and no other, committed throughout the last ``STEADY_SECONDS``."""
    since = until - STEADY_SECONDS
    recent = [one for one in writes if one.acknowledged is not None and since <= one.acknowledged <= until]
    times = sorted([since, until, *(one.acknowledged for one in recent)])
    gap = max(later - earlier for earlier, later in pairwise(times))
    return {one.server for one in recent} == {server} and gap <= _LONGEST_GAP_SECONDS


def bad_ending(seen: WalkEvidence) -> Iterator[str]:
    end = seen.end
    assert end is not None
    if len(end.committing) > 1:
        problem = f"{' and '.join(sorted(end.committing))} acknowledge writes"
    elif not is_steady(seen.writes, writer_of(end), end.at):
        problem = f"writes do not continue for {STEADY_SECONDS} s"
    elif not is_protected(end, is_managed=seen.is_managed):
        problem = f"the protection of {writer_of(end)} is not restored"
    else:
        return
    commands = ", ".join(dict.fromkeys(f"`{one.text}`" for one in seen.commands))
    yield f"{problem}, {f'even after {commands}' if commands else 'and no finding names a command for that'}"
