"""``scripts/simulate [--trials] --seeds N [--first SEED]`` runs many seeds.

``--seed S`` replays one seed and prints its log. ``--mutants`` prints the first seed that catches each
mutant, for the table in ``test_mutants``.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections import Counter

from tests.simulation.recoveries.mutants import MUTANTS, first_to_catch
from tests.simulation.recoveries.random_faults import run_random_faults
from tests.simulation.recoveries.trial import trial


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="simulate", description="Recoveries under a simulator.", epilog="See also --walks --help."
    )
    parser.add_argument("--trials", action="store_true", help="the scenarios of scripts/trials, not chaos")
    parser.add_argument("--seeds", type=int, default=1000, help="how many")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--seed", type=int, help="replay this one and print its log")
    parser.add_argument("--mutants", action="store_true", help="the first seed that catches each mutant")
    args = parser.parse_args()
    run, flag = (trial, "--trials ") if args.trials else (run_random_faults, "")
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
