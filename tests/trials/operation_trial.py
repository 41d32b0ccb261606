"""One trial of a planned operation: prepare, request a dry run and the operation, collect the evidence."""

from __future__ import annotations

import threading
import time
from contextlib import ExitStack

from tests.trials.operations import PAUSE_SECONDS, OperationEvidence, judge_operation
from tests.trials.scenario import NOT_APPLYING, Condition
from tests.trials.trial import Trial, within
from tests.trials.verdict import Verdict

_CONVERGE_SECONDS = 20


class OperationTrial(Trial):
    def _verdict(self, endings: ExitStack, starting: threading.Lock) -> Verdict:
        cluster, console, clients = self._cluster, self._console, self._clients
        self._prepare(endings).lag.close()
        before = cluster.states()
        self._note("dry run")
        dry_run = console.operate(*self._scenario.operation, dry_run=True)
        after_dry_run = cluster.states()
        with starting:  # servers that start would take the CPU, and so pause the writes
            self._note("operation")
            began = time.monotonic()
            assert within(_CONVERGE_SECONDS, lambda: bool(clients.committing(began))), "no client commits"
            reply = console.operate(*self._scenario.operation, dry_run=False)
            time.sleep(1.2 * PAUSE_SECONDS)
            until = time.monotonic()
        clients.stop()
        writes = [one for one in clients.writes if one.acknowledged is not None]
        seen = self._seen = OperationEvidence(
            scenario=self._scenario,
            before=before,
            dry_run=dry_run,
            after_dry_run=after_dry_run,
            reply=reply,
            after=cluster.states(),
            commits=sorted((one.acknowledged, one.server) for one in writes if one.sent >= began),
            watched_until=until,
        )
        rows = {one.row for one in writes}

        def converged() -> bool:
            seen.missing = {name: len(rows - cluster.rows(name)) for name in _applying_all(seen)}
            return not any(seen.missing.values())

        within(_CONVERGE_SECONDS, converged)
        return judge_operation(seen)


def _applying_all(seen: OperationEvidence) -> list[str]:
    """The master, and the servers that no stalled or filtered one separates from it."""
    found, partial = [seen.master], {*NOT_APPLYING, Condition.FILTERED}
    for source in found:
        found += [
            name
            for name, state in seen.after.items()
            if state.source == source
            and name not in found
            and seen.scenario.condition_of(name) not in partial
        ]
    return found
