"""One trial from start to end: prepare, inject the fault, wait, act as the operator, collect the evidence."""

from __future__ import annotations

import json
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
from tests.trials.fitness import OPENING
from tests.trials.monitoring import MonitoringCheck
from tests.trials.oracle import Duty, counts_as_master, expect, master_fails, must_converge
from tests.trials.preparation import Preparation
from tests.trials.scenario import MASTER, RESTARTS, Condition
from tests.trials.verdict import Outcome, Verdict, judge, with_monitoring

_WATCH_SECONDS = 10  # a healthy master is watched for this long
_LAG_SECONDS = 2  # lagging replicas stay blocked for this long after the fault
_PATIENCE_SECONDS = 4  # before the operator acts on a refusal: the node may still change its mind
_CLEAN_UP_SECONDS = 90  # MySQL takes 60 s to stop an applier in an incomplete transaction
_CONVERGE_SECONDS = 20
_MOST_COMMANDS = 3  # make a replica eligible, accept a loss, commit without acknowledgements


class Trial:
    def __init__(self, cluster: Cluster, console: Console) -> None:
        self._cluster, self._console, self._scenario = cluster, console, cluster.scenario
        self._clients = Clients(cluster)
        self._monitoring = MonitoringCheck(cluster, console)
        self._seen: Evidence | None = None
        self._fault_at = 0.0
        self._timeline: list[str] = []

    def run(self, starting: threading.Lock, logs: Path, *, keep: bool) -> Verdict:
        """``starting`` is held while the servers start, which would otherwise starve the other trials."""
        with ExitStack() as endings:
            endings.callback(shutil.rmtree, self._cluster.folder, ignore_errors=True)
            endings.callback(self._console.forget)
            try:
                with starting:
                    self._note("starting the servers")
                    self._cluster.start(endings)
                verdict = self._verdict(endings, starting)
                self._monitoring.look_for_strangers()
                verdict = with_monitoring(verdict, self._monitoring.seen)
            except Exception as error:
                self._note(traceback.format_exc())
                verdict = Verdict(Outcome.SETUP_ERROR, self._console.with_names(repr(error)))
            if keep or not verdict.passed:
                self._save(logs, verdict)
            return verdict

    def _verdict(self, endings: ExitStack, _starting: threading.Lock) -> Verdict:
        return judge(self._play(endings))

    def _prepare(self, endings: ExitStack) -> Preparation:
        cluster, console, clients = self._cluster, self._console, self._clients
        self._note("preparing")
        self._monitoring.discover(endings)
        self._monitoring.look_for_locks()
        self._monitoring.look_for_strangers()
        endings.callback(clients.stop)
        clients.start()
        preparation = Preparation(cluster, clients, console, endings)
        preparation.run()
        console.ignore_earlier_recoveries()
        return preparation

    def _play(self, endings: ExitStack) -> Evidence:
        cluster, console, clients = self._cluster, self._console, self._clients
        preparation = self._prepare(endings)
        seen = Evidence(scenario=self._scenario, before=cluster.states(), rehearsal=console.rehearsal())
        self._seen = seen
        _check_prepared(seen)
        injection = Injection(cluster, clients)
        injection.lead_up()
        self._note("fault")
        self._fault_at = time.monotonic()
        injection.strike()
        seen.injected = self._now()
        lag = threading.Timer(_LAG_SECONDS, preparation.lag.close)
        lag.start()
        endings.callback(lag.join)
        if not master_fails(self._scenario):
            time.sleep(_WATCH_SECONDS)
        self._restore_writes(seen)
        if seen.master and not self._settles(seen):
            seen.master = ""
            self._restore_writes(seen)
        self._note(f"committing: {seen.master or 'none'}")
        self._collect(seen, preparation)
        self._note("end")
        return seen

    def _restore_writes(self, seen: Evidence) -> None:
        self._await_commit(seen)
        while not seen.master and len(seen.commands) < _MOST_COMMANDS + bool(self._scenario.closed):
            if self._open_if_told(seen):
                self._await_commit(seen, self._scenario.reconnect_seconds)
                continue
            refusal = self._refusal(seen)
            seen.refusal = seen.refusal or self._console.with_names(refusal)
            command = self._new_command(seen, refusal)
            if not command:
                return
            self._note(command)
            seen.commands.append(Command(self._now(), command, self._console.run(command)))
            self._await_commit(seen)

    def _is_told_to_open(self, seen: Evidence) -> bool:
        closed = self._scenario.closed
        if not closed or any(one.text == OPENING for one in seen.commands):
            return False
        recoveries = self._console.recoveries(with_text=True)
        return any(one.ended and one.successor == closed and OPENING in one.text for one in recoveries)

    def _open_if_told(self, seen: Evidence) -> bool:
        """Run the statement that a recovery names for a closed successor, and return whether it was run."""
        if not self._is_told_to_open(seen):
            return False
        self._note(OPENING)
        seen.commands.append(Command(self._now(), OPENING))
        self._cluster.set_global(self._scenario.closed, "offline_mode", "OFF")
        return True

    def _await_commit(self, seen: Evidence, more_seconds: float = 0) -> None:
        """Until a master commits, the deadline has passed, or a justified refusal names a command."""
        deadline = self._now() + self._scenario.deadline_seconds + more_seconds
        refused_at = None
        while self._now() < deadline:
            since = time.monotonic()
            time.sleep(0.7)
            seen.recoveries = self._console.recoveries()
            states = self._cluster.states()
            if not seen.commands:
                seen.unaided = states
            writers = self._clients.committing(since) & {name for name in states if states[name].writable}
            writers = {name for name in writers if counts_as_master(self._scenario, name)}
            if writers:
                seen.master = min(writers, key=MASTER.__eq__)
                return
            justified = seen.commands or expect(seen).duty in (Duty.MAY_REFUSE, Duty.PROMOTE)
            decided = (
                any(one.ended for one in seen.recoveries) or self._now() > seen.injected + _WATCH_SECONDS
            )
            if justified and decided and self._has_advice(seen):
                refused_at = refused_at or self._now()
                if self._now() > refused_at + _PATIENCE_SECONDS and all(one.ended for one in seen.recoveries):
                    return

    def _has_advice(self, seen: Evidence) -> bool:
        return self._is_told_to_open(seen) or bool(self._new_command(seen, self._refusal(seen)))

    def _refusal(self, seen: Evidence) -> str:
        """The errors of the last recovery of a master, or else the reasons of the analysis."""
        is_back = self._scenario.fault in RESTARTS and not any(one.successor for one in seen.recoveries)
        if is_back:  # a refusal to replace it is out of date
            return self._console.reasons()
        masters = {MASTER, *(one.successor for one in seen.recoveries)}
        errors = "".join([one.errors for one in seen.recoveries if one.ended and one.failed in masters][-1:])
        return errors if self._new_command(seen, errors) else f"{errors} {self._console.reasons()}".strip()

    @staticmethod
    def _new_command(seen: Evidence, refusal: str) -> str:
        command = named_command(refusal)
        return "" if any(one.text == command for one in seen.commands) else command

    def _collect(self, seen: Evidence, preparation: Preparation) -> None:
        cluster, clients, console = self._cluster, self._clients, self._console
        seen.after, seen.recoveries = cluster.states(), console.recoveries()
        clients.stop()
        if seen.master:
            preparation.lift_conditions(must_converge(seen))
            seconds = _CLEAN_UP_SECONDS if self._scenario.in_flight else _CONVERGE_SECONDS
            within(seconds + self._scenario.reconnect_seconds, lambda: self._converged(seen))
        seen.recoveries = console.recoveries(with_loss=True, with_text=True)
        seen.writes = list(map(self._since_fault, clients.writes))
        seen.disconnects = [(name, at - self._fault_at) for name, at in clients.disconnects]
        if seen.master:
            seen.shown_state = console.shown_state(seen.master)
            seen.missing = sorted({one.row for one in seen.writes} - cluster.rows(seen.master))

    def _settles(self, seen: Evidence) -> bool:
        """A master that restarted may commit for a moment before it is fenced and replaced."""
        within(_CLEAN_UP_SECONDS, lambda: all(one.ended for one in self._console.recoveries()))
        return within(_CONVERGE_SECONDS, lambda: self._has_one_master(seen))

    def _has_one_master(self, seen: Evidence) -> bool:
        since = time.monotonic()
        time.sleep(0.5)
        states = self._cluster.states()
        found = [name for name in states if states[name].writable and counts_as_master(self._scenario, name)]
        if len(found) != 1:
            return False
        seen.master = found[0]
        return seen.master in self._clients.committing(since)

    def _converged(self, seen: Evidence) -> bool:
        cluster = self._cluster
        seen.recoveries = self._console.recoveries()
        seen.differing = {}
        for name in seen.after.keys() - {seen.master, MASTER}:
            tables = [*TABLES, "app.bulk"]
            upstream = {name, *(one.source for one in self._scenario.replicas if one.name == name)}
            if Condition.FILTERED in map(self._scenario.condition_of, upstream):
                tables.remove(TABLES[1])
            own, wanted = cluster.rows(name, tables), cluster.rows(seen.master, tables)
            if own != wanted:
                counts = f"{len(wanted - own)} rows missing, {len(own - wanted)} extra"
                seen.differing[name] = f"{counts}; {cluster.state(name)}"
        return seen.differing.keys().isdisjoint(must_converge(seen))

    def _now(self) -> float:
        return time.monotonic() - self._fault_at

    def _since_fault(self, write: Write) -> Write:
        acknowledged = write.acknowledged and write.acknowledged - self._fault_at
        return replace(write, sent=write.sent - self._fault_at, acknowledged=acknowledged)

    def _note(self, text: str) -> None:
        self._timeline.append(f"{time.strftime('%H:%M:%S')} {text}")

    def _save(self, logs: Path, verdict: Verdict) -> None:
        servers = self._cluster.servers
        story = [
            str(self._scenario),
            " ".join(f"{name}={server.key}" for name, server in servers.items()),
            *self._timeline,
            f"{verdict.outcome.value}: {verdict.why}",
            *(f"{one.rule}: {one.text}" for one in verdict.violations),
        ]
        files = {
            "trial.log": "\n".join([*story, ""]),
            "scenario.json": json.dumps(asdict(self._scenario), indent=1),
            "evidence.json": json.dumps(self._seen and asdict(self._seen), indent=1),
            **self._console.files(),
            **{f"{name}.err": server.log_tail(1000) for name, server in servers.items()},
        }
        logs.mkdir(parents=True, exist_ok=True)
        for name, text in files.items():
            (logs / name).write_text(text)


def _check_prepared(seen: Evidence) -> None:
    scenario, master = seen.scenario, seen.before[MASTER]
    assert master.writable, "the master is read-only before the fault"
    assert master.lossless == (scenario.durability == "lossless"), f"the master's settings: {master}"
    for one in scenario.replicas:
        state = seen.before.get(one.name)
        assert state is None or state.source == one.source, f"{one.name} before the fault: {state}"


def within(seconds: float, condition: Callable[[], bool], *, pause_seconds: float = 0.5) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(pause_seconds)
    return True
