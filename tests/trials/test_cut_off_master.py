"""The master is cut off from the node and its only semi-sync replica, but a local replica keeps it
committing.
"""

from dataclasses import replace

import pytest

from tests.trials.managed import as_managed
from tests.trials.running import run_trials
from tests.trials.scenario import scenario_of

pytestmark = [pytest.mark.long, pytest.mark.alone]


@pytest.mark.usefixtures("mariadbd")
def test_commits_continue_if_the_semi_sync_replica_receives_nothing(tmp_path):
    drawn = as_managed(scenario_of(2725703))
    scenarios = [
        replace(drawn, name=f"{flavour}-{direction}", flavour=flavour, direction=direction)
        for flavour in ("mysql", "mariadb")
        for direction in ("both", "outgoing")
    ]

    verdicts = run_trials(scenarios, tmp_path, "--managed", "--jobs=3")

    assert drawn.policy == "cross-zone.continue"
    assert {name: verdict for name, verdict in verdicts.items() if not verdict.passed} == {}
