"""A store on an active-active pair with statement-based replication stays identical on both servers."""

from __future__ import annotations

import os
import re
import subprocess
import sys

import pytest

from services.sandbox.binaries import Mysqld
from tests.support.backends.pairs import WITH_PAIR
from tests.support.paths import ROOT

pytestmark = pytest.mark.long


def test_the_store_and_election_tests_pass_on_a_pair_without_divergence(mariadbd: Mysqld) -> None:
    """Each of those tests is followed by checks for unsafe statements (in the session's warnings and the
    servers' logs), for replication errors, and for rows that differ between the servers.
    """
    done = subprocess.run(
        [
            *(sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-k", "mariadb"),
            *("tests/store", "tests/election"),
        ],
        cwd=ROOT,
        env={**os.environ, WITH_PAIR: "1"},
        capture_output=True,
        text=True,
        timeout=800,
        check=False,
    )
    output = done.stdout + done.stderr
    assert done.returncode == 0, output
    passed = re.search(r"(\d+) passed", output)
    assert passed is not None
    assert int(passed[1]) > 80, output
