"""One walk from start to end: set up, play the events, follow the node's advice, collect the evidence."""

from __future__ import annotations

import json
import shutil
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import asdict, fields, is_dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from tests.chaos.node import ChaosNode
from tests.support.changes.healing import copy_hook
from tests.support.waiting import wait_until
from tests.trials.cluster import SETUP_SECONDS
from tests.trials.show_watch import watch_show
from tests.trials.trial import within
from tests.trials.verdict import Outcome, TrialVerdict, with_violations
from tests.trials.walks import rows
from tests.trials.walks.events import Events
from tests.trials.walks.evidence import Moment
from tests.trials.walks.operating import Operator
from tests.trials.walks.rules import (
    NOTICE_SECONDS,
    STEADY_SECONDS,
    is_protected,
    is_steady,
    judge_walk,
    writer_of,
)
from tests.trials.walks.site import Site
from tests.trials.walks.tiers import is_isolated
from tests.trials.walks.walk import Pace

_SOON_SECONDS = 1.5
_HEAL_SECONDS = 6  # between events
_COPY_BEGINS_SECONDS = 6
_REBUILD_SECONDS = 20
_PATIENCE_SECONDS = 7  # before each command: the node may heal the cluster by itself
_SILENCE_SECONDS = 30  # with no progress and no command to run
_END_SECONDS = 180
_MAX_ROUNDS = 6
_TIMES = {"at", "sent", "acknowledged"}


def node_settings(site: Site) -> dict[str, object]:
    """Return the settings of the walk's node. An older checkout only warns of keys that it does not know."""
    policy, _, last_replica = site.scenario.policy.partition(".")
    return {
        "InstancePollSeconds": 1,
        "ProbeActorsMax": 1,
        "RecoveryRetryMaxSeconds": 4,
        "RejoinPolicy": site.walk.rejoin_policy,
        "RebuildProcesses": copy_hook(site.folder) if site.is_mariadb else [],
        "SavedTransactionsDirectory": str(site.folder / "saved"),
        **({"DurabilityPolicy": policy, "OnLastReplicaLost": last_replica} if policy else {}),
    }


class WalkLog:
    """The log of a walk. Each line has the time of day, as the node's log has, and the walk's own time."""

    def __init__(self) -> None:
        self.began = time.monotonic()
        self.lines: list[str] = []

    def note(self, text: str) -> None:
        self.lines.append(f"{time.strftime('%H:%M:%S')} {time.monotonic() - self.began:5.1f} s  {text}")


