"""The logs of a run outlive its temporary directory."""

import os
import subprocess
import sys

from api.cli import work_directory as module
from api.cli.work_directory import keep_logs_in, work_directory
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

_KILLED_RUN = """
import os, pathlib, sys
from api.cli.work_directory import keep_logs_in, work_directory
with work_directory() as work:
    keep_logs_in(pathlib.Path(sys.argv[1]), work)
    (work / "r/2").mkdir(parents=True)
    (work / "r/2/head.log").write_text("last words")
    os._exit(0)
"""


def test_the_next_run_saves_the_logs_of_a_killed_one(tmp_path):
    subprocess.run([sys.executable, "-c", _KILLED_RUN, tmp_path], cwd=ROOT, check=True, timeout=60)
    with work_directory():
        wait_until(lambda: [log.read_text() for log in tmp_path.glob("logs/*/head.log")] == ["last words"])


def test_only_the_ends_of_the_logs_of_the_last_runs_are_kept(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "_TAIL_BYTES", 1)
    for run in range(1, 8):
        with work_directory() as work:
            keep_logs_in(tmp_path, work)
            os.utime(work / "run.lock", (run, run))
            (work / "r/2/session_latest/logs").mkdir(parents=True)
            (work / "r/2/session_latest/logs/worker.err").write_text(f"run {run}")
    assert [log.read_text() for log in sorted(tmp_path.glob("logs/*/*"))] == list("34567")
