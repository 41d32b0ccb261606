"""Decides whether a poll's reply is quiet, and reports it if so."""

from __future__ import annotations

import time
from collections.abc import Callable

from services.model.instance import Observation
from services.model.poll_reports import QuietPoll
from services.mysql.classification import Classifier
from services.mysql.commit_look import CommitSampler, is_writable_master
from services.mysql.poll import PolledServer
from services.mysql.quiet_watch import QuietCommand

__all__ = ["quiet_poll_command"]


def quiet_poll_command(
    server: PolledServer,
    base: Observation,
    commits: CommitSampler,
    classifier: Classifier | None,
    report: Callable[[QuietPoll], None],
) -> QuietCommand | None:
    """Return the poll that follows the reported poll ``base``, or None if the server cannot be quiet."""
    if base.instance is None or base.commit_wait is not None or (prepared := server.quiet_poll()) is None:
        return None
    (packet, reader), takes_commits = prepared, is_writable_master(base.instance)
    last_uptime, complaint = base.instance.uptime_seconds, classifier and classifier.complaint

    def accept(reply: bytes, began: float) -> bool:
        nonlocal last_uptime
        read, now = reader.read(reply), time.monotonic()
        if read is None:
            return False
        progress, uptime = read
        if uptime < last_uptime or (takes_commits and commits.is_due(progress.self_coordinates, now)):
            return False
        if classifier is not None:
            if classifier.complaint != complaint:
                return False
            classifier.poll_succeeded()
            progress = classifier.with_lag(progress)
        last_uptime = uptime
        report(QuietPoll(base, progress, uptime, now - began))
        return True

    return QuietCommand(packet, reader.pattern.end, accept)
