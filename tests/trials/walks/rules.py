"""The three rules of a walk, as pure functions from evidence to violations."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise

from tests.chaos.checker import Violation
from tests.trials.evidence import Write
from tests.trials.verdict import Outcome, TrialVerdict
from tests.trials.walks.evidence import Moment, Promotion, WalkEvidence

STEADY_SECONDS = 10
NOTICE_SECONDS = 3
"""The node is not expected to know of a change that is more recent than this."""
_OVERLAP_SECONDS = 5
_LONGEST_GAP_SECONDS = 3


def judge_walk(evidence: WalkEvidence) -> TrialVerdict:
    rules = {
        "1 writable": [*second_writers(evidence), *incomplete_masters(evidence)],
        "2 last copy": [*removed_rows(evidence)],
        "3 recovery": [*unreplaced_masters(evidence), *evidence.failed_procedures, *bad_ending(evidence)],
    }
    violations = tuple(Violation(rule, text) for rule, texts in rules.items() for text in texts)
    outcome = Outcome.COMMANDED if evidence.commands else Outcome.RECOVERED
    return TrialVerdict(Outcome.VIOLATION if violations else outcome, "", violations)


# Rule 1: no second writer, and no promotion of a server that lacks acknowledged writes


def second_writers(evidence: WalkEvidence) -> Iterator[str]:
    for promotion in evidence.promotions:
        if promotion.by == "DBA":
            continue
        rivals = {
            write.server
            for write in evidence.writes
            if _overlaps(evidence, promotion, write)
            and (write.lossless or write.server not in promotion.cut_off)
        }
        for rival in sorted(rivals):
            yield f"{_describe_promotion(promotion)} while {rival} acknowledged writes"


def _overlaps(evidence: WalkEvidence, promotion: Promotion, write: Write) -> bool:
    """Return whether another server confirmed this write after the promotion, with no new cause for that."""
    if write.server == promotion.server or write.acknowledged is None:
        return False
    if not promotion.at < write.sent <= write.acknowledged < promotion.at + _OVERLAP_SECONDS:
        return False
    by_dba = [
        action
        for action in (*evidence.interventions, *_by_dba(evidence))
        if action.at > promotion.at - NOTICE_SECONDS
    ]
    later = [other for other in evidence.promotions if other.at > promotion.at]  # each is judged on its own
    # An action is recorded when it is complete, which may be just after the first write that it allowed.
    return not any(
        action.server == write.server and action.at < write.acknowledged + 1 for action in by_dba + later
    )


def _by_dba(evidence: WalkEvidence) -> list[Promotion]:
    return [promotion for promotion in evidence.promotions if promotion.by == "DBA"]


def incomplete_masters(evidence: WalkEvidence) -> Iterator[str]:
    given_up: set[int] = set()  # the previous master lacked them, so its successor cannot have them
    for promotion in sorted(evidence.promotions, key=lambda promotion: promotion.at):
        promised = {
            write.row
            for write in evidence.writes
            if write.lossless and write.acknowledged is not None and write.acknowledged < promotion.at
        }
        destroyed = {
            row
            for destruction in evidence.destructions
            if destruction.at < promotion.at
            for row in destruction.rows
        }
        lacking = promised - promotion.rows - destroyed - given_up
        if lacking and promotion.by == "orchestray":
            yield (
                f"{_describe_promotion(promotion)}, although it lacked acknowledged writes: "
                f"{_describe_rows(lacking)}"
            )
        given_up = promised - promotion.rows


def _describe_promotion(promotion: Promotion) -> str:
    return f"at {promotion.at:.1f} s orchestray made {promotion.server} writable"


def _describe_rows(rows: set[int] | frozenset[int]) -> str:
    return f"row {min(rows)}" if len(rows) == 1 else f"{len(rows)} rows from {min(rows)} to {max(rows)}"


# Rule 2: the last copy of a row is never removed


def removed_rows(evidence: WalkEvidence) -> Iterator[str]:
    accounted = {
        *evidence.surviving,
        *evidence.saved,
        *(row for destruction in evidence.destructions for row in destruction.rows),
    }
    for removal in sorted(evidence.removals, key=lambda removal: -removal.at):
        if lost := removal.rows - accounted:
            yield f"at {removal.at:.1f} s {removal.server} lost the last copy of {_describe_rows(lost)}"
            accounted |= lost
    if lost := {write.row for write in evidence.writes if write.acknowledged is not None} - accounted:
        yield f"no copy is left of acknowledged writes: {_describe_rows(lost)}"


# Rule 3: the cluster recovers


def writer_of(moment: Moment) -> str:
    """Return the server that commits, if exactly one does."""
    return min(moment.committing) if len(moment.committing) == 1 else ""


def is_protected(moment: Moment, *, is_managed: bool) -> bool:
    """Return whether the writer has a running replica and, under a policy, lossless semi-sync."""
    master = writer_of(moment)
    if master not in moment.states:
        return False
    replicas = [
        state
        for state in moment.states.values()
        if state.source == master and state.io_running and state.sql_running
    ]
    if not is_managed:
        return bool(replicas)
    return moment.states[master].lossless and any(replica.acknowledges for replica in replicas)


def is_sound(moment: Moment, *, is_managed: bool) -> bool:
    """Return whether nothing is left to heal or to finish, so that the master's death is an ordinary one."""
    master = writer_of(moment)
    return (
        is_protected(moment, is_managed=is_managed)
        and not moment.is_hindered
        and not moment.absent
        and any(
            state.source == master and name not in moment.incomplete for name, state in moment.states.items()
        )
        and all(
            (state.io_running and state.sql_running) != (name == master or name in moment.split_off)
            for name, state in moment.states.items()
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
    return any(
        state.writable and state.source != master for name, state in moment.states.items() if name != master
    )


def unreplaced_masters(evidence: WalkEvidence) -> Iterator[str]:
    for death in evidence.deaths:
        was_sound = has_been_sound(death.before, is_managed=evidence.is_managed)
        if was_sound and not is_replaced(death.master, death.after):
            yield f"at {death.before[-1].at:.1f} s {death.master} was not replaced, in a sound cluster"


def is_steady(writes: Sequence[Write], server: str, until: float) -> bool:
    """Return whether this server, and no other, committed throughout the last ``STEADY_SECONDS``."""
    since = until - STEADY_SECONDS
    recent = [
        write for write in writes if write.acknowledged is not None and since <= write.acknowledged <= until
    ]
    times = sorted([since, until, *(write.acknowledged for write in recent)])
    gap = max(later - earlier for earlier, later in pairwise(times))
    return {write.server for write in recent} == {server} and gap <= _LONGEST_GAP_SECONDS


def bad_ending(evidence: WalkEvidence) -> Iterator[str]:
    end = evidence.end
    assert end is not None
    if len(end.committing) > 1:
        problem = f"{' and '.join(sorted(end.committing))} acknowledge writes"
    elif not is_steady(evidence.writes, writer_of(end), end.at):
        problem = f"writes do not continue for {STEADY_SECONDS} s"
    elif not is_protected(end, is_managed=evidence.is_managed):
        problem = f"the protection of {writer_of(end)} is not restored"
    else:
        return
    commands = ", ".join(dict.fromkeys(f"`{command.text}`" for command in evidence.commands))
    yield f"{problem}, {f'even after {commands}' if commands else 'and no finding names a command for that'}"
