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

import pytest

from tests.runner.parts import DEFAULT, EXTENDED, PARTS, WITHOUT_LONG, Part
from tests.runner.progress import FAILURES, count_skips, read_durations
from tests.runner.supervision import interrupt_on_signals, run_supervised
from tests.support.folders import remove_folders_of_killed_runs
from tests.support.hosts.namespaces import remove_namespaces_of_killed_runs
from tests.support.paths import ROOT

_PYTEST = (sys.executable, "-m", "pytest")
_PREPARE = ROOT / "tests" / "runner" / "prepare"
_PROGRESS = ROOT / "build" / "test-progress"
_RESULT = "result"
_SLOWEST = 10
_INTERRUPTED = 130


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(
        "scripts/test",
        usage="%(prog)s [--quick | --long [PART ...]] [--continue | PYTEST ARGUMENT ...]",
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
        help="leave out the tests that passed in the previous run",
    )
    options, rest = parser.parse_known_args(arguments)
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
        return run_supervised([*_PYTEST, *(() if options.long else ("-m", WITHOUT_LONG)), *rest])
    parts = [PARTS[name] for name in names or PARTS] if options.long else [DEFAULT]
    return _prepare(parts) or _run_parts(parts, rest, resume=options.resume)


def _prepare(parts: list[Part]) -> int:
    needs = {"checks" if part is DEFAULT else "tools" if part is EXTENDED else "hosts" for part in parts}
    return run_supervised([str(_PREPARE), *sorted(needs)])


def _run_parts(parts: list[Part], pytest_arguments: list[str], *, resume: bool) -> int:
    for part in () if resume else parts:
        shutil.rmtree(_PROGRESS / part.name, ignore_errors=True)
    results, failed = {}, []
    for part in parts:
        file = _PROGRESS / part.name / _RESULT
        if file.exists():
            results[part.name] = file.read_text(encoding="utf-8")
        elif result := _run_part(part, pytest_arguments):
            results[part.name] = result
            if not pytest_arguments:  # they may have selected only some tests
                file.write_text(result, encoding="utf-8")
        else:
            results[part.name] = f"FAILED: see {file.with_name(FAILURES).relative_to(ROOT)}"
            failed.append(part)
    _print_slowest(parts)
    print("", *(f"{name:<14}{result}" for name, result in results.items()), sep="\n")
    if failed:
        print("To run only the tests that have not passed, repeat the command with --continue.")
    return int(bool(failed))


def _print_slowest(parts: list[Part]) -> None:
    durations = (item for part in parts for item in read_durations(_PROGRESS / part.name).items())
    print("\nThe slowest tests:")
    for test, seconds in sorted(durations, key=lambda item: -item[1])[:_SLOWEST]:
        print(f"{seconds:6.0f} s  {test}")


def _run_part(part: Part, pytest_arguments: list[str]) -> str:
    """Run the tests of the part that have not passed yet. Return its result, or "" if it fails."""
    print(f"Running part {part.name}", flush=True)
    folder, began = _PROGRESS / part.name, time.monotonic()
    folder.mkdir(parents=True, exist_ok=True)
    command = [*_PYTEST, "-p", "tests.runner.progress", f"--progress={folder}"]
    command += (str(path.relative_to(ROOT)) for path in part.targets())
    statuses = {run_supervised([*command, *options, *pytest_arguments]) for options in part.rounds()}
    count, skips = len(read_durations(folder)), count_skips(folder)
    if statuses - {pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED}:
        return ""
    if not count:
        with (folder / FAILURES).open("a", encoding="utf-8") as failures:
            print(f"No test has passed. Skipped: {skips}", file=failures)
        return ""
    skipped = "".join(f"; {number} skipped: {reason}" for reason, number in skips.items())
    return f"{count} passed in {(time.monotonic() - began) / 60:.1f} min{skipped}"


if __name__ == "__main__":
    interrupt_on_signals()
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(_INTERRUPTED)
    finally:
        remove_folders_of_killed_runs()
        remove_namespaces_of_killed_runs()
