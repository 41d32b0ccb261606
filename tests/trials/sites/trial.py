"""One site trial: a mishap, then at most four remedies, which must end in a healthy cluster."""

from __future__ import annotations

import re
import shutil
import threading
import time
import traceback
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import pymysql

from tests.chaos.checker import Violation
from tests.chaos.node import ChaosNode
from tests.support.waiting import wait_until
from tests.trials.brief.faults import start_node
from tests.trials.clients import Clients
from tests.trials.cluster import SETUP_SECONDS, TABLES
from tests.trials.console import Console
from tests.trials.saving import save_trial
from tests.trials.scenario import MASTER
from tests.trials.show_watch import critical_lines, watch_show
from tests.trials.sites.dba import Dba, RefusedError, Shown
from tests.trials.sites.mishaps import cause_mishap
from tests.trials.sites.scenario import Mishap
from tests.trials.sites.site import OrdinarySite
from tests.trials.trial import within
from tests.trials.verdict import Outcome, TrialVerdict, with_violations

_ALIAS = "shop"
_MAX_REMEDIES = 4
_NOTICE_SECONDS = 8  # the detection time and one poll
_GRANT_SECONDS = 25  # the remedy says that the node notices it within about 20 s
_PATIENCE_SECONDS = 30  # for a remedy to show its effect
_WAIT_SECONDS = 120  # for what the node does by itself
_ALL_TABLES = (*TABLES, "app.conflict", "app.prices")
_ANNOUNCEMENT = r"{0} has (?:\d+ )?(?:errant )?transactions?|transactions are on {0} but not on the master"
_UNREACHABLE = (pymysql.Error, OSError)


