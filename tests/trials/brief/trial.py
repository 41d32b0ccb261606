"""One brief trial from start to end: set up, play the faults under a crowd, watch the writes, and heal."""

from __future__ import annotations

import json
import shutil
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import asdict
from pathlib import Path

import pytest

from tests.chaos.node import ChaosNode
from tests.support.outside.documented_haproxy import HAProxyProcess
from tests.support.waiting import wait_until
from tests.trials.brief.crowd import Crowd
from tests.trials.brief.faults import Faults, start_node
from tests.trials.brief.judge import (
    DEADLINE_SECONDS,
    STEADY_SECONDS,
    BriefEvidence,
    Period,
    clock_start,
    counted_seconds,
    judge_brief,
    listed_limit,
    master_of,
    resumed_at,
    unhealed,
)
from tests.trials.brief.site import UNREACHABLE, BriefSite, Progress
from tests.trials.clients import Clients
from tests.trials.cluster import SETUP_SECONDS, namespace_of
from tests.trials.console import Console, named_command
from tests.trials.evidence import Command
from tests.trials.saving import save_trial
from tests.trials.scenario import MASTER
from tests.trials.show_watch import watch_show
from tests.trials.trial import within
from tests.trials.verdict import Outcome, TrialVerdict, with_violations

_STEP_SECONDS = 0.5
_QUIET_RATE = 10  # before the fault, and once the writes have been judged
_LATE_SECONDS = 2 * DEADLINE_SECONDS  # long enough to tell late writes from none
_WATCH_SECONDS = 120  # even a backlog or a copy must end
_HEAL_SECONDS = 90
_SETTLE_SECONDS = 30
_MAX_COMMANDS = 3


