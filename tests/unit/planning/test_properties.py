"""Property tests of failover plans: no transaction of a reachable replica is ever silently lost."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import given, settings
from hypothesis import strategies as st

from services.model.gtid import GtidSet
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.transactions import TransactionSet
from services.planning.candidates import Candidate, assess
from services.planning.eligibility import PromotionPolicy
from services.planning.plan import FailoverPlan, Refusal
from services.planning.step_kinds import StepKind
from tests.unit.planning.builders import LOSSLESS, UUIDS, decide, key, master, replica

_NAMES = ("a", "b", "c", "d")


@st.composite
def gtid_sets(draw: st.DrawFn, sources: str = "mxabcd") -> str:
    pieces = []
    for name in sources:
        numbers = draw(st.sets(st.integers(1, 6), max_size=6))
        if numbers:
            pieces.append(f"{UUIDS[name]}:" + ":".join(str(number) for number in sorted(numbers)))
    return str(GtidSet.parse(",".join(pieces)))


@st.composite
def replicas(draw: st.DrawFn) -> tuple[Instance, ...]:
    found = []
    for name in draw(st.lists(st.sampled_from(_NAMES), min_size=1, max_size=4, unique=True)):
        executed = draw(gtid_sets("mx" + name))
        purged = GtidSet.parse(executed) & GtidSet.parse(draw(gtid_sets("mx" + name)))
        found.append(
            replica(
                name,
                executed_gtid_set=executed,
                retrieved_gtid_set=draw(gtid_sets("mx")),
                gtid_purged=str(purged) if draw(st.integers(0, 3)) == 0 else "",
                promotion_rule=draw(st.sampled_from(("must", "prefer", "neutral", "prefer_not", "must_not"))),
                log_replica_updates_enabled=draw(st.integers(0, 9)) > 0,
                version=draw(st.sampled_from(("9.7.0", "9.7.0", "8.4.3"))),
            )
        )
    return tuple(found)


@st.composite
def scenarios(draw: st.DrawFn) -> tuple[Instance, tuple[Instance, ...], PromotionPolicy]:
    reachable = draw(replicas())
    undrainable = draw(st.sets(st.sampled_from(_NAMES), max_size=2))
    failed = master(executed_gtid_set=draw(gtid_sets("mx")))
    return failed, reachable, PromotionPolicy(undrainable=frozenset(key(name) for name in undrainable))


def _final_transactions(plan: FailoverPlan, candidates: dict[InstanceKey, Candidate]) -> TransactionSet:
    """Return the successor's transactions when it is made writable, if each step does just what it says."""
    has = candidates[plan.successor].executed
    for step in plan.steps:
        if step.kind is StepKind.DRAIN and step.instance == plan.successor:
            has = has | GtidSet.parse(step.gtid_set)
        if step.kind is StepKind.FETCH_MISSING:
            holder = candidates[step.source]
            drained = any(s.kind is StepKind.DRAIN and s.instance == step.source for s in plan.steps)
            gives = holder.executed | holder.retrieved if drained else holder.executed
            assert GtidSet.parse(step.gtid_set) <= gives, "it waits for what its source does not have"
            assert holder.purged <= has, "its source would answer with error 1236"
            has = has | GtidSet.parse(step.gtid_set)
    return has


@given(scenarios())
@settings(max_examples=150, deadline=None)
def test_the_successor_gets_every_reachable_transaction_or_the_loss_is_reported(
    scenario: tuple[Instance, tuple[Instance, ...], PromotionPolicy],
) -> None:
    failed, reachable, policy = scenario
    decided = decide(failed, *reachable, policy=policy)
    candidates = {candidate.key: candidate for candidate in assess(failed, reachable, policy)}
    if isinstance(decided, Refusal):
        assert decided.reason
        return
    has = _final_transactions(decided, candidates)
    for candidate in candidates.values():
        assert candidate.holds - has <= GtidSet.parse(decided.abandoned), "a loss is not reported"
        assert candidate.holds <= has or candidate.key in decided.left_out
    recheck = next(step for step in decided.steps if step.kind is StepKind.RECHECK_OLD_MASTER)
    assert GtidSet.parse(recheck.gtid_set) <= has, (
        "the old master's own transactions would be taken for known"
    )
    assert not candidates[decided.successor].bans


@given(scenarios())
@settings(max_examples=60, deadline=None)
def test_every_replica_is_ranked_and_is_promoted_repointed_or_left_out(
    scenario: tuple[Instance, tuple[Instance, ...], PromotionPolicy],
) -> None:
    failed, reachable, policy = scenario
    decided = decide(failed, *reachable, policy=policy)
    assert {ranked.key for ranked in decided.ranking} == {found.key for found in reachable}
    assert all(ranked.reasons for ranked in decided.ranking)
    if isinstance(decided, FailoverPlan):
        repointed = {step.instance for step in decided.steps if step.kind is StepKind.REPOINT}
        assert repointed | {decided.successor, *decided.left_out} == {found.key for found in reachable}
        assert len({step.number for step in decided.steps}) == len(decided.steps)
        assert [step.stage for step in decided.steps] == sorted(step.stage for step in decided.steps)


@given(scenarios(), st.randoms())
@settings(max_examples=40, deadline=None)
def test_the_decision_does_not_depend_on_the_order_of_the_replicas(
    scenario: tuple[Instance, tuple[Instance, ...], PromotionPolicy], random: object
) -> None:
    failed, reachable, policy = scenario
    shuffled = list(reachable)
    random.shuffle(shuffled)  # type: ignore[attr-defined]
    first, second = decide(failed, *reachable, policy=policy), decide(failed, *shuffled, policy=policy)
    assert first.ranking == second.ranking
    assert isinstance(first, FailoverPlan) == isinstance(second, FailoverPlan)
    if isinstance(first, FailoverPlan) and isinstance(second, FailoverPlan):
        assert first.successor == second.successor


@given(st.lists(st.tuples(gtid_sets("mx"), gtid_sets("mx")), min_size=1, max_size=4))
@settings(max_examples=40, deadline=None)
def test_a_failover_with_only_healthy_replicas_is_never_refused(sets: list[tuple[str, str]]) -> None:
    healthy = [
        replica(name, executed_gtid_set=executed, retrieved_gtid_set=retrieved)
        for name, (executed, retrieved) in zip(_NAMES, sets, strict=False)
    ]
    decided = decide(master(), *healthy)
    assert isinstance(decided, FailoverPlan)
    assert not decided.abandoned and not decided.left_out


@given(scenarios())
@settings(max_examples=150, deadline=None)
def test_a_lossless_failover_keeps_every_transaction_of_a_semi_sync_replica(scenario) -> None:
    failed, reachable, policy = scenario
    failed, reachable = (
        replace(failed, **LOSSLESS),
        [replace(server, semi_sync_replica_enabled=True) for server in reachable],
    )
    candidates = {candidate.key: candidate for candidate in assess(failed, reachable, policy)}
    decided = decide(failed, *reachable, policy=policy)
    if isinstance(decided, FailoverPlan):
        assert all(
            candidate.holds <= _final_transactions(decided, candidates) for candidate in candidates.values()
        )
    elif any(not candidate.bans for candidate in candidates.values()):
        assert isinstance(decide(failed, *reachable, policy=policy, forced=True), FailoverPlan)
