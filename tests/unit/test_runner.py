"""The runner behind ``scripts/test``: its parts, ``--continue`` and Ctrl-C."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from services.host.processes import Process
from tests.runner import __main__ as runner
from tests.runner import parts
from tests.runner.__main__ import main
from tests.runner.parts import DEFAULT, EXTENDED, PARTS, Part
from tests.runner.progress import FAILURES, count_skips, read_durations
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

ENVIRONMENT = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
SAMPLE_TESTS = """
import pathlib, pytest

@pytest.fixture
def checked_afterwards():
    yield
    assert pathlib.Path("fixed").exists()

def test_passes(): pass
def test_skips(): pytest.skip("no  server")
def test_fails(): assert pathlib.Path("fixed").exists()
def test_fails_in_teardown(checked_afterwards): pass
"""
PROPERTY_TEST = """
from hypothesis import given, strategies

@given(strategies.integers())
def test_property(number): pass
"""
SUPERVISOR = """
import sys
from tests.runner.supervision import interrupt_on_signals, run_supervised
interrupt_on_signals()
sys.exit(run_supervised(["/bin/sh", "-c", sys.argv[1]]))
"""
START_DAEMON = "(setsid sh -c 'echo $$ > pid; exec sleep 600' &)"


def test_every_test_file_is_in_exactly_one_long_part() -> None:
    assert [path for part in PARTS.values() for path in part.paths if not path.exists()] == []
    long_parts = [part for part in PARTS.values() if part not in (DEFAULT, EXTENDED)]
    covered = Counter(file for part in long_parts for file in part.targets())
    assert covered == Counter((ROOT / "tests").rglob("test_*.py"))


def test_an_unknown_part_is_refused_with_the_list_of_parts(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(["--long", "raft", "no-such-part"])
    assert "there is no part no-such-part; the parts are default, " in capsys.readouterr().err


class Checkout:
    """A project with two parts, in which each test is recorded instead of run."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.folder, self.failing, self.status = folder, "", 0
        self.commands: list[str] = []
        self.ran: set[str] = set()
        named = {name: Part(name, (folder / "tests" / name,)) for name in ("raft", "api")}
        for module in (runner, parts):
            monkeypatch.setattr(module, "ROOT", folder)
            monkeypatch.setattr(module, "PARTS", named)
        monkeypatch.setattr(runner, "_PROGRESS", folder / "build")
        monkeypatch.setattr(runner, "run_supervised", self._run)
        for path in ("raft/test_log.py", "raft/test_members.py", "api/test_routes.py"):
            (folder / "tests" / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / "tests" / path).touch()

    def _run(self, command: list[str]) -> int:
        self.commands.append(" ".join(command))
        progress = [Path(word.partition("=")[2]) for word in command if word.startswith("--progress=")]
        for file in (word for word in command if word.endswith(".py")):
            if Path(file).stem == self.failing:
                return 1
            if f"{file}::test" not in read_durations(progress[0]):
                self.ran.add(Path(file).stem)
                with (progress[0] / "passed").open("a") as passed:
                    print(f"{len(file)} {file}::test", file=passed)
        return 0

    def run(self, *arguments: str) -> set[str]:
        """Return the test files that have run."""
        self.ran, self.commands = set(), []
        self.status = main(["--long", "raft", "api", *arguments])
        return self.ran


ALL_FILES = {"test_log", "test_members", "test_routes"}


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Checkout:
    return Checkout(tmp_path, monkeypatch)


def test_one_path_is_tested_without_the_installer_and_the_checks(checkout: Checkout) -> None:
    assert main(["tests/unit/views"]) == 0
    (command,) = checkout.commands
    assert " -m pytest " in command and command.endswith("tests/unit/views")


@pytest.mark.parametrize(
    ("arguments", "needs"),
    [([], ["checks"]), (["--long", "extended"], ["tools"]), (["--long", "raft"], ["hosts"])],
)
def test_a_run_installs_only_what_its_parts_need(monkeypatch, arguments, needs) -> None:
    commands = []
    monkeypatch.setattr(runner, "run_supervised", lambda command: commands.append(command) or 1)
    assert main(arguments) == 1 and [command[1:] for command in commands] == [needs]


