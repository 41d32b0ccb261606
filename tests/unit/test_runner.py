"""The runner behind ``scripts/test``: its parts, ``--continue`` and Ctrl-C."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from services.sandbox.processes import Process
from tests.runner import __main__ as runner
from tests.runner.__main__ import main
from tests.runner.parts import DEFAULT, PARTS, Part
from tests.runner.progress import FAILURES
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
def test_fails(): assert pathlib.Path("fixed").exists()
def test_fails_in_teardown(checked_afterwards): pass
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
    covered = Counter(file for part in PARTS.values() if part is not DEFAULT for file in part.targets())
    assert covered == Counter((ROOT / "tests").rglob("test_*.py"))


def test_an_unknown_part_is_refused_with_the_list_of_parts(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(["--long", "raft", "no-such-part"])
    assert "there is no part no-such-part; the parts are default, " in capsys.readouterr().err


class Checkout:
    """A repository in which the runner's commands are recorded instead of run."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.folder, self.failing = folder, ""
        self.commands: list[str] = []
        self.record = folder / "build" / "passed-parts"
        monkeypatch.setattr(runner, "ROOT", folder)
        monkeypatch.setattr(runner, "_PROGRESS", folder / "build")
        monkeypatch.setattr(runner, "run_supervised", self._run)
        monkeypatch.setattr(Part, "targets", lambda part: [folder / f"{part.name}-tests"])
        (folder / "services").mkdir()
        self.git("init")

    def _run(self, command: list[str]) -> int:
        self.commands.append(" ".join(command))
        return int(f"{self.failing}-tests" in command)

    def git(self, *words: str) -> str:
        command = ["git", "-c", "user.name=a", "-c", "user.email=a@example.com", *words]
        return subprocess.check_output(command, cwd=self.folder, text=True, timeout=60).strip()

    def commit(self, path: str) -> str:
        (self.folder / path).write_text(path)
        self.git("add", path)
        self.git("commit", "-m", path)
        return self.git("rev-parse", "--short=12", "HEAD")

    def run(self, *arguments: str) -> set[str]:
        """Return the names of the parts that have run."""
        self.commands.clear()
        main(["--long", "raft", "api", *arguments])
        return {name for name in PARTS if any(f" {name}-tests " in line for line in self.commands)}


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Checkout:
    return Checkout(tmp_path, monkeypatch)


def test_one_path_is_tested_without_the_installer_and_the_checks(checkout: Checkout) -> None:
    assert main(["tests/unit/views"]) == 0
    (command,) = checkout.commands
    assert " -m pytest " in command and command.endswith("tests/unit/views")


def test_one_file_carries_the_passed_parts_to_another_machine(checkout: Checkout, capsys) -> None:
    first, checkout.failing = checkout.commit("services/a.py"), "api"
    assert checkout.run() == {"raft", "api"}
    carried = checkout.record.read_text()
    assert carried == f"raft {first}\n"
    shutil.rmtree(checkout.record.parent)
    checkout.record.parent.mkdir()
    checkout.record.write_text(carried.replace("\n", "\r\n\r\n"), encoding="utf-8-sig")
    second, checkout.failing = checkout.commit("README.md"), ""
    assert checkout.run("--continue") == {"api"}
    assert checkout.record.read_text() == f"raft {first}\napi {second}\n"
    assert "Repeat" not in capsys.readouterr().out
    checkout.failing = "raft"
    assert checkout.run() == {"raft", "api"} and checkout.record.read_text() == f"api {second}\n"


def test_results_older_than_the_source_are_listed_but_not_repeated(checkout: Checkout, capsys) -> None:
    first, checkout.failing = checkout.commit("services/a.py"), "api"
    checkout.run()
    checkout.commit("services/fix.py")
    checkout.failing = ""
    assert checkout.run("--continue") == {"api"}  # its other tests have passed before the fix
    output = capsys.readouterr().out
    assert output.count(f" on {first}, but services/fix.py has changed since") == 2
    assert output.endswith("scripts/test --long raft api\n")


def test_a_result_without_a_known_source_is_never_current(checkout: Checkout, capsys) -> None:
    checkout.commit("services/a.py")
    (checkout.folder / "services" / "new.py").touch()
    checkout.run()
    (checkout.folder / "services" / "new.py").unlink()
    checkout.record.write_text(checkout.record.read_text() + "api 0123456789ab\n")
    capsys.readouterr()
    assert checkout.run("--continue") == set()
    output = capsys.readouterr().out
    assert "had uncommitted changes" in output and "this checkout lacks that commit" in output


def test_a_part_has_not_passed_if_only_some_of_its_tests_ran(checkout: Checkout) -> None:
    checkout.commit("services/a.py")
    checkout.run("-k", "one")
    assert checkout.run("--continue") == {"raft", "api"}


def test_a_damaged_record_is_refused_and_kept(checkout: Checkout, capsys) -> None:
    checkout.record.parent.mkdir()
    checkout.record.write_text("raft\n")
    with pytest.raises(SystemExit, match="2"):
        checkout.run("--continue")
    assert "line 1 of" in capsys.readouterr().err and checkout.record.read_text() == "raft\n"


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

    assert " 1 failed, 2 passed, 1 error " in summary()
    assert (tmp_path / "progress" / FAILURES).read_text().count("FAILED test_sample.py::test_fails") == 2
    (tmp_path / "fixed").touch()
    assert " 2 passed" in summary()
    assert "passed" not in summary()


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
