"""Tests that this host's node could rebuild the servers with the shipped script."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Iterable

from services.model.keys import InstanceKey
from services.planning.setup.configuration import REBUILD_SCRIPT
from services.planning.setup.model import Action, SetupStep

_SECONDS = 300.0


def rebuild_obstacles(servers: Iterable[InstanceKey]) -> list[SetupStep]:
    """Return a step for a person if the test fails. It changes nothing."""
    test = ["runuser", "-u", "orchestray", "--", REBUILD_SCRIPT, "--check", *map(str, servers)]
    try:
        done = subprocess.run(
            test, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=_SECONDS, check=False
        )
    except subprocess.TimeoutExpired:
        why = f"the test took longer than {_SECONDS:g} s"
    else:
        why = (done.stderr.strip()[-600:] or "see its output") if done.returncode else ""
    text = f"rebuilds would fail, so correct this, and repeat the test: {why}"
    return [SetupStep(Action.MANUAL, text, body=(shlex.join(test),))] if why else []
