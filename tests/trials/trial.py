"""One trial from start to end: prepare, inject the fault, wait, act as the operator, collect the evidence."""

from __future__ import annotations

import json
import re
import shutil
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import asdict, replace
from pathlib import Path

from tests.trials.clients import Clients
from tests.trials.cluster import TABLES, Cluster
from tests.trials.console import Console, named_command
from tests.trials.evidence import Command, Evidence, Write
from tests.trials.faults import Injection
from tests.trials.fitness import END_OFFLINE_MODE
from tests.trials.monitoring import MonitoringCheck
from tests.trials.oracle import Duty, counts_as_master, expect, master_fails, must_converge
from tests.trials.preparation import Preparation
from tests.trials.route import Route
from tests.trials.saving import save_trial
from tests.trials.scenario import MASTER, RESTARTS, Condition
from tests.trials.show_watch import watch_show
from tests.trials.verdict import Outcome, TrialVerdict, judge, with_monitoring_violations, with_violations

_WATCH_SECONDS = 10  # a healthy master is watched for this long
_LAG_SECONDS = 2  # lagging replicas stay blocked for this long after the fault
_PATIENCE_SECONDS = 4  # before the operator acts on a refusal: the node may still fail over
_CLEAN_UP_SECONDS = 90  # MySQL takes 60 s to stop an applier in an incomplete transaction
_CONVERGE_SECONDS = 20
_START_ADVICE = re.compile(r"; run `(orchestray -c start-replica [^`]+)`")
_LOCK_ADVICE = re.compile(r"<(?P<server>\w+)> can block writes too: run `(?P<kill>KILL \d+)`")
_MAX_COMMANDS = 3  # make a replica eligible, accept a loss, commit without acknowledgements


