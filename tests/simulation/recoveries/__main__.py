"""``scripts/simulate [--trials | --walks] --seeds N [--first SEED]`` runs many seeds.

``--seed S`` replays one seed and prints its log. ``--mutants`` prints the first seed that catches each
mutant, for the table in ``test_mutants``. With ``--walks``, ``--name NAME`` replays a frozen walk, and
``--freeze S`` prints the frozen form of a seed.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections import Counter

from tests.simulation.recoveries.mutants import MUTANTS, first_to_catch
from tests.simulation.recoveries.random_faults import run_random_faults
from tests.simulation.recoveries.trial import trial
from tests.simulation.walks.frozen import find_frozen, format_frozen
from tests.simulation.walks.generator import draw_walk
from tests.simulation.walks.walk import play, walk


def main() -> int:
    parser = argparse.ArgumentParser(prog="simulate", description="Recoveries under a simulator.")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--trials", action="store_true", help="the scenarios of scripts/trials, not chaos")
    kind.add_argument("--walks", action="store_true", help="the walks of scripts/trials --walk, not chaos")
    parser.add_argument("--seeds", type=int, default=1000, help="how many")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    one = parser.add_mutually_exclusive_group()
    one.add_argument("--seed", type=int, help="replay this one and print its log")
    one.add_argument("--name", help="replay the frozen walk with this name, or this part of its name")
    one.add_argument("--freeze", type=int, metavar="SEED", help="print the frozen form of this seed's walk")
    parser.add_argument("--mutants", action="store_true", help="the first seed that catches each mutant")
    args = parser.parse_args()
    if args.walks and args.mutants:
        parser.error("the mutants of walks need no seeds: run scripts/test tests/simulation/walks")
    if not args.walks and (args.name is not None or args.freeze is not None):
        parser.error("--name and --freeze need --walks")
    if args.freeze is not None:
        print(format_frozen(draw_walk(args.freeze)), end="")
        return 0
    if args.name is not None:
        try:
            frozen = find_frozen(args.name)
        except LookupError as error:
            parser.error(str(error))
        print(play(frozen, verbose=True).outcome)
        return 0
    run, flag = (
        (walk, "--walks ") if args.walks else (trial, "--trials ") if args.trials else (run_random_faults, "")
    )
    seeds = range(args.first, args.first + args.seeds)
    if args.seed is not None:
        print(run(args.seed, verbose=True).outcome)
        return 0
    if args.mutants:
        for name in MUTANTS:
            print(f"{name}: {first_to_catch(name, run, seeds)}", flush=True)
        return 0
    started, broken, counts, outcomes = time.process_time(), 0, Counter[str](), Counter[str]()
    for seed in seeds:
        try:
            simulation = run(seed)
        except Exception as error:
            broken += 1
            print(f"scripts/simulate {flag}--seed {seed}: {error!r}", flush=True)
            continue
        counts.update(simulation.counts)
        outcomes[simulation.outcome] += 1
    for counted in (counts, outcomes):
        print("; ".join(f"{number} {name}" for name, number in counted.most_common()))
    print(f"{args.seeds} seeds, {broken} broken, {time.process_time() - started:.0f} s of CPU")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