class BriefTrial:
    def __init__(self, site: BriefSite, node: ChaosNode) -> None:
        self._site, self._node, self._scenario = site, node, site.brief
        self._console, self._clients = Console(node, site), Clients(site)
        self._faults = Faults(site, node, self._note)
        self._show = watch_show(node, site, is_excused=lambda _: self._clients.is_idle)
        self._evidence = BriefEvidence(scenario=site.brief)
        self._crowd: Crowd | None = None
        self._proxy: HAProxyProcess | None = None
        self._positions: dict[str, Progress] = {}
        self._original_limits: dict[str, int] = {}
        self._timeline: list[str] = []

    def run(self, starting: threading.Lock, logs: Path, *, keep: bool) -> TrialVerdict:
        """Run the trial. ``starting`` is held while the servers start, which would starve other trials."""
        with ExitStack() as cleanup:
            cleanup.callback(shutil.rmtree, self._site.folder, ignore_errors=True)
            if not self._scenario.restarts_node:
                cleanup.callback(self._console.forget)
            try:
                with starting, ThreadPoolExecutor(1) as pool:
                    self._note("starting the servers")
                    own_node = pool.submit(start_node, self._node) if self._scenario.restarts_node else None
                    self._site.set_up(cleanup, self._node.host)
                    if own_node:
                        own_node.result()
                self._prepare(cleanup)
                self._play()
                writes = (*self._evidence.crowd, *self._evidence.local_writes)
                verdict = with_violations(judge_brief(self._evidence), self._show.violations(writes))
            except (Exception, pytest.skip.Exception) as error:  # the latter if HAProxy is not installed
                self._note(traceback.format_exc())
                verdict = TrialVerdict(Outcome.SETUP_ERROR, self._console.with_names(repr(error)))
            if keep or not verdict.passed:
                self._save(logs, verdict)
            return verdict

    # Before the fault

    def _prepare(self, cleanup: ExitStack) -> None:
        site, console = self._site, self._console
        self._note("preparing")
        self._original_limits = {name: int(site[name].variable("max_connections")) for name in site.servers}
        console.discover()
        self._node.name_cluster(site[MASTER].key, site.alias)
        wait_until(self._is_protected, SETUP_SECONDS, lambda: f"not protected: {console.reasons()}")
        addresses = [host.address for host in site.hosts.values()]
        if self._scenario.route == "haproxy":
            self._start_proxy(cleanup)
            addresses = ["127.0.0.1"]
        servers = {site.server_id(name): name for name in site.servers}
        crowd = Crowd(namespace_of(site.application_host), addresses, servers, is_mariadb=site.is_mariadb)
        self._crowd = crowd
        for clients in (crowd, self._clients):
            clients.start()
            cleanup.callback(clients.stop)
        wait_until(lambda: crowd.last_commit, SETUP_SECONDS, lambda: f"no commit: {crowd.errors}")
        crowd.rate = self._scenario.rate
        self._show.start()
        cleanup.callback(self._show.stop)
        time.sleep(1)

    def _is_protected(self) -> bool:
        site, console = self._site, self._console
        time.sleep(_STEP_SECONDS)
        console.refresh(site.servers)
        record = console.call(f"v2/clusters/{site[MASTER].key}/rehearsal")["Durability"]
        return (
            record["Protection"] == "protected"
            and site[MASTER].status(site.flavour.semi_sync_clients) == str(len(self._scenario.replicas))
            and console.shown_state(MASTER) in ("Healthy", "Degraded")  # a pair under `block` is degraded
        )

    def _start_proxy(self, cleanup: ExitStack) -> None:
        site = self._site
        succeeded, text = self._console.attempt(f"orchestray template haproxy --cluster {site.alias}")
        assert succeeded, text
        with namespace_of(site.application_host).inside():
            self._proxy = HAProxyProcess(site.folder, "haproxy", f"{text}\n", 3306)
        cleanup.callback(self._proxy.stop)

    # From the fault on

    def _play(self) -> None:
        evidence, crowd = self._evidence, self._crowd
        self._faults.play()
        evidence.master_shutdown = self._faults.master_shutdown
        evidence.faults_ended, evidence.in_effect = time.monotonic(), self._faults.in_effect
        self._note("the faults have ended")
        has_resumed = self._await_steady_writes()
        while not has_resumed and self._follow_advice():
            has_resumed = self._await_steady_writes()
        self._note("writes have resumed" if has_resumed else "writes have not resumed")
        if has_resumed:
            crowd.rate = _QUIET_RATE
            self._faults.end_lasting()
            self._await_healing()
        assert crowd.is_running, "the crowd has failed"
        self._show.stop()
        crowd.stop()
        self._clients.stop()
        evidence.crowd, evidence.local_writes = crowd.writes, self._clients.writes
        if resumed_at(evidence) is not None:
            self._inspect_servers()
        self._read_findings()
        self._note(f"end; the crowd's errors: {dict(crowd.errors)}")

    def _watch(self) -> None:
        """Let a moment pass. If it brought no commit, record whether a backlog or a copy explains that."""
        evidence = self._evidence
        began = max(evidence.watched_until, clock_start(evidence))
        time.sleep(_STEP_SECONDS)
        if self._crowd.last_commit > began:
            self._positions = {}
        elif self._is_moving_data():
            evidence.excused.append(Period(began, time.monotonic()))
        evidence.watched_until, evidence.crowd = time.monotonic(), self._crowd.writes.copy()

    def _is_moving_data(self) -> bool:
        """Return whether a copy is in progress, or an SQL thread has advanced within a backlog."""
        site, earlier, self._positions = self._site, self._positions, {}
        for name in filter(site.has_room, site.running()):
            with suppress(*UNREACHABLE):
                if progress := site.progress(name):
                    self._positions[name] = progress
        return any(map(site.is_receiving_copy, site.servers)) or any(
            self._positions[name].is_in_backlog_of(earlier[name]) for name in self._positions.keys() & earlier
        )

    def _await_steady_writes(self) -> bool:
        evidence = self._evidence
        began = clock_start(evidence)
        while True:
            self._watch()
            now, resumed = evidence.watched_until, resumed_at(evidence)
            # The whole deadline is watched, because the node may react to a fault after it has ended.
            if resumed is not None and now > max(resumed + STEADY_SECONDS, began + DEADLINE_SECONDS):
                return True
            is_late = counted_seconds(evidence, began, now) > _LATE_SECONDS or now > began + _WATCH_SECONDS
            if resumed is None and is_late:
                return False

    def _read_findings(self) -> None:
        evidence, console = self._evidence, self._console
        evidence.recoveries = console.recoveries()
        errors = [recovery.errors for recovery in evidence.recoveries[-1:]]
        evidence.findings = "; ".join(filter(None, [*errors, console.reasons()]))

    def _follow_advice(self) -> bool:
        """Run the command that the node names, if a listed limit allows one. Return whether it was run."""
        evidence = self._evidence
        self._read_findings()
        command = named_command(evidence.findings)
        is_new = command and all(command != earlier.text for earlier in evidence.commands)
        if not is_new or not listed_limit(evidence) or len(evidence.commands) == _MAX_COMMANDS:
            return False
        self._note(command)
        output = self._console.run(command)
        evidence.commands.append(Command(time.monotonic(), command, output))
        return True

    def _await_healing(self) -> None:
        evidence, deadline = self._evidence, time.monotonic() + _HEAL_SECONDS
        hurried: set[str] = set()
        while time.monotonic() < deadline:
            evidence.after = self._site.readable_states()
            is_healed = not any(unhealed(evidence))
            # A copy can replicate with its donor's channel before its rebuild has ended.
            if is_healed and not any(map(self._console.is_rebuilding, evidence.after)):
                return
            if resumed_at(evidence) is None and time.monotonic() > self._crowd.last_commit + _LATE_SECONDS:
                return
            for name in evidence.after.keys() - hurried:
                if self._hurry_reconnect(name):
                    hurried.add(name)
            self._watch()
            self._watch()

    def _hurry_reconnect(self, name: str) -> bool:
        """Spare the trial the minute until an IO thread's next attempt. A stopped thread is left alone."""
        site, states = self._site, self._evidence.after
        if states[name].source == master_of(states) and not states[name].io_running:
            with suppress(*UNREACHABLE):
                if any(
                    "Connecting" in row.values()
                    for row in site[name].query(site.dialect("SHOW REPLICA STATUS"))
                ):
                    self._note(f"the judge restarts the IO thread of {name}")
                    site.execute(name, "STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD")
                    return True
        return False

    def _inspect_servers(self) -> None:
        evidence = self._evidence
        if not any(unhealed(evidence)):
            # TCP can take as long as the fault lasted to resend to a replica that was not needed.
            longest = max(fault.seconds or 0 for fault in self._scenario.faults)
            within(_SETTLE_SECONDS + longest, self._has_settled)
        else:
            self._has_settled()
        evidence.blocked = self._site.blocked_hosts(evidence.after)

    def _has_settled(self) -> bool:
        site, evidence = self._site, self._evidence
        master = master_of(evidence.after)
        if not master:
            return True
        rows = {name: site.rows(name) for name in evidence.after}
        writes = (*evidence.crowd, *evidence.local_writes)
        evidence.missing = sorted({write.row for write in writes if write.acknowledged} - rows[master])
        evidence.differing = {
            name: f"{len(rows[master] - own)} rows missing, {len(own - rows[master])} extra"
            for name, own in rows.items()
            if own != rows[master]
        }
        evidence.max_connections = {
            name: (self._original_limits[name], int(site[name].variable("max_connections"))) for name in rows
        }
        return not evidence.differing and all(old == new for old, new in evidence.max_connections.values())

    # Logs

    def _note(self, text: str) -> None:
        self._timeline.append(f"{time.strftime('%H:%M:%S')} {time.monotonic():.1f}  {text}")

    def _save(self, logs: Path, verdict: TrialVerdict) -> None:
        files = {
            "evidence.json": json.dumps(asdict(self._evidence)),
            "show.log": self._show.timeline(),
            **self._console.files(),
        }
        if self._scenario.restarts_node:
            files["node.log"] = self._console.with_names("".join(self._node.outputs()))
        if self._proxy:
            files["haproxy.log"] = self._proxy.log_text
        save_trial(logs, self._scenario, self._site, self._timeline, verdict, files)
