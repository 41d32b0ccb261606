"""Records the state of each node whenever it reports that it is healthy."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

from tests.chaos.history import HealthReport
from tests.chaos.registrar import read_registrations

_EVERY_SECONDS = 1.5
_REPLY_SECONDS = 1.0
_SAMPLE_SECONDS = 2.0
"""During a longer sample, the node could have frozen and recovered between the two health checks."""


class HealthWatch:
    def __init__(self, env):
        self._env = env
        self._stop = threading.Event()
        self._watching = None

    def start(self):
        self._watching = ThreadPoolExecutor(1).submit(self._run)

    def stop(self):
        """Stop sampling, and raise the error that ended the sampling early, if any."""
        self._stop.set()
        if self._watching is not None:
            self._watching.result(120)

    def _run(self):
        while not self._stop.is_set():
            for node in list(self._env.nodes):
                self._stop.wait(_EVERY_SECONDS)
                if report := _report(node):
                    self._env.history.health_reports.append(report)


def _report(node):
    """Return the node's state, or None unless the node is healthy both before and after it is read."""
    began = time.monotonic()
    if not node.try_api("health", _REPLY_SECONDS):
        return None
    state, raft = read_registrations(node), node.try_api("raft-members", _REPLY_SECONDS)
    if (
        state is None
        or not node.try_api("health", _REPLY_SECONDS)
        or time.monotonic() - began > _SAMPLE_SECONDS
    ):
        return None
    own = (
        [member for member in raft["Members"] if member["Address"] == raft["Self"]]
        if raft
        else [{"Problem": ""}]
    )
    return HealthReport(state.at, node.name, state.values, own[0]["Problem"])
