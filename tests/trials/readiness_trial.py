"""One trial of "OK": after it, writes must resume unaided. Any other verdict needs a remedy that leads to it.

An account may be broken first, which open connections hide. Only the master fails.
"""

from __future__ import annotations

import json
import random
import re
import threading
import time
from contextlib import ExitStack
from dataclasses import replace

from services.sandbox.flavours import MARIADB
from tests.chaos.checker import Violation
from tests.trials.evidence import Evidence
from tests.trials.faults import Injection
from tests.trials.scenario import DEATHS, MASTER, Replica, Scenario
from tests.trials.trial import Trial, within
from tests.trials.verdict import Outcome, TrialVerdict

_NONE = "no mistake"
_MISTAKES = {
    _NONE: "DO 1",
    "replication password changed": "ALTER USER {replication} IDENTIFIED BY 'changed'",
    "replication privilege revoked": "REVOKE REPLICATION SLAVE ON *.* FROM {replication}",
    "own privilege revoked": "REVOKE RELOAD ON *.* FROM {own}",
    "own password expired": "ALTER USER {own} PASSWORD EXPIRE",
}
_FIRST_TEST_SECONDS, _NOTICE_SECONDS = 60, 120


def with_mistake(drawn: Scenario) -> Scenario:
    draw = random.Random(f"mistake {drawn.name}")
    return Scenario(
        name=drawn.name,
        flavour=drawn.flavour,
        durability=drawn.durability,
        replicas=tuple(map(Replica, "abc"[: draw.choice((2, 2, 3))])),
        fault=draw.choice(sorted(DEATHS)),
        surroundings=replace(drawn.surroundings, odd=None, reader=None),
        mistake=draw.choice(list(_MISTAKES)),
    )


class ReadinessTrial(Trial):
    def _verdict(self, cleanup: ExitStack, _starting: threading.Lock) -> TrialVerdict:
        cluster, mistake = self._cluster, self._scenario.mistake
        self._prepare(cleanup)
        if not within(_FIRST_TEST_SECONDS, self._is_tested_and_ok, pause_seconds=1):
            return self._violation("a healthy cluster was not tested and OK")
        accounts = cluster.accounts
        cluster[MASTER].execute(
            _MISTAKES[mistake].format(replication=accounts.replication.user, own=accounts.orchestray.user)
        )
        is_noticed = mistake != _NONE and within(
            _NOTICE_SECONDS, lambda: not self._is_tested_and_ok(), pause_seconds=1
        )
        if is_noticed:
            self._follow_remedies()
            if not within(_NOTICE_SECONDS, self._is_tested_and_ok, pause_seconds=1):
                return self._violation("the remedy did not lead to OK")
        if not self._show().startswith("OK"):
            return self._violation("show disagrees with the API")
        evidence = self._evidence = Evidence(
            scenario=self._scenario, before=cluster.states(), rehearsal=self._console.rehearsal()
        )
        self._note("fault")
        self._fault_at = time.monotonic()
        Injection(cluster, self._clients).inject()
        if not within(self._scenario.deadline_seconds, lambda: self._has_one_master(evidence)):
            return self._violation("it was OK, but writes did not resume")
        self._clients.stop()
        others = set(cluster.servers) - {MASTER}
        if not within(30, lambda: len({frozenset(cluster.rows(name)) for name in others}) == 1):
            return self._violation("it was OK, but a replica does not follow the new master")
        return TrialVerdict(Outcome.REMEDIED if is_noticed else Outcome.READY, mistake)

    def _show(self, *options: str) -> str:
        return self._console.run(" ".join(("orchestray show", str(self._cluster[MASTER].key), *options)))

    def _is_tested_and_ok(self) -> bool:
        state = self._console.call(f"v2/clusters/{self._cluster[MASTER].key}/tree")["Cluster"]
        return state["State"] == "Healthy" and "replication" not in str(state["Untested"])

    def _violation(self, text: str) -> TrialVerdict:
        return TrialVerdict(Outcome.VIOLATION, text, (Violation("readiness", f"{text}: {self._show()}"),))

    def _follow_remedies(self) -> None:
        """Do what ``show`` asks for, knowing the passwords but not the mistake."""
        cluster, shown = self._cluster, json.loads(self._show("--json"))
        findings = [finding for finding in shown["Cluster"]["Findings"] if finding["Severity"] != "info"]
        faults = shown["Standing"]["Faults"] if shown["Cluster"]["HasNodeFault"] else []
        self._note(remedy := "; ".join([*faults, *(finding["Remedy"] for finding in findings)]))
        own, replication = cluster.accounts.orchestray, cluster.accounts.replication
        statements = re.findall("GRANT [^;]+", remedy)
        if "renew or unlock the account" in remedy:
            statements.append(f"ALTER USER {own.user} IDENTIFIED BY '{own.password}'")
        if "grant it REPLICATION SLAVE" in remedy:
            statements.append(f"GRANT REPLICATION SLAVE ON *.* TO {replication.user}")
        if "correct the account with ALTER USER" in remedy:
            if random.Random(self._scenario.name).random() < 0.5:
                statements.append(f"ALTER USER {replication.user} IDENTIFIED BY '{replication.password}'")
            else:
                self._change_channels()
                statements.append(f"UPDATE {MARIADB.account_table} SET password = 'changed' LIMIT 9")
        cluster[MASTER].execute(*statements)
        cluster.catch_up(cluster.servers)
        for command in (command for finding in findings for command in finding["Commands"]):
            self._note(f"{command}: {self._console.run(command)}")

    def _change_channels(self) -> None:
        cluster = self._cluster
        change = (
            "CHANGE MASTER TO MASTER"
            if "MASTER_HOST" in cluster.flavour.change_source
            else "CHANGE REPLICATION SOURCE TO SOURCE"
        )
        for replica in self._scenario.replicas:
            cluster.execute(replica.name, "STOP REPLICA", f"{change}_PASSWORD = 'changed'", "START REPLICA")
            cluster.wait_connected(replica.name)
