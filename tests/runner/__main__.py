"""Runs the default tests, or with --long all parts or the named ones. Other arguments go to pytest.

With a path or other pytest arguments and no part, it runs no static checks and installs nothing.
"""

from __future__ import annotations

import argparse
import itertools
import re
import shutil
import sys
import time
from collections.abc import Sequence
from functools import cache
from pathlib import Path

import pytest

from tests.runner.changes import CONTINUED, RECORD
from tests.runner.parts import DEFAULT, PARTS, Part
from tests.runner.passed_parts import PassedParts, Result
from tests.runner.progress import FAILURES, count_skips, forget_results, read_passed
from tests.runner.supervision import interrupt_on_signals, run_supervised
from tests.support.folders import remove_folders_of_killed_runs
from tests.support.hosts.namespaces import remove_namespaces_of_killed_runs
from tests.support.paths import ROOT

_PYTEST = (sys.executable, "-m", "pytest")
_PREPARE = ROOT / "tests" / "runner" / "prepare"
_PROGRESS = ROOT / "build" / "test-progress"
# Tests often wait, so two cores can serve three workers. More only delay the servers and nodes.
_PARALLEL = ("--numprocesses", "3", "--dist", "loadfile", "--no-loadscope-reorder")
# The tests that run alone leave about one core idle, which the default part gives to those that only compute.
_BESIDE_ALONE = ("--numprocesses", "2", "--dist", "loadfile", "--no-loadscope-reorder", "--fill-idle-time")
_INTERRUPTED = 130
_HOW_TO_CONTINUE = "To run only the tests that have not passed, repeat the command with --continue."


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(
        "scripts/test",
        usage="%(prog)s [--quick | --long [PART ...]] [--continue | PYTEST ARGUMENT ...]\n"
        "       %(prog)s --release [OLDER PART ...]",
        description=__doc__,
        epilog=f"parts: {', '.join(PARTS)}",
        allow_abbrev=False,
    )
    parser.add_argument("--quick", action="store_true", help="run only the lint and the fast unit tests")
    parser.add_argument("--long", action="store_true", help="run all parts, or those that are named")
    parser.add_argument(
        "--continue",
        dest="resume",
        action="store_true",
        help="leave out the parts and tests that have passed",
    )
    parser.add_argument(
        "--release",
        nargs="*",
        metavar="OLDER PART",
        help=f"run nothing, but fail unless {RECORD} has a current result of every part that is not named",
    )
    options, rest = parser.parse_known_args(arguments)
    if options.release is not None and (
        rest or options.quick or options.long or options.resume or set(options.release) - set(PARTS)
    ):
        parser.error(f"--release takes only the names of parts, which are {', '.join(PARTS)}")
    names = list(itertools.takewhile(PARTS.__contains__, rest)) if options.long else []
    rest = rest[len(names) :]
    if options.long and rest and re.fullmatch(r"[a-z][a-z-]*", rest[0]) and not (ROOT / rest[0]).exists():
        parser.error(f"there is no part {rest[0]}; the parts are {', '.join(PARTS)}")
    if options.resume and (options.quick or (rest and not names)):
        parser.error("--continue works only on parts: use it alone, or with --long and the parts' names")
    if options.quick:
        lint = (sys.executable, "-m", "ruff", "check", "--quiet", ".")
        selection = ("-m", "not long and not slow", "--numprocesses", "2", "tests/unit")
        return run_supervised(lint) or run_supervised([*_PYTEST, "-q", *selection, *rest])
    if rest and not names:
        return run_supervised([*_PYTEST, *(() if options.long else ("-m", DEFAULT.marks)), *rest])
    try:
        passed = PassedParts(ROOT)
    except ValueError as error:
        parser.error(str(error))
    if options.release is not None:
        return _report(list(PARTS.values()), passed, {}, accepted=options.release)
    if status := run_supervised([str(_PREPARE), *(["--long"] if options.long else [])]):
        return status
    if not options.long:
        return _run_default(passed, resume=options.resume)
    return _run_parts([PARTS[name] for name in names or PARTS], rest, passed, resume=options.resume)


def _run_default(passed: PassedParts, *, resume: bool) -> int:
    """Run the default tests without recording them, so that the checkout stays unchanged."""
    if not resume:
        shutil.rmtree(_PROGRESS / DEFAULT.name, ignore_errors=True)
    if (result := _run_timed(DEFAULT, [], passed)) is None:
        print("", _failure(DEFAULT), _HOW_TO_CONTINUE, sep="\n")
        return 1
    stale = passed.staleness(result.commit, DEFAULT.test_files()) if resume else None
    print(f"\n{result}" + (f", but {stale.why}: repeat it without --continue" if stale else ""))
    return 1 if stale else 0


