"""One trial of a self-healing cluster: inject the fault, lift it, restart dead servers, and only watch."""

from __future__ import annotations

import threading
import time
from contextlib import ExitStack, suppress

import pymysql

from services.sandbox.supervisor import Supervisor
from tests.trials.evidence import Evidence
from tests.trials.faults import Injection
from tests.trials.managed import judge_managed, must_commit, stranded, unhealed
from tests.trials.oracle import master_fails
from tests.trials.scenario import NOT_APPLYING, Condition
from tests.trials.trial import Trial, within
from tests.trials.verdict import Verdict

_LAG_SECONDS = 2
_WATCH_SECONDS = 8
_HEAL_SECONDS = 90  # a replica can take replica_net_timeout to notice that its source has restarted
_REPORT_SECONDS = 30


class ManagedTrial(Trial):
    def _verdict(self, endings: ExitStack, _starting: threading.Lock) -> Verdict:
        cluster, clients, console, scenario = self._cluster, self._clients, self._console, self._scenario
        preparation = self._prepare(endings)
        console.manage(scenario.policy)
        cluster.use_one_option_file()
        seen = self._seen = Evidence(
            scenario=scenario, before=cluster.states(), rehearsal=console.rehearsal()
        )
        injection = Injection(cluster, clients)
        injection.lead_up()
        self._note("fault")
        self._fault_at = time.monotonic()
        injection.strike()
        # A rebuild can begin during the fault, and needs a service manager to start its server again.
        survivors = [server for server in cluster.servers.values() if server.is_running]
        endings.callback(Supervisor(survivors, delay_seconds=0.5).stop)
        time.sleep(_LAG_SECONDS)
        preparation.lag.close()
        time.sleep(0 if master_fails(scenario) else _WATCH_SECONDS - _LAG_SECONDS)
        within(scenario.deadline_seconds, lambda: self._is_decided(seen))
        if self._open_if_told(seen):
            within(scenario.deadline_seconds + scenario.reconnect_seconds, lambda: self._is_decided(seen))
        during = seen.master

        self._note(f"committing: {during or 'none'}; the fault ends")
        preparation.lift_conditions([])
        cluster.end_faults()
        casualties = [server for server in cluster.servers.values() if server not in survivors]
        endings.callback(Supervisor(casualties, delay_seconds=0.5).stop)
        ended_at = time.monotonic()
        heal_seconds = _HEAL_SECONDS + scenario.reconnect_seconds
        within(heal_seconds, lambda: self._has_healed(seen, time.monotonic() - ended_at))
        clients.stop()
        if seen.master:
            within(_HEAL_SECONDS, lambda: self._are_equal(seen))
            seen.writes = list(map(self._since_fault, clients.writes))
            seen.missing = sorted({one.row for one in seen.writes} - cluster.rows(seen.master))
        seen.recoveries = console.recoveries(with_text=True)
        self._note("end")
        return judge_managed(seen, during=during, reported=console.with_findings())

    def _is_decided(self, seen: Evidence) -> bool:
        try:
            if not self._has_one_master(seen):
                seen.master = ""
            states, seen.recoveries = self._cluster.states(), self._console.recoveries()
            seen.unaided = seen.unaided if seen.commands else states
        except (pymysql.Error, OSError):  # a rebuild is restarting a server
            seen.master = ""
            return False
        is_excused = self._now() > _WATCH_SECONDS and not must_commit(seen)
        return bool(seen.master) or is_excused or self._is_told_to_open(seen)

    def _has_healed(self, seen: Evidence, waited: float) -> bool:
        seen.master = ""
        with suppress(pymysql.Error, OSError):  # a server is starting
            self._open_if_told(seen)
            since = time.monotonic()
            time.sleep(0.7)
            seen.after = self._cluster.states()
            seen.master = min(self._clients.committing(since), default="")
        seen.recoveries = self._console.recoveries()
        if seen.master not in seen.after or any(unhealed(seen)):
            return False
        # A copy can replicate with its donor's channel before its rebuild has ended.
        is_rebuilding = any(map(self._console.is_rebuilding, seen.after))
        return not is_rebuilding and (not stranded(seen) or waited > _REPORT_SECONDS)

    def _are_equal(self, seen: Evidence) -> bool:
        cluster, partial = self._cluster, {*NOT_APPLYING, Condition.FILTERED}
        former = {one.name: one.source for one in self._scenario.replicas}
        complete = [
            name
            for name in seen.after.keys() - set(stranded(seen))
            if partial.isdisjoint(
                map(self._scenario.condition_of, (*seen.chain(name), former.get(name, name)))
            )
        ]
        with suppress(pymysql.Error, OSError):
            wanted = cluster.rows(seen.master)
            seen.differing = {
                name: f"{len(rows ^ wanted)} rows"
                for name in complete
                if (rows := cluster.rows(name)) != wanted
            }
            return not seen.differing
        return False
