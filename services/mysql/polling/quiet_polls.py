"""Decides whether a poll's reply is quiet, and reports it if so."""

from __future__ import annotations

import math
import time
from collections.abc import Callable

from services.model.instance import Observation
from services.model.poll_reports import QuietPoll
from services.mysql.polling.classification import Classifier
from services.mysql.polling.commit_look import CommitSampler, is_writable_master
from services.mysql.polling.poll import PolledServer
from services.mysql.watching.quiet_watch import QuietCommand


class QuietPolls:
    """The polls that follow the reported poll ``base``, at the latest ``until`` that monotonic time.

    ``classifier`` is None if no query is configured.
    """

    __slots__ = (
        "_base", "_classifier", "_commits", "_detected", "_everything", "_has_gtids", "_regular", "_report",
        "_server", "_takes_commits", "_until", "_uptime",
    )  # fmt: skip

    def __init__(
        self,
        server: PolledServer,
        base: Observation,
        commits: CommitSampler,
        classifier: Classifier | None,
        report: Callable[[QuietPoll], None],
        *,
        until: float = math.inf,
    ) -> None:
        assert base.instance is not None
        self._server, self._base, self._commits, self._report = server, base, commits, report
        self._classifier, self._detected, self._until = classifier, classifier and classifier.state, until
        self._uptime, self._takes_commits = base.instance.uptime_seconds, is_writable_master(base.instance)
        self._has_gtids = base.instance.gtid_mode == "ON"
        self._regular, self._everything = (server.quiet_poll(everything=kind) for kind in (False, True))

    @property
    def are_possible(self) -> bool:
        return self._regular is not None and self._base.commit_wait is None

    def command(self, now: float) -> QuietCommand | None:
        """Return the poll that is due at this time, or None if its reply must be parsed."""
        if now >= self._until:
            return None
        prepared = self._everything if self._server.is_everything_due(now) else self._regular
        return prepared and QuietCommand(prepared[0], prepared[1].pattern.end, self._accept)

    def _accept(self, reply: bytes, began: float) -> bool:
        everything, now = self._server.is_everything_due(began), time.monotonic()
        prepared = self._everything if everything else self._regular
        if prepared is None or (read := prepared[1].read(reply)) is None:
            return False
        progress, uptime = read
        executed = progress.executed_gtid_set if self._has_gtids else ""
        if uptime < self._uptime or (
            self._takes_commits and self._commits.is_due(progress.self_coordinates, now, executed)
        ):
            return False
        if (classifier := self._classifier) is not None:
            if classifier.state != self._detected:
                return False
            classifier.poll_succeeded()
            progress = classifier.with_lag(progress)
        if everything:
            self._server.everything_polled_at = began
        self._uptime = uptime
        self._report(QuietPoll(self._base, progress, uptime, now - began))
        return True