def _run_parts(parts: list[Part], pytest_arguments: list[str], passed: PassedParts, *, resume: bool) -> int:
    for part in parts:
        result = passed.results.get(part.name)
        stale = result and passed.staleness(result.commit, part.test_files())
        if not resume:
            shutil.rmtree(_PROGRESS / part.name, ignore_errors=True)
        if result and not pytest_arguments and (not resume or (stale and not stale.is_source)):
            passed.record(part.name, None)
    outcomes = {}
    try:
        for part in [part for part in parts if pytest_arguments or part.name not in passed.results]:
            print(f"Running part {part.name}", flush=True)
            if (result := _run_timed(part, pytest_arguments, passed)) is None:
                outcomes[part.name] = _failure(part)
            if not (result and pytest_arguments):  # arguments may have selected only some tests
                passed.record(part.name, result)
    finally:
        if pytest_arguments:
            print("", *outcomes.values(), sep="\n")
        status = int(bool(outcomes)) if pytest_arguments else _report(parts, passed, outcomes)
    return status


def _failure(part: Part) -> str:
    return f"FAILED: see {(_PROGRESS / part.name / FAILURES).relative_to(ROOT)}"


def _report(
    parts: list[Part], passed: PassedParts, failures: dict[str, str], accepted: Sequence[str] = ()
) -> int:
    """Print the result of each part, and return 1 if one is missing, or outdated and not ``accepted``."""
    missing, outdated = [part.name for part in parts if part.name not in passed.results], []
    print()
    for part in parts:
        result = passed.results.get(part.name)
        line = str(result or failures.get(part.name, "has not passed"))
        if result and (stale := passed.staleness(result.commit, part.test_files())):
            is_accepted = stale.is_older and part.name in accepted
            line += f", but {stale.why}{' (accepted)' if is_accepted else ''}"
            outdated += [] if is_accepted else [part.name]
        print(f"{part.name:<14}{line}")
    if missing:
        print(f"To run the tests that have not passed: scripts/test --long {' '.join(missing)} --continue")
    if outdated:
        print(f"Repeat those that the changes can affect: scripts/test --long {' '.join(outdated)}")
    return 1 if missing or outdated else 0


def _run_timed(part: Part, pytest_arguments: list[str], passed: PassedParts) -> Result | None:
    """Run the tests of the part that have not passed yet. Return None if one fails."""
    folder, began = _PROGRESS / part.name, time.monotonic()
    commit, timer = _tested_commit(folder, passed), folder / "minutes"
    minutes = float(timer.read_text(encoding="utf-8")) if timer.exists() else 0.0
    try:
        has_passed = _run_part(part, pytest_arguments)
    finally:
        minutes += (time.monotonic() - began) / 60
        timer.write_text(str(minutes), encoding="utf-8")
    count = len(read_passed(folder))
    if has_passed and not count:
        with (folder / FAILURES).open("a", encoding="utf-8") as failures:
            print(f"No test has passed. Skipped: {count_skips(folder)}", file=failures)
    return Result(commit, round(minutes, 1), count, count_skips(folder)) if has_passed and count else None


def _tested_commit(folder: Path, passed: PassedParts) -> str:
    """Forget the results of tests that have changed, and return the commit for which the rest holds.

    After a change to the source, that is still the commit on which the part began, with a suffix.
    """
    file, checkout = folder / "commit", passed.checkout
    folder.mkdir(parents=True, exist_ok=True)
    commit = file.read_text(encoding="utf-8") if file.exists() else checkout.commit()
    if (changes := checkout.changes_since(commit)) is not None:
        forget_results(folder, cache(lambda test_file: bool(checkout.affecting(changes, [test_file]))))
        is_mixed = changes.source or commit.endswith(CONTINUED)
        commit = commit.removesuffix(CONTINUED) + CONTINUED if is_mixed else checkout.commit()
    file.write_text(commit, encoding="utf-8")
    return commit


def _run_part(part: Part, pytest_arguments: list[str]) -> bool:
    """Run the part's tests in parallel, and then those that need the machine to themselves."""
    progress = ("-p", "tests.runner.progress", f"--progress={_PROGRESS / part.name}")
    targets = [str(path.relative_to(ROOT)) for path in part.targets()]
    last, last_options = ("(alone or computing)", _BESIDE_ALONE) if part is DEFAULT else ("alone", ())
    statuses = [
        run_supervised([*_PYTEST, *progress, *targets, "-m", marks, *options, *pytest_arguments])
        for marks, options in (
            (f"{part.marks} and not {last}", _PARALLEL),
            (f"{part.marks} and {last}", last_options),
        )
    ]
    return all(status in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED) for status in statuses)


if __name__ == "__main__":
    interrupt_on_signals()
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(_INTERRUPTED)
    finally:
        remove_folders_of_killed_runs()
        remove_namespaces_of_killed_runs()
