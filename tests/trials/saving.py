"""Keeps the files that explain a trial."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from tests.trials.cluster import Cluster
from tests.trials.verdict import TrialVerdict


def save_trial(
    logs: Path,
    scenario: Any,
    cluster: Cluster,
    timeline: Sequence[str],
    verdict: TrialVerdict,
    more: Mapping[str, str],
) -> None:
    """Write the timeline, the scenario, the servers' error logs, and ``more`` texts by their file names."""
    lines = [
        str(scenario),
        " ".join(f"{name}={server.key}" for name, server in cluster.servers.items()),
        *timeline,
        f"{verdict.outcome.value}: {verdict.why}",
        *(f"{violation.rule}: {violation.text}" for violation in verdict.violations),
    ]
    files = {
        "trial.log": "\n".join([*lines, ""]),
        "scenario.json": json.dumps(asdict(scenario), indent=1),
        **{f"{name}.err": server.log_tail(1000) for name, server in cluster.servers.items()},
        **more,
    }
    logs.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (logs / name).write_text(text)
