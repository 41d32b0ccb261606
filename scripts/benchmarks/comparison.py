"""Compare this checkout with another one: the options ``--against`` and ``--runs`` of a benchmark.

The benchmark code, the servers and the Python packages are this checkout's. Only the nodes run the other
checkout's source. The two take turns, and swap their order each time, so that both meet the same conditions.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import os
import statistics
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from tests.support.nodes.node import orchestray

Figures = Mapping[str, Sequence[float]]
"""The measurements of one run, by name. Lower is better."""

_HERE = Path(__file__).resolve().parents[2]
_RUNS = 10


def parse_arguments(parser: argparse.ArgumentParser, *, rounds: int = 0) -> argparse.Namespace:
    """Add the options of a comparison and parse. ``rounds`` adds ``--rounds``, with this default."""
    add = parser.add_argument
    if rounds:
        add("--rounds", type=_positive, metavar="N", help=f"of one run ({rounds}; 1 with --against)")
    add("--against", type=_checkout, metavar="FOLDER", help="alternate with this checkout; print the ratio")
    add("--runs", type=_positive, metavar="N", help=f"of each checkout, with --against ({_RUNS})")
    arguments = parser.parse_args()
    if arguments.runs and not arguments.against:
        parser.error("--runs needs --against")
    if rounds and not arguments.rounds:
        arguments.rounds = 1 if arguments.against else rounds
    return arguments


def _positive(word: str) -> int:
    if not word.isdigit() or not int(word):
        raise argparse.ArgumentTypeError(f"{word} is not a positive number")
    return int(word)


def _checkout(word: str) -> Path:
    folder = Path(word).resolve()
    if not all((folder / name / "__init__.py").is_file() for name in ("orchestray", "api")):
        raise argparse.ArgumentTypeError(f"{word} is not a checkout of orchestray")
    return folder


def run_or_compare(arguments: argparse.Namespace, run: Callable[[], Figures]) -> None:
    """Call ``run`` once, or with ``--against`` for each checkout in turn. It must start its own nodes."""
    if not arguments.against:
        run()
        return
    checkouts = {"this": _HERE, "other": arguments.against}
    for side, checkout in checkouts.items():
        print(f"{side:<6}{checkout}: {_version(checkout)}", flush=True)
    found = {side: defaultdict[str, list[float]](list) for side in checkouts}
    for number in range(1, (arguments.runs or _RUNS) + 1):
        for side in checkouts if number % 2 else reversed(checkouts):
            with nodes_from(checkouts[side]), _quiet_unless_failing(checkouts[side]):
                figures = run()
            for name, values in figures.items():
                found[side][name] += values
            name, values = next(iter(figures.items()))
            print(f"run {number} {side:<6}{name}: {statistics.median(values):.3f}", flush=True)
    print(f"\n{'medians':<52}{'this':>10}{'other':>10}{'ratio':>8}")
    for name in filter(found["other"].__contains__, found["this"]):
        this, other = (statistics.median(found[side][name]) for side in checkouts)
        print(f"{name:<52}{this:>10.3f}{other:>10.3f}{f'{this / other:.2f}' if other else '-':>8}")
    print("A ratio below 1 means that this checkout is faster or smaller.")


def _version(checkout: Path) -> str:
    with nodes_from(checkout):
        done = orchestray("--version")
    if done.returncode:
        sys.exit(f"bench: {checkout} does not run with this checkout's packages:\n{done.stderr.strip()}")
    return done.stdout.strip()


@contextlib.contextmanager
def nodes_from(checkout: Path) -> Iterator[None]:
    """Make the ``orchestray`` command import its source from this checkout."""
    before = os.environ.copy()
    os.environ["PYTHONPATH"] = str(checkout)
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # or only one of the two might have compiled files
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(before)


@contextlib.contextmanager
def _quiet_unless_failing(checkout: Path) -> Iterator[None]:
    output = io.StringIO()
    try:
        with contextlib.redirect_stdout(output):
            yield
    except BaseException:
        print(f"{output.getvalue()}bench: the run of {checkout} did not succeed", file=sys.stderr)
        raise
