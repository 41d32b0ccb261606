"""One trial of a self-healing cluster: inject the fault, lift it, restart dead servers, and observe only."""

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
from tests.trials.verdict import TrialVerdict

_LAG_SECONDS = 2
_WATCH_SECONDS = 8
_HEAL_SECONDS = 90  # a replica can take replica_net_timeout to notice that its source has restarted
_REPORT_SECONDS = 30


class ManagedTrial(Trial):
    def _verdict(self, cleanup: ExitStack, _starting: threading.Lock) -> TrialVerdict:
        cluster, clients, console, scenario = self._cluster, self._clients, self._console, self._scenario
        preparation = self._prepare(cleanup)
        console.manage(scenario.policy)
        cluster.use_one_option_file()
        preparation.tear_relay_logs()  # any earlier, and the node would have repaired them by the fault
        evidence = self._evidence = Evidence(
            scenario=scenario, before=cluster.states(), rehearsal=console.rehearsal()
        )
        injection = Injection(cluster, clients)
        injection.start_last_transaction()
        self._note("fault")
        self._fault_at = time.monotonic()
        injection.inject()
        # A rebuild can begin during the fault, and needs a service manager to start its server again.
        survivors = [server for server in cluster.servers.values() if server.is_running]
        cleanup.callback(Supervisor(survivors, delay_seconds=0.5).stop)
        time.sleep(_LAG_SECONDS)
        preparation.lag.close()
        time.sleep(0 if master_fails(scenario) else _WATCH_SECONDS - _LAG_SECONDS)
        within(scenario.deadline_seconds, lambda: self._is_decided(evidence))
        if self._end_offline_mode_if_advised(evidence):
            within(scenario.deadline_seconds + scenario.reconnect_seconds, lambda: self._is_decided(evidence))
        during = evidence.master

        self._note(f"committing: {during or 'none'}; the fault ends")
        preparation.lift_conditions([])
        cluster.end_faults()
        casualties = [server for server in cluster.servers.values() if server not in survivors]
        cleanup.callback(Supervisor(casualties, delay_seconds=0.5).stop)
        ended_at = time.monotonic()
        heal_seconds = _HEAL_SECONDS + scenario.reconnect_seconds
        within(heal_seconds, lambda: self._has_healed(evidence, time.monotonic() - ended_at))
        clients.stop()
        if evidence.master:
            within(_HEAL_SECONDS, lambda: self._are_equal(evidence))
            evidence.writes = list(map(self._since_fault, clients.writes))
            evidence.missing = sorted(
                {write.row for write in evidence.writes} - cluster.rows(evidence.master)
            )
        evidence.recoveries = console.recoveries(with_text=True)
        self._note("end")
        return judge_managed(evidence, during=during, reported=console.with_findings())

    def _is_decided(self, evidence: Evidence) -> bool:
        try:
            if not self._has_one_master(evidence):
                evidence.master = ""
            states, evidence.recoveries = self._cluster.states(), self._console.recoveries()
            evidence.unaided = evidence.unaided if evidence.commands else states
        except pymysql.Error, OSError:  # a rebuild is restarting a server
            evidence.master = ""
            return False
        is_excused = self._now() > _WATCH_SECONDS and not must_commit(evidence)
        return bool(evidence.master) or is_excused or self._is_advised_to_end_offline_mode(evidence)

    def _has_healed(self, evidence: Evidence, waited: float) -> bool:
        evidence.master = ""
        with suppress(pymysql.Error, OSError):  # a server is starting
            self._end_offline_mode_if_advised(evidence)
            since = time.monotonic()
            time.sleep(0.7)
            evidence.after = self._cluster.states()
            evidence.master = min(self._clients.committing(since), default="")
        evidence.recoveries = self._console.recoveries()
        if evidence.master not in evidence.after or any(unhealed(evidence)):
            return False
        # A copy can replicate with its donor's channel before its rebuild has ended.
        is_rebuilding = any(map(self._console.is_rebuilding, evidence.after))
        return not is_rebuilding and (not stranded(evidence) or waited > _REPORT_SECONDS)

    def _are_equal(self, evidence: Evidence) -> bool:
        cluster, partial = self._cluster, {*NOT_APPLYING, Condition.FILTERED} - {Condition.RELAY_LOG_TORN}
        former = {replica.name: replica.source for replica in self._scenario.replicas}
        complete = [
            name
            for name in evidence.after.keys() - set(stranded(evidence))
            if partial.isdisjoint(
                map(self._scenario.condition_of, (*evidence.chain(name), former.get(name, name)))
            )
        ]
        with suppress(pymysql.Error, OSError):
            wanted = cluster.rows(evidence.master)
            evidence.differing = {
                name: f"{len(rows ^ wanted)} rows"
                for name in complete
                if (rows := cluster.rows(name)) != wanted
            }
            return not evidence.differing
        return False
