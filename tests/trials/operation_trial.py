"""One trial of a planned operation: prepare, request a dry run and the operation, collect the evidence."""

from __future__ import annotations

import threading
import time
from contextlib import ExitStack

from tests.trials.operations import PAUSE_SECONDS, OperationEvidence, judge_operation
from tests.trials.scenario import NOT_APPLYING, Condition
from tests.trials.show_watch import critical_lines
from tests.trials.trial import Trial, within
from tests.trials.verdict import TrialVerdict, with_violations

_CONVERGE_SECONDS = 20


class OperationTrial(Trial):
    def _verdict(self, cleanup: ExitStack, starting: threading.Lock) -> TrialVerdict:
        cluster, console, clients = self._cluster, self._console, self._clients
        self._prepare(cleanup).lag.close()
        before = cluster.states()
        self._note("dry run")
        dry_run = console.operate(*self._scenario.operation, dry_run=True)
        after_dry_run = cluster.states()
        with starting:  # servers that start would take the CPU, and so pause the writes
            self._note("operation")
            began = time.monotonic()
            assert within(_CONVERGE_SECONDS, lambda: bool(clients.committing(began))), "no client commits"
            logged = len(console.files()["node.log"])
            reply = console.operate(*self._scenario.operation, dry_run=False)
            replied = time.monotonic()
            time.sleep(1.2 * PAUSE_SECONDS)
            until = time.monotonic()
        clients.stop()
        writes = [write for write in clients.writes if write.acknowledged is not None]
        evidence = self._evidence = OperationEvidence(
            scenario=self._scenario,
            before=before,
            dry_run=dry_run,
            after_dry_run=after_dry_run,
            reply=reply,
            after=cluster.states(),
            commits=sorted((write.acknowledged, write.server) for write in writes if write.sent >= began),
            watched_until=until,
        )
        evidence.resumed = evidence.master in clients.committing(replied)
        rows = {write.row for write in writes}

        def converged() -> bool:
            evidence.missing = {
                name: len(rows - cluster.rows(name)) for name in _servers_with_all_rows(evidence)
            }
            return not any(evidence.missing.values())

        within(_CONVERGE_SECONDS, converged)
        alarms = critical_lines(console.files()["node.log"][logged:]) if reply.ok else []
        return with_violations(judge_operation(evidence), alarms)


def _is_repaired(evidence: OperationEvidence, name: str) -> bool:
    is_torn = evidence.scenario.condition_of(name) is Condition.RELAY_LOG_TORN
    return is_torn and evidence.after[name].sql_running


def _servers_with_all_rows(evidence: OperationEvidence) -> list[str]:
    """Return the master and the servers that get all its rows, with no stalled or filtered one on the way."""
    found, partial = [evidence.master], {*NOT_APPLYING, Condition.FILTERED}
    for source in found:
        found += [
            name
            for name, state in evidence.after.items()
            if state.source == source
            and name not in found
            and (evidence.scenario.condition_of(name) not in partial or _is_repaired(evidence, name))
        ]
    return found