def test_a_failed_run_continues_where_it_stopped_and_a_new_one_starts_afresh(checkout, capsys) -> None:
    checkout.failing = "test_members"
    assert checkout.run() == {"test_log", "test_routes"} and checkout.status == 1
    checkout.failing = ""
    capsys.readouterr()
    assert checkout.run("--continue") == {"test_members"} and checkout.status == 0
    assert not any("test_routes" in command for command in checkout.commands)
    slowest = capsys.readouterr().out.partition("The slowest tests:")[2]
    assert slowest.index("test_members") < slowest.index("test_routes") < slowest.index("test_log")
    assert checkout.run() == ALL_FILES


def test_a_part_in_which_every_test_is_skipped_has_not_passed(checkout: Checkout, monkeypatch) -> None:
    monkeypatch.setattr(runner, "run_supervised", lambda _: 0)
    checkout.run()
    assert checkout.status == 1
    assert "No test has passed" in (checkout.folder / "build" / "raft" / FAILURES).read_text()


def test_a_part_is_continued_if_arguments_selected_only_some_of_its_tests(checkout: Checkout) -> None:
    checkout.run("-k", "one")
    checkout.run("--continue")
    assert any("test_routes" in command for command in checkout.commands)


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("-p", "xdist.plugin", "-n", "2")], ids=["serial", "parallel"])
def test_a_continued_run_repeats_only_the_tests_that_have_not_passed(
    tmp_path: Path, options: tuple[str, ...]
) -> None:
    (tmp_path / "test_sample.py").write_text(SAMPLE_TESTS)
    command = [sys.executable, "-m", "pytest", "-p", "tests.runner.progress", "--progress=progress", *options]

    def summary() -> str:
        done = subprocess.run(
            command, cwd=tmp_path, env=ENVIRONMENT, capture_output=True, text=True, timeout=300, check=False
        )
        return done.stdout.splitlines()[-1]

    assert " 1 failed, 2 passed, 1 skipped, 1 error " in summary()
    assert (tmp_path / "progress" / FAILURES).read_text().count("FAILED test_sample.py::test_fails") == 2
    (tmp_path / "fixed").touch()
    assert " 2 passed" in summary()
    assert "passed" not in summary()
    assert count_skips(tmp_path / "progress") == {"no server": 1}


@pytest.mark.slow
def test_the_first_property_test_of_a_process_passes_in_ci(tmp_path: Path) -> None:
    (tmp_path / "pytest.ini").write_text("[pytest]\nfilterwarnings = error\n")
    (tmp_path / "test_sample.py").write_text(PROPERTY_TEST)
    command = [sys.executable, "-m", "pytest", "-p", "tests.runner.scheduling"]
    in_ci = ENVIRONMENT | {"CI": "true"}
    done = subprocess.run(
        command, cwd=tmp_path, env=in_ci, capture_output=True, text=True, timeout=300, check=False
    )
    assert done.returncode == 0, done.stdout


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["Ctrl-C", "exit"])
def test_no_process_outlives_a_run(tmp_path: Path, ending: str) -> None:
    """The command ignores SIGINT, and has started a daemon in another session."""
    script = f"trap '' INT; {START_DAEMON}; until [ -e stop ]; do sleep 0.1; done; exit 7"
    pid_file = tmp_path / "pid"
    command = [sys.executable, "-c", SUPERVISOR, script]
    with subprocess.Popen(command, cwd=tmp_path, env=ENVIRONMENT, stderr=subprocess.DEVNULL) as supervisor:
        try:
            daemon = Process.of(int(wait_until(lambda: pid_file.exists() and pid_file.read_text())))
            if ending == "Ctrl-C":
                supervisor.send_signal(signal.SIGINT)
            else:
                (tmp_path / "stop").touch()
            assert supervisor.wait(60) == (-signal.SIGINT if ending == "Ctrl-C" else 7)
        finally:
            (tmp_path / "stop").touch()
    assert not daemon.signal(signal.SIGKILL)