class SiteTrial:
    def __init__(self, site: OrdinarySite, node: ChaosNode) -> None:
        self._site, self._node, self._scenario = site, node, site.site
        self._console, self._clients = Console(node, site), Clients(site)
        self._dba = Dba(site, node, self._console)
        self._watch = watch_show(node, site, is_excused=lambda _: False)
        self._violations: list[Violation] = []
        self._read: list[str] = []
        self._timeline: list[str] = []

    def run(self, starting: threading.Lock, logs: Path, *, keep: bool) -> TrialVerdict:
        """Run the trial. ``starting`` is held while servers and node start, which would starve others."""
        with ExitStack() as cleanup:
            cleanup.callback(shutil.rmtree, self._site.folder, ignore_errors=True)
            try:
                with starting, ThreadPoolExecutor(1) as pool:
                    node_start = pool.submit(start_node, self._node)
                    self._site.set_up(cleanup)
                    node_start.result()
                self._prepare(cleanup)
                verdict = self._play()
            except Exception as error:
                self._note(traceback.format_exc())
                verdict = TrialVerdict(Outcome.SETUP_ERROR, self._console.with_names(repr(error)))
            if keep or not verdict.passed:
                files = {"show.log": self._watch.timeline(), "node.log": self._node.log_text}
                save_trial(logs, self._scenario, self._site, self._timeline, verdict, files)
            return verdict

    def _prepare(self, cleanup: ExitStack) -> None:
        self._console.discover()
        self._node.name_cluster(self._site[MASTER].key, _ALIAS)
        self._clients.start()
        cleanup.callback(self._clients.stop)
        wait_until(lambda: self._clients.committing(0), SETUP_SECONDS, "no commit")
        self._watch.start()
        cleanup.callback(self._watch.stop)
        time.sleep(2)

    def _play(self) -> TrialVerdict:
        self._note(self._scenario.mishap.value)
        remedies = 0
        if self._scenario.mishap is Mishap.TAKEOVER:
            remedies = self._take_over()
        else:
            cause_mishap(self._site)
        time.sleep(_NOTICE_SECONDS)
        is_fine, shown = self._look(after=None)
        while not is_fine and not self._violations:
            if remedies == _MAX_REMEDIES:
                self._fail("remedies", f"{remedies} are not enough: {shown.remedy}")
                break
            remedies += 1
            self._apply(shown)
            is_fine, shown = self._look(after=shown)
        self._watch.stop()
        if not self._violations:
            self._inspect_servers()
        verdict = TrialVerdict(Outcome.REPAIRED if remedies else Outcome.HEALED, f"remedies: {remedies}")
        return with_violations(verdict, [*self._violations, *self._watch.violations(self._clients.writes)])

    def _take_over(self) -> int:
        """Ask for a takeover, and return the number of remedies that its refusals took."""
        command = f"orchestray -c graceful-master-takeover-auto -a {_ALIAS} -d {self._site['a'].key}"
        for remedies in range(_MAX_REMEDIES):
            logged = len(self._node.log_text)
            succeeded, output = self._console.attempt(command)
            self._note(f"{command}\n{output}")
            if succeeded:
                time.sleep(_NOTICE_SECONDS)
                self._violations += critical_lines(self._node.log_text[logged:])
                return remedies
            try:
                if not self._dba.follow(output, str(self._site[MASTER].key)):
                    break
            except RefusedError:
                break
            time.sleep(1)
        self._fail("remedies", f"the takeover stays refused: {output}")
        return 0

    def _look(self, *, after: Shown | None) -> tuple[bool, Shown]:
        """Run ``show`` until it has said twice that all is well, or the same remedy other than ``after``."""
        began, last = time.monotonic(), None
        while True:
            is_fine, text = self._console.attempt(f"orchestray show {_ALIAS}")
            shown, waited = Shown(text), time.monotonic() - began
            answer = is_fine, shown.server, shown.remedy
            is_old = after is not None and answer == (False, after.server, after.remedy)
            is_early = shown.asks_to_wait or (is_old and waited < _PATIENCE_SECONDS)
            if (answer == last and not is_early) or waited > _WAIT_SECONDS:
                self._note(f"show:\n{text}")
                self._read.append(text)
                return is_fine, shown
            last = None if is_early else answer
            time.sleep(3 if is_early else 6)  # a second opinion needs another poll

    def _apply(self, shown: Shown) -> None:
        working = self._working_replicas()
        try:
            if not self._dba.follow(shown.remedy, shown.server):
                self._fail("remedies", f"this names no step: {shown.remedy or shown.text}")
        except RefusedError as error:
            self._fail("remedies", f"refused: {error}")
        time.sleep(_GRANT_SECONDS if "GRANT SHOW VIEW" in shown.remedy else 2)
        others = {name for name in working if str(self._site[name].key) != shown.server}
        if not within(_PATIENCE_SECONDS, lambda: others <= self._working_replicas()):
            self._fail("no harm", f"a working replica was broken by: {shown.remedy}")

    def _working_replicas(self) -> set[str]:
        working = set()
        for name in self._site.running():
            with suppress(*_UNREACHABLE):
                working |= {name} if self._site.source_of(name) else set()
        return working

    def _inspect_servers(self) -> None:
        site, since = self._site, time.monotonic()
        within(_NOTICE_SECONDS, lambda: bool(self._clients.committing(since)))
        writers = self._clients.committing(since)
        self._clients.stop()
        if len(writers) != 1 or len(site.running()) < len(site.servers):
            self._fail("health", f"show says OK, but {sorted(writers)} commit and {site.running()} run")
            return
        (master,) = writers
        within(_PATIENCE_SECONDS, lambda: not any(self._differences(master)))
        for text in self._differences(master):
            self._fail("health", f"show says OK, but {text}")
        rows, told = site.rows(master), " ".join([*self._read, *self._dba.printed])
        losers = {
            write.server for write in self._clients.writes if write.acknowledged and write.row not in rows
        }
        for name in sorted(losers):
            if not re.search(_ANNOUNCEMENT.format(re.escape(str(site[name].key))), told):
                self._fail("honesty", f"rows that {name} acknowledged were lost unannounced")

    def _differences(self, master: str) -> Iterator[str]:
        for name in self._site.servers.keys() - {master}:
            if not self._site.source_of(name):
                yield f"{name} does not replicate"
            elif any(self._site.rows(name, [one]) != self._site.rows(master, [one]) for one in _ALL_TABLES):
                yield f"the rows of {name} differ"

    def _fail(self, rule: str, text: str) -> None:
        self._violations.append(Violation(rule, self._console.with_names(text)))

    def _note(self, text: str) -> None:
        self._timeline.append(f"{time.strftime('%H:%M:%S')} {time.monotonic():.1f}  {text}")