class WalkTrial:
    def __init__(self, site: Site, node: ChaosNode, walk_log: WalkLog) -> None:
        self._site, self._node, self._walk_log = site, node, walk_log
        self._operator = Operator(site, node)
        self._watch = watch_show(node, site, is_excused=self._is_held_back)
        self._events = Events(site, self._operator)

    def run(self, starting: threading.Lock, logs: Path, *, keep: bool) -> TrialVerdict:
        """Run the walk. ``starting`` is held while servers and node start, which would starve other walks."""
        site = self._site
        with ExitStack() as cleanup:
            cleanup.callback(shutil.rmtree, site.folder, ignore_errors=True)
            try:
                cleanup.callback(self._node.destroy)
                with starting, ThreadPoolExecutor(1) as pool:
                    node_start = pool.submit(self._operator.start_node)
                    site.set_up(cleanup)
                    node_start.result()
                self._prepare()
                self._watch.start()
                cleanup.callback(self._watch.stop)
                self._play()
                self._end()
                verdict = judge_walk(_shifted(site.evidence, self._walk_log.began))
                verdict = with_violations(verdict, self._watch.violations(site.clients.writes))
            except Exception as error:
                site.note(traceback.format_exc())
                verdict = TrialVerdict(Outcome.SETUP_ERROR, self._operator.console.with_names(repr(error)))
            if keep or not verdict.passed:
                self._save(logs, verdict)
            return verdict

    def _prepare(self) -> None:
        self._operator.console.discover()
        wait_until(lambda: self._is_healed(self._operator.observe()), SETUP_SECONDS, "no protected writes")
        time.sleep(NOTICE_SECONDS)

    def _is_held_back(self, shown: dict) -> bool:
        """Return whether the DBA has downtimed the master, or keeps the clients from it."""
        clients, master = self._site.clients, self._site.name_of(shown["MasterKey"]["Hostname"])
        # Any finding takes the place of the state "Downtime".
        is_downtimed = shown["State"] == "Downtime" or master in self._operator.downtimed
        return clients.is_idle or is_downtimed or master in clients.avoided | clients.barred

    def _is_healed(self, moment: Moment) -> bool:
        return is_protected(moment, is_managed=self._site.walk.is_managed)

    def _play(self) -> None:
        site, events = self._site, self._events
        for at, step in enumerate(site.walk.steps):
            is_alone = is_isolated(site.walk.steps, at)
            self._settle(is_alone)
            began = time.monotonic()
            if not events.play(step, self._repair):
                events.undo()
                continue
            if step.pace is Pace.COPYING:
                has_begun = partial(self._operator.is_copying, began)
                is_copying = within(_COPY_BEGINS_SECONDS, has_begun, pause_seconds=0.2)
                site.note("a copy has begun" if is_copying else "no copy has begun")
                continue
            if step.pace is Pace.HEALED:
                self._await_healing()
            time.sleep(_SOON_SECONDS * (step.pace is Pace.SOON))
            self._settle(is_alone and events.has_lasting_effects)
            has_changed = events.undo()
            self._settle(is_alone)
            if step.pace is Pace.HEALED and not events.has_lasting_effects:
                self._assist_between_events(is_due=not has_changed)

    def _settle(self, is_due: bool) -> None:
        """Let the node poll what has happened and finish its work, before and after a manual change."""
        if is_due:
            time.sleep(NOTICE_SECONDS)
            within(_REBUILD_SECONDS, lambda: not self._operator.is_node_busy(), pause_seconds=0.2)

    def _repair(self) -> None:
        has_changed = self._events.undo(everything=True)
        within(_REBUILD_SECONDS, lambda: not self._operator.is_node_busy())
        self._assist_between_events(is_due=not has_changed)
        for name in sorted(self._site.split_off):
            self._events.attempt(partial(self._events.set_up_again, name))

    def _await_healing(self) -> bool:
        """Wait until writes are protected. While a server is down, wait only for a writable master."""
        site, operator = self._site, self._operator

        def is_done() -> bool:
            moment = operator.observe()
            master = moment.states.get(site.observer.master)
            cannot_improve = moment.absent and master and master.writable and not site.cuts
            return self._is_healed(moment) or bool(cannot_improve) or not operator.is_node_up

        return within(_HEAL_SECONDS, is_done, pause_seconds=0)

    def _assist_between_events(self, *, is_due: bool) -> None:
        """Follow the node's advice between events, so that the rest of the walk has a cluster to work on."""
        self._operator.forget_refusals()
        if not is_due:
            self._await_healing()
        for _ in range(2):
            moment = self._operator.observe()
            if self._is_healed(moment) or moment.is_hindered:
                return
            self._set_up_split_off_replica(moment)
            if not self._operator.follow_advice(moment):
                return
            time.sleep(1)

    def _set_up_split_off_replica(self, moment: Moment) -> bool:
        """Set up a replica again if the DBA has split off every server other than the master."""
        site, master = self._site, self._site.observer.master
        others = site.servers.keys() - {master}
        is_writable = master in moment.states and moment.states[master].writable
        if not is_writable or not others <= moment.split_off:
            return False
        self._events.attempt(partial(self._events.set_up_again, min(others)))
        return True

    def _end(self) -> None:
        site, evidence, operator = self._site, self._site.evidence, self._operator
        site.note("THE EVENTS END")
        self._events.undo(everything=True)
        operator.start_node()
        site.boot_all(list(site.down))
        operator.forget_refusals()
        evidence.end = self._recover()
        evidence.findings = operator.findings()
        site.note(f"in the end, committing: {', '.join(evidence.end.committing) or 'none'}")
        for line in (
            *(f"{name}: {state}" for name, state in evidence.end.states.items()),
            *evidence.findings,
        ):
            site.note(f"  {line}")
        site.clients.stop()
        evidence.writes = site.clients.writes
        evidence.surviving = site.observer.table_rows(site.servers)
        site.observer.stop()
        evidence.saved = rows.in_saved_transactions(site.folder / "saved", site.mysqld)

    def _recover(self) -> Moment:
        """Wait for steady and protected writes. If they do not come, run the commands that findings name."""
        site, operator = self._site, self._operator
        began = progress_at = time.monotonic()
        rounds, absent = 0, frozenset()
        while True:
            moment = operator.observe()
            if absent - moment.absent:  # a command may have been refused only because that server was down
                operator.forget_refusals()
            absent = moment.absent
            is_healed = self._is_healed(moment)
            is_over = moment.at > began + _END_SECONDS
            if is_healed and not moment.is_hindered and moment.at > began + STEADY_SECONDS:
                is_over = is_over or is_steady(site.clients.writes, writer_of(moment), moment.at)
            if is_over or moment.at > progress_at + _SILENCE_SECONDS:
                return moment
            if is_healed or moment.is_hindered:
                progress_at = moment.at
            elif moment.at > progress_at + _PATIENCE_SECONDS and rounds < _MAX_ROUNDS:
                is_own_work = self._set_up_split_off_replica(moment)
                commands = [] if is_own_work else operator.follow_advice(moment)
                site.evidence.commands += commands
                if is_own_work or commands:
                    rounds, progress_at = rounds + 1, time.monotonic()

    def _save(self, logs: Path, verdict: TrialVerdict) -> None:
        site, named = self._site, self._operator.console.with_names
        output = "".join(self._node.outputs())
        timed = [f"{line[:8]}     node  {line[9:]}" for line in output.splitlines() if line[2:6:3] == "::"]
        walk_log = [
            *sorted([*self._walk_log.lines, *timed], key=lambda line: line[:8]),
            f"{verdict.outcome.value} {verdict.why}",
            *(f"{violation.rule}: {violation.text}" for violation in verdict.violations),
        ]
        addresses = " ".join(f"{name}={server.key}" for name, server in site.servers.items())
        files = {
            "walk.log": "\n".join([str(site.walk), addresses, named("\n".join(walk_log)), ""]),
            "node.log": named(output),
            "show.log": self._watch.timeline(),
            "scenario.json": json.dumps(asdict(site.walk), indent=1),
            "evidence.json": json.dumps(
                asdict(_shifted(site.evidence, self._walk_log.began)), default=sorted
            ),
            **{f"{name}.err": server.log_tail(1000) for name, server in site.servers.items()},
        }
        logs.mkdir(parents=True, exist_ok=True)
        for name, text in files.items():
            (logs / name).write_text(text)


def _shifted(value: Any, origin: float) -> Any:
    """Return the evidence with its times counted from ``origin``, as in the walk's log."""
    if isinstance(value, list | tuple):
        return type(value)(_shifted(item, origin) for item in value)
    if not is_dataclass(value):
        return value
    values = {field.name: getattr(value, field.name) for field in fields(value)}
    return replace(
        value,
        **{
            name: item - origin if name in _TIMES else _shifted(item, origin) for name, item in values.items()
        },
    )
