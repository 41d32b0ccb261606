"""The runner behind ``scripts/test``: its parts, ``--continue`` and Ctrl-C."""

from __future__ import annotations

import json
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
from tests.runner import parts
from tests.runner.__main__ import main
from tests.runner.changes import RECORD
from tests.runner.parts import DEFAULT, PARTS, Part
from tests.runner.progress import FAILURES, count_skips, read_passed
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
    covered = Counter(file for part in PARTS.values() if part is not DEFAULT for file in part.targets())
    assert covered == Counter((ROOT / "tests").rglob("test_*.py"))


def test_an_unknown_part_is_refused_with_the_list_of_parts(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(["--long", "raft", "no-such-part"])
    assert "there is no part no-such-part; the parts are default, " in capsys.readouterr().err


class Checkout:
    """A repository with two parts, in which each test is recorded instead of run."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.folder, self.failing, self.status = folder, "", 0
        self.commands: list[str] = []
        self.ran: set[str] = set()
        self.record = folder / RECORD
        named = {name: Part(name, (folder / "tests" / name,)) for name in ("raft", "api")}
        for module in (runner, parts):
            monkeypatch.setattr(module, "ROOT", folder)
            monkeypatch.setattr(module, "PARTS", named)
        monkeypatch.setattr(runner, "_PROGRESS", folder / "build")
        monkeypatch.setattr(runner, "run_supervised", self._run)
        self.git("init")
        self.commit("tests/raft/test_members.py", "from tests.support import members")
        self.commit("tests/support/members.py", "import tests.support.ports")
        for path in (
            "tests/support/ports.py",
            "tests/raft/test_log.py",
            "tests/api/test_routes.py",
            "services/a.py",
        ):
            self.first = self.commit(path)

    def _run(self, command: list[str]) -> int:
        self.commands.append(" ".join(command))
        progress = [Path(word.partition("=")[2]) for word in command if word.startswith("--progress=")]
        for file in (word for word in command if word.endswith(".py")):
            if Path(file).stem == self.failing:
                return 1
            if f"{file}::test" not in read_passed(progress[0]):
                self.ran.add(Path(file).stem)
                with (progress[0] / "passed").open("a") as passed:
                    print(f"0.1 {file}::test", file=passed)
        return 0

    def git(self, *words: str) -> str:
        command = ["git", "-c", "user.name=a", "-c", "user.email=a@example.com", *words]
        return subprocess.check_output(command, cwd=self.folder, text=True, timeout=60).strip()

    def commit(self, path: str, text: str = "") -> str:
        (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
        with (self.folder / path).open("a") as file:
            print(text, file=file)
        self.git("add", path)
        self.git("commit", "-m", path)
        return self.git("rev-parse", "--short=12", "HEAD")

    def run(self, *arguments: str) -> set[str]:
        """Return the test files that have run."""
        self.ran = set()
        self.status = main(["--long", "raft", "api", *arguments])
        return self.ran

    def commits(self) -> dict[str, str]:
        return {name: result["commit"] for name, result in json.loads(self.record.read_text()).items()}


ALL_FILES = {"test_log", "test_members", "test_routes"}


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Checkout:
    return Checkout(tmp_path, monkeypatch)


def test_one_path_is_tested_without_the_installer_and_the_checks(checkout: Checkout) -> None:
    assert main(["tests/unit/views"]) == 0
    (command,) = checkout.commands
    assert " -m pytest " in command and command.endswith("tests/unit/views")


def test_the_committed_record_carries_the_passed_parts_to_another_machine(checkout: Checkout) -> None:
    checkout.failing = "test_routes"
    checkout.run()
    assert checkout.status == 1 and main(["--release", "api"]) == 1
    assert json.loads(checkout.record.read_text())["raft"]["passed"] == 2
    shutil.rmtree(checkout.folder / "build")
    checkout.record.write_text(checkout.record.read_text().replace("\n", "\r\n"), encoding="utf-8-sig")
    for path in (RECORD, "README.md", "tests/README.md", "docs/picture.png"):
        last = checkout.commit(path)
    checkout.failing = ""
    assert checkout.run("--continue") == {"test_routes"} and checkout.status == 0
    assert checkout.commits() == {"raft": checkout.first, "api": last} and main(["--release"]) == 0
    checkout.failing = "test_log"
    checkout.run()
    assert checkout.commits() == {"api": last}


def test_results_older_than_the_source_fail_unless_they_are_accepted_by_name(
    checkout: Checkout, capsys
) -> None:
    checkout.failing = "test_members"
    checkout.run()
    checkout.commit("services/fix.py")
    checkout.failing = ""
    assert checkout.run("--continue") == {"test_members"} and checkout.status == 1
    output = capsys.readouterr().out
    assert output.count(", but services/fix.py has changed since") == 2
    assert checkout.commits() == {"raft": f"{checkout.first}+continued", "api": checkout.first}
    assert output.endswith("scripts/test --long raft api\n")
    assert [main(["--release", *older]) for older in ([], ["raft"], ["raft", "api"])] == [1, 1, 0]
    checkout.git("revert", "--no-edit", "HEAD")  # test_members has passed only with the fix
    assert [main(["--release", *older]) for older in ([], ["raft"])] == [1, 0]


def test_a_part_in_which_every_test_is_skipped_has_not_passed(checkout: Checkout, monkeypatch) -> None:
    monkeypatch.setattr(runner, "run_supervised", lambda _: 0)
    checkout.run()
    assert (checkout.status, checkout.commits()) == (1, {})
    assert "No test has passed" in (checkout.folder / "build" / "raft" / FAILURES).read_text()


@pytest.mark.parametrize(
    ("changed", "repeated"),
    [
        ("tests/raft/test_log.py", {"test_log"}),
        ("tests/support/ports.py", {"test_members"}),
        ("tests/raft/conftest.py", {"test_log", "test_members"}),
        ("tests/raft/program.py", {"test_log", "test_members"}),
        ("tests/conftest.py", ALL_FILES),
        ("tests/data/store.json", ALL_FILES),
        ("tests/support/unused.py", set()),
    ],
)
def test_a_change_to_the_tests_outdates_those_that_can_use_it(checkout: Checkout, changed, repeated) -> None:
    checkout.run()
    checkout.commit(changed)
    assert main(["--release"]) == bool(repeated)
    assert checkout.run("--continue") == repeated
    assert checkout.status == main(["--release"]) == 0


def test_a_result_without_a_known_source_is_never_accepted(checkout: Checkout, capsys) -> None:
    (checkout.folder / "services" / "new.py").touch()
    checkout.run()
    (checkout.folder / "services" / "new.py").unlink()
    modified = f"{checkout.first}+modified"
    checkout.record.write_text(checkout.record.read_text().replace(modified, "0123456789ab", 1))
    capsys.readouterr()
    assert main(["--release", "raft", "api"]) == 1
    output = capsys.readouterr().out
    assert "had uncommitted changes" in output and "this checkout lacks that commit" in output


def test_a_part_has_not_passed_if_only_some_of_its_tests_ran(checkout: Checkout) -> None:
    checkout.run("-k", "one")
    assert checkout.status == 0 and not checkout.record.exists()


def test_a_damaged_record_is_refused_and_kept(checkout: Checkout, capsys) -> None:
    checkout.record.write_text('{"raft": 1}')
    with pytest.raises(SystemExit, match="2"):
        checkout.run("--continue")
    assert "is damaged" in capsys.readouterr().err and checkout.record.read_text() == '{"raft": 1}'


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