class Trial:
    def __init__(self, cluster: Cluster, console: Console) -> None:
        self._cluster, self._console, self._scenario = cluster, console, cluster.scenario
        self._clients = Clients(cluster)
        self._monitoring = MonitoringCheck(cluster, console)
        self._watch = watch_show(console.node, cluster, is_excused=lambda _: self._clients.is_idle)
        self._evidence: Evidence | None = None
        self._fault_at = 0.0
        self._timeline: list[str] = []

    def run(self, starting: threading.Lock, logs: Path, *, keep: bool) -> TrialVerdict:
        """Run the trial. ``starting`` is held while the servers start, which would starve other trials."""
        with ExitStack() as cleanup:
            cleanup.callback(shutil.rmtree, self._cluster.folder, ignore_errors=True)
            cleanup.callback(self._console.forget)
            try:
                with starting:
                    self._note("starting the servers")
                    self._cluster.start(cleanup)
                verdict = self._verdict(cleanup, starting)
                verdict = with_violations(verdict, self._watch.violations(self._clients.writes))
                self._monitoring.check_phantom_servers()
                verdict = with_monitoring_violations(verdict, self._monitoring.evidence)
            except Exception as error:
                self._note(traceback.format_exc())
                verdict = TrialVerdict(Outcome.SETUP_ERROR, self._console.with_names(repr(error)))
            if keep or not verdict.passed:
                self._save(logs, verdict)
            return verdict

    def _verdict(self, cleanup: ExitStack, _starting: threading.Lock) -> TrialVerdict:
        return judge(self._play(cleanup))

    def _prepare(self, cleanup: ExitStack) -> Preparation:
        cluster, console, clients = self._cluster, self._console, self._clients
        self._note("preparing")
        self._monitoring.discover(cleanup)
        self._monitoring.check_locks()
        self._monitoring.check_phantom_servers()
        clients.start(Route(cluster, cleanup) if self._scenario.is_routed else None)
        cleanup.callback(clients.stop)
        preparation = Preparation(cluster, clients, console, cleanup)
        preparation.run()
        console.ignore_earlier_recoveries()
        self._watch.start()
        cleanup.callback(self._watch.stop)
        return preparation

    def _play(self, cleanup: ExitStack) -> Evidence:
        cluster, console, clients = self._cluster, self._console, self._clients
        preparation = self._prepare(cleanup)
        evidence = Evidence(scenario=self._scenario, before=cluster.states(), rehearsal=console.rehearsal())
        self._evidence = evidence
        _check_prepared(evidence)
        injection = Injection(cluster, clients)
        injection.start_last_transaction()
        self._note("fault")
        self._fault_at = time.monotonic()
        injection.inject()
        evidence.injected = self._now()
        lag = threading.Timer(_LAG_SECONDS, preparation.lag.close)
        lag.start()
        cleanup.callback(lag.join)
        if not master_fails(self._scenario):
            time.sleep(_WATCH_SECONDS)
        self._restore_writes(evidence)
        if evidence.master and not self._settles(evidence):
            evidence.master = ""
            self._restore_writes(evidence)
        self._note(f"committing: {evidence.master or 'none'}")
        self._collect(evidence, preparation)
        self._note("end")
        return evidence

    def _restore_writes(self, evidence: Evidence) -> None:
        self._await_commit(evidence)
        while not evidence.master and len(evidence.commands) < _MAX_COMMANDS + bool(self._scenario.closed):
            if self._end_offline_mode_if_advised(evidence):
                self._await_commit(evidence, self._scenario.reconnect_seconds)
                continue
            refusal = self._refusal(evidence)
            evidence.refusal = evidence.refusal or self._console.with_names(refusal)
            command = self._new_command(evidence, refusal)
            if not command:
                return
            self._note(command)
            evidence.commands.append(Command(self._now(), command, self._console.run(command)))
            self._kill_if_advised(evidence)
            self._await_commit(evidence)

    def _kill_if_advised(self, evidence: Evidence) -> None:
        """Kill the first client that the last command has named as the holder of a lock on the successor."""
        if advice := _LOCK_ADVICE.search(self._console.with_names(evidence.commands[-1].output)):
            self._note(advice[0])
            self._cluster[advice["server"]].execute(advice["kill"])

    def _is_advised_to_end_offline_mode(self, evidence: Evidence) -> bool:
        closed = self._scenario.closed
        if not closed or any(command.text == END_OFFLINE_MODE for command in evidence.commands):
            return False
        recoveries = self._console.recoveries(with_text=True)
        return any(
            recovery.ended and recovery.successor == closed and END_OFFLINE_MODE in recovery.text
            for recovery in recoveries
        )

    def _end_offline_mode_if_advised(self, evidence: Evidence) -> bool:
        """Disable ``offline_mode`` on the successor if a recovery advises that, and return whether it did."""
        if not self._is_advised_to_end_offline_mode(evidence):
            return False
        self._note(END_OFFLINE_MODE)
        evidence.commands.append(Command(self._now(), END_OFFLINE_MODE))
        self._cluster.set_global(self._scenario.closed, "offline_mode", "OFF")
        return True

    def _await_commit(self, evidence: Evidence, more_seconds: float = 0) -> None:
        """Wait until a master commits, the deadline has passed, or a justified refusal names a command."""
        deadline = self._now() + self._scenario.commit_seconds + more_seconds
        refused_at = None
        while self._now() < deadline:
            since = time.monotonic()
            time.sleep(0.7)
            evidence.recoveries = self._console.recoveries()
            states = self._cluster.states()
            if not evidence.commands:
                evidence.unaided = states
            writers = self._clients.committing(since) & {name for name in states if states[name].writable}
            writers = {name for name in writers if counts_as_master(self._scenario, name)}
            if writers:
                evidence.master = min(writers, key=MASTER.__eq__)
                return
            justified = evidence.commands or expect(evidence).duty in (Duty.MAY_REFUSE, Duty.PROMOTE)
            decided = (
                any(recovery.ended for recovery in evidence.recoveries)
                or self._now() > evidence.injected + _WATCH_SECONDS
            )
            if justified and decided and self._has_advice(evidence):
                refused_at = refused_at or self._now()
                if self._now() > refused_at + _PATIENCE_SECONDS and all(
                    recovery.ended for recovery in evidence.recoveries
                ):
                    return

    def _has_advice(self, evidence: Evidence) -> bool:
        return self._is_advised_to_end_offline_mode(evidence) or bool(
            self._new_command(evidence, self._refusal(evidence))
        )

    def _refusal(self, evidence: Evidence) -> str:
        """Return the errors of the last recovery of a master, or else the reasons of the analysis."""
        is_back = self._scenario.fault in RESTARTS and not any(
            recovery.successor for recovery in evidence.recoveries
        )
        if is_back:  # a refusal to replace it is out of date
            return self._console.reasons()
        masters = {MASTER, *(recovery.successor for recovery in evidence.recoveries)}
        errors = "".join(
            [
                recovery.errors
                for recovery in evidence.recoveries
                if recovery.ended and recovery.failed in masters
            ][-1:]
        )
        return (
            errors if self._new_command(evidence, errors) else f"{errors} {self._console.reasons()}".strip()
        )

    @staticmethod
    def _new_command(evidence: Evidence, refusal: str) -> str:
        command = named_command(refusal)
        if evidence.scenario.durability != "lossless" and (start := _START_ADVICE.search(refusal)):
            command = start[1]  # this must do without a loss
        return "" if any(executed.text == command for executed in evidence.commands) else command

    def _collect(self, evidence: Evidence, preparation: Preparation) -> None:
        cluster, clients, console = self._cluster, self._clients, self._console
        evidence.after, evidence.recoveries = cluster.states(), console.recoveries()
        clients.stop()
        if evidence.master:
            preparation.lift_conditions(must_converge(evidence))
            seconds = _CLEAN_UP_SECONDS if self._scenario.in_flight else _CONVERGE_SECONDS
            within(seconds + self._scenario.reconnect_seconds, lambda: self._converged(evidence))
        evidence.recoveries = console.recoveries(with_loss=True, with_text=True)
        evidence.writes = list(map(self._since_fault, clients.writes))
        evidence.disconnects = [(name, at - self._fault_at) for name, at in clients.disconnects]
        if evidence.master:
            evidence.shown_state = console.shown_state(evidence.master)
            evidence.missing = sorted(
                {write.row for write in evidence.writes} - cluster.rows(evidence.master)
            )

    def _settles(self, evidence: Evidence) -> bool:
        """Wait until all recoveries have ended, and return whether a single master commits.

        A master that restarted may commit for a moment before it is fenced and replaced.
        """
        within(_CLEAN_UP_SECONDS, lambda: all(recovery.ended for recovery in self._console.recoveries()))
        return within(_CONVERGE_SECONDS, lambda: self._has_one_master(evidence))

    def _has_one_master(self, evidence: Evidence) -> bool:
        since = time.monotonic()
        time.sleep(0.5)
        states = self._cluster.states()
        found = [name for name in states if states[name].writable and counts_as_master(self._scenario, name)]
        if len(found) != 1:
            return False
        evidence.master = found[0]
        return evidence.master in self._clients.committing(since)

    def _converged(self, evidence: Evidence) -> bool:
        cluster = self._cluster
        evidence.recoveries = self._console.recoveries()
        evidence.differing = {}
        for name in evidence.after.keys() - {evidence.master, MASTER}:
            tables = [*TABLES, "app.bulk"]
            upstream = {
                name,
                *(replica.source for replica in self._scenario.replicas if replica.name == name),
            }
            if Condition.FILTERED in map(self._scenario.condition_of, upstream):
                tables.remove(TABLES[1])
            own, wanted = cluster.rows(name, tables), cluster.rows(evidence.master, tables)
            if own != wanted:
                counts = f"{len(wanted - own)} rows missing, {len(own - wanted)} extra"
                evidence.differing[name] = f"{counts}; {cluster.state(name)}"
        return evidence.differing.keys().isdisjoint(must_converge(evidence))

    def _now(self) -> float:
        return time.monotonic() - self._fault_at

    def _since_fault(self, write: Write) -> Write:
        acknowledged = write.acknowledged and write.acknowledged - self._fault_at
        return replace(write, sent=write.sent - self._fault_at, acknowledged=acknowledged)

    def _note(self, text: str) -> None:
        self._timeline.append(f"{time.strftime('%H:%M:%S')} {text}")

    def _save(self, logs: Path, verdict: TrialVerdict) -> None:
        files = {
            "evidence.json": json.dumps(self._evidence and asdict(self._evidence), indent=1),
            "show.log": self._watch.timeline(),
            **self._console.files(),
        }
        save_trial(logs, self._scenario, self._cluster, self._timeline, verdict, files)


def _check_prepared(evidence: Evidence) -> None:
    scenario, master = evidence.scenario, evidence.before[MASTER]
    assert master.writable, "the master is read-only before the fault"
    assert master.lossless == (scenario.durability == "lossless"), f"the master's settings: {master}"
    for replica in scenario.replicas:
        state = evidence.before.get(replica.name)
        assert state is None or state.source == replica.source, f"{replica.name} before the fault: {state}"


def within(seconds: float, condition: Callable[[], bool], *, pause_seconds: float = 0.5) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(pause_seconds)
    return True
