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
from collections.abc import Iterator

import pytest

from tests.runner.parts import DEFAULT, PARTS, Part
from tests.runner.passed_parts import PassedParts
from tests.runner.progress import FAILURES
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
        help="leave out the parts and tests that have passed",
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
        return run_supervised([*_PYTEST, *(() if options.long else ("-m", DEFAULT.marks)), *rest])
    try:
        passed = PassedParts(_PROGRESS / "passed-parts", ROOT)
    except ValueError as error:
        parser.error(str(error))
    if status := run_supervised([str(_PREPARE), *(["--long"] if options.long else [])]):
        return status
    parts = [PARTS[name] for name in names or PARTS] if options.long else [DEFAULT]
    return _run_parts(parts, rest, passed, resume=options.resume)


def _run_parts(parts: list[Part], pytest_arguments: list[str], passed: PassedParts, *, resume: bool) -> int:
    if not resume:
        for part in parts:
            shutil.rmtree(_PROGRESS / part.name, ignore_errors=True)
            passed.record(part.name, None)
    results = {part.name: "passed" if part.name in passed.commits else "not finished" for part in parts}
    try:
        for part in [part for part in parts if part.name not in passed.commits]:
            print(f"Running part {part.name}", flush=True)
            began, commit = time.monotonic(), _first_commit(part, passed)
            has_passed = _run_part(part, pytest_arguments)
            if has_passed and not pytest_arguments:  # arguments may have selected only some tests
                passed.record(part.name, commit)
            minutes = f"in {(time.monotonic() - began) / 60:.1f} min"
            log = (_PROGRESS / part.name / FAILURES).relative_to(ROOT)
            results[part.name] = f"passed {minutes}" if has_passed else f"FAILED {minutes}: see {log}"
    finally:
        print("", *_summary(results, passed), sep="\n")
        is_complete = all(result.startswith("passed") for result in results.values())
        if not is_complete:
            print("To run only the tests that have not passed, repeat the command with --continue.")
    return 0 if is_complete else 1


def _first_commit(part: Part, passed: PassedParts) -> str:
    """Return the commit on which the part began, because a continued run keeps the results from then."""
    file = _PROGRESS / part.name / "commit"
    if not file.exists():
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(passed.current_commit(), encoding="utf-8")
    return file.read_text(encoding="utf-8")


def _summary(results: dict[str, str], passed: PassedParts) -> Iterator[str]:
    outdated = []
    for name, result in results.items():
        if name not in passed.commits:
            yield f"{name:<14}{result}"
        elif why := passed.why_outdated(name):
            outdated.append(name)
            yield f"{name:<14}{result} on {passed.commits[name]}, but {why}"
        else:
            yield f"{name:<14}{result} on {passed.commits[name]}"
    if outdated:
        yield f"Repeat those that the changes can affect: scripts/test --long {' '.join(outdated)}"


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
