"""The runner behind ``scripts/test``: its parts, ``--continue`` and Ctrl-C."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from services.sandbox.processes import Process
from tests.runner.__main__ import main
from tests.runner.parts import DEFAULT, PARTS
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
