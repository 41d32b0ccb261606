"""``scripts/simulate-raft --seeds N [--first SEED] [--changes]`` prints each seed that breaks an invariant.

With ``--changes``, members are also replaced, added and removed during each run.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections import Counter

from tests.simulation.changes import simulate_member_changes
from tests.simulation.chaos import simulate_faults


def main() -> int:
    parser = argparse.ArgumentParser(prog="simulate-raft", description="Raft's core under a simulator.")
    parser.add_argument("--seeds", type=int, default=1000, help="how many")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--changes", action="store_true", help="change the members meanwhile")
    args = parser.parse_args()
    started, broken, counts = time.process_time(), 0, Counter[str]()
    for seed in range(args.first, args.first + args.seeds):
        try:
            world, changes = simulate_member_changes(seed) if args.changes else (simulate_faults(seed), 0)
        except Exception as error:
            broken += 1
            print(f"seed {seed}: {error!r}", flush=True)
            continue
        counts["acknowledged"] += len(world.checker.acknowledged)
        counts["terms"] += len(world.checker.leaders)
        counts["changes"] += changes
    took = time.process_time() - started
    print(
        f"{args.seeds} seeds, {counts['acknowledged']} acknowledged commands, {counts['terms']} terms, "
        f"{counts['changes']} changes of members, "
        f"{broken} broken, {took:.0f} s of CPU"
    )
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
