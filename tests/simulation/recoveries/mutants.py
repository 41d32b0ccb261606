"""Patches that each remove one rule from the product. The simulation must catch every one of them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any
from unittest.mock import patch

from services.analysis import evidence, report
from services.changes import cluster_states
from services.changes.failover import failover_run
from services.model.advice_kinds import AdviceKind
from services.planning import candidates
from services.planning.failover import failover_plan
from services.planning.plan import Cause, FailoverPlan, RefusalCode
from services.planning.semi_sync import commit_holders
from services.planning.step_kinds import StepKind
from services.recovery import preconditions
from tests.simulation.checker import BrokenPromiseError

_Patch = tuple[Any, str, Any]


def _plans_without(kind: StepKind) -> _Patch:
    def plan(*args: Any, **kwargs: Any) -> Any:
        result = failover_plan.plan_promotion(*args, **kwargs)
        if isinstance(result, FailoverPlan):
            result = replace(result, steps=tuple(step for step in result.steps if step.kind is not kind))
        return result

    return failover_run, "plan_promotion", plan


def _without(function: Callable[..., Any], unwanted: Callable[[Any], bool]) -> Callable[..., list[Any]]:
    return lambda *args, **kwargs: [item for item in function(*args, **kwargs) if not unwanted(item)]


def _evaluate_as_whole_cluster(problem: Any, facts: Any, _is_fragment: bool) -> Any:
    return evidence.evaluate_evidence(problem, facts, False)


_bans, _exclusions = candidates.promotion_bans, preconditions.exclusions

MUTANTS: dict[str, tuple[str, tuple[_Patch, ...]]] = {
    "never promotes": (
        "although a safe promotion exists",
        ((failover_plan, "_why_unsafe", lambda *_: Cause(RefusalCode.NOT_COMPARABLE, "always in doubt")),),
    ),
    "absent replicas are never released": (
        "although a safe promotion exists",
        ((commit_holders, "_any_reached", lambda *_: False),),
    ),
    "a refusal names no command": (
        "no named command restores writes",
        ((failover_plan, "refused_loss_advice", lambda *_: ""),),
    ),
    "must_not is no ban": (
        "its rule is must_not",
        ((candidates, "promotion_bans", _without(_bans, lambda why: why == "promotion rule must_not")),),
    ),
    "an old master is not dialled again": (
        "is opened, and .* takes writes, too",
        (_plans_without(StepKind.RECHECK_OLD_MASTER),),
    ),
    "a relay log is not executed": (
        "promoted without what was acknowledged",
        (_plans_without(StepKind.DRAIN),),
    ),
    "others are not read from": (
        "promoted without what was acknowledged",
        (_plans_without(StepKind.FETCH_MISSING),),
    ),
    "rule 3 is removed": (
        "acknowledges .*, and .* has replaced it|promoted without what was acknowledged",
        ((failover_plan, "check_acknowledged_writes", lambda *_: None),),
    ),
    "what replicas forgot is not missed": (
        "promoted without what was acknowledged",
        ((commit_holders, "_lost_relay_log", lambda *_: False),),
    ),
    "no evidence of death is needed": (
        "is to be replaced and has worked for",
        ((evidence, "_missing_evidence", lambda *_: ()),),
    ),
    "recoveries do not exclude each other": (
        "begins beside that of",
        (
            (cluster_states.ClusterStates, "may_enter", lambda *_: True),
            (cluster_states, "_check_transition", lambda *_: None),
        ),
    ),
    "a recovery keeps its cluster": (
        "a recovery has not ended",
        ((cluster_states.ClusterStates, "end", lambda *_: None),),
    ),
    "fragments are clusters": (
        "a fragment is recovered",
        (
            (report, "evaluate_evidence", _evaluate_as_whole_cluster),
            (
                preconditions,
                "exclusions",
                lambda *args, **kwargs: iter(_without(_exclusions, _is_fragment)(*args, **kwargs)),
            ),
        ),
    ),
    "an open candidate is taken for closed": (
        "is undone, and .* is open",
        ((failover_run, "promoted_candidate", lambda *_: _no_candidate()),),
    ),
}
"""Maps each mutant's name to a pattern for the expected violation, and to its patches."""


def _is_fragment(why: Any) -> bool:
    return bool(why.kind is AdviceKind.FRAGMENT)


async def _no_candidate() -> None:
    return None


@contextmanager
def mutant(name: str) -> Iterator[None]:
    with ExitStack() as patches:
        for target, attribute, replacement in MUTANTS[name][1]:
            patches.enter_context(patch.object(target, attribute, replacement))
        yield


def first_to_catch(name: str, run: Callable[[int], object], seeds: Iterable[int]) -> int | None:
    with mutant(name):
        for seed in seeds:
            try:
                run(seed)
            except BrokenPromiseError as error:
                if re.search(MUTANTS[name][0], str(error)):
                    return seed
    return None
