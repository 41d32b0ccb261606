"""``scripts/simulate --walks`` runs random walks, the bounded search, or one walk with its log."""

from __future__ import annotations

import argparse
import gc
import sys
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from multiprocessing import get_context
from pathlib import Path

from tests.simulation.checker import BrokenPromiseError
from tests.simulation.walks.frozen import FrozenWalk, find_frozen, format_frozen, parse_frozen
from tests.simulation.walks.generator import draw_walk
from tests.simulation.walks.search import MAX_STEPS, PARTS
from tests.simulation.walks.walk import SimulatedWalk
from tests.trials.walks.tiers import PROMISED_TIERS, tier_of


@dataclass(frozen=True, slots=True)
class _Result:
    frozen: FrozenWalk
    counts: Counter[str] = field(default_factory=Counter)
    violation: str = ""
    is_failure: bool = False


def _run_series(series: Sequence[FrozenWalk]) -> list[_Result]:
    results = []
    for frozen in series:
        simulation = SimulatedWalk(frozen)
        try:
            simulation.run(simulation.play_all())
        except BrokenPromiseError as error:
            is_promised = tier_of(frozen.walk) in PROMISED_TIERS
            results.append(_Result(frozen, simulation.counts, str(error), is_failure=is_promised))
        except Exception as error:
            results.append(_Result(frozen, violation=repr(error), is_failure=True))
        else:
            results.append(_Result(frozen, simulation.counts))
        if simulation.steps_until_stop:
            break
        assert frozen.leader_stops_after < MAX_STEPS, f"raise MAX_STEPS for {frozen.name}"
    return results


def _run_all(all_series: Iterable[Sequence[FrozenWalk]], jobs: int, violations: Path | None) -> int:
    began, failures, counts = time.monotonic(), 0, Counter[str]()
    walks, violated = Counter[int](), Counter[int]()
    # Only forks can find the functions of a __main__ module. Fewer collections save a tenth of the time.
    with get_context("fork").Pool(jobs, gc.set_threshold, (50_000,)) as pool:
        for result in (entry for results in pool.imap(_run_series, all_series) for entry in results):
            tier = tier_of(result.frozen.walk)
            counts += result.counts
            walks[tier] += 1
            failures += result.is_failure
            if walks.total() % 1000 == 0:
                print(f"{walks.total()} walks after {time.monotonic() - began:.0f} s", flush=True)
            if result.violation:
                violated[tier] += 1
                label = "FAIL" if result.is_failure else "counted"
                print(f"{label} {result.frozen.name} (tier {tier}): {result.violation}", flush=True)
            if result.violation and violations is not None:
                with violations.open("a") as file:
                    print(format_frozen(replace(result.frozen, violation=result.violation)), file=file)
    print("; ".join(f"{number} {name}" for name, number in counts.most_common()))
    for tier in sorted(walks):
        print(f"tier {tier}: {walks[tier]} walks, {violated[tier]} with a violation")
    print(f"{failures} failures, {time.monotonic() - began:.0f} s")
    return 1 if failures else 0


def _replay(frozen: FrozenWalk) -> int:
    simulation = SimulatedWalk(frozen, verbose=True)
    try:
        simulation.run(simulation.play_all())
    except BrokenPromiseError as error:
        print(f"tier {tier_of(frozen.walk)}: {error}")
        return 1
    print(simulation.outcome)
    return 0


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="simulate --walks", description="Walks on simulated servers.")
    add, one_of = parser.add_argument, parser.add_mutually_exclusive_group().add_argument
    one_of("--seeds", type=int, default=1000, help="how many random walks")
    one_of("--search", nargs="*", choices=list(PARTS), help="run the bounded search, or these parts of it")
    one_of("--seed", type=int, help="replay this one and print its log")
    one_of("--name", help="replay the frozen walk with this name, or this part of its name")
    one_of("--freeze", type=int, metavar="SEED", help="print the frozen form of this seed's walk")
    add("--first", type=int, default=0, help="the first seed")
    add(
        "--tiers",
        type=int,
        nargs="+",
        choices=(1, 2, 3),
        default=PROMISED_TIERS,
        help="of random walks (1 2)",
    )
    add("--jobs", type=int, default=1, metavar="N", help="processes (1)")
    add("--file", type=Path, help="append the walks with a violation to it; with --name, look there")
    args = parser.parse_args(arguments)
    if args.freeze is not None:
        print(format_frozen(draw_walk(args.freeze, args.tiers)), end="")
        return 0
    if args.seed is not None:
        return _replay(draw_walk(args.seed, args.tiers))
    if args.name is not None:
        try:
            return _replay(find_frozen(args.name, args.file and parse_frozen(args.file.read_text())))
        except (LookupError, OSError) as error:
            parser.error(str(error))
    if args.search is not None:
        series = (walks for part in args.search or PARTS for walks in PARTS[part]())
    else:
        series = ([draw_walk(seed, args.tiers)] for seed in range(args.first, args.first + args.seeds))
    return _run_all(series, args.jobs, args.file)


if __name__ == "__main__":
    sys.exit(main([argument for argument in sys.argv[1:] if argument != "--walks"]))
