"""The ``workers`` setup: a Ray head and two workers, which die, hang, or lose their link to MySQL or the
head.

In about half of the rounds, the master dies too. The servers, clients and safety rules are those of the
random walks in ``tests/trials/walks``.
"""

import random
import re
import shutil
import signal
import time
from contextlib import ExitStack, contextmanager, suppress

from services.host.processes import Process
from services.sandbox.accounts import Accounts
from services.sandbox.flavours import MARIADB
from services.sandbox.kinds import find_server_binary
from tests.chaos.network import networked
from tests.support.folders import server_directory
from tests.support.nodes.node import http_get, settings_of
from tests.support.nodes.ray_cluster import ray_cluster
from tests.support.waiting import wait_until
from tests.trials.console import give_cpu_share
from tests.trials.scenario import MASTER, Fault, Replica, Scenario
from tests.trials.walks.operating import Operator
from tests.trials.walks.rules import incomplete_masters, is_sound, second_writers, writer_of
from tests.trials.walks.site import Site
from tests.trials.walks.trial import node_settings
from tests.trials.walks.walk import Walk

FAULTS = ("dies", "hangs", "loses MySQL", "loses the head")
_HEAL_SECONDS = 240
_FAILOVER_SECONDS = 10  # Ray alone would take about twice as long
_STOP = re.compile(r"\bSTOP (REPLICA|SLAVE)\b")


def run_workers(seed, minutes, log):
    """Run rounds of faults for the given time. Return 0, or 1 at the first violation."""
    rng = random.Random(seed)
    with ExitStack() as cleanup:
        setup = _Setup("mysql" if seed % 2 else "mariadb", cleanup, log)
        until = time.monotonic() + minutes * 60
        try:
            while time.monotonic() < until:
                for fault in rng.sample(FAULTS, len(FAULTS)):
                    setup.run_round(fault, rng)
        except AssertionError as error:
            log(f"VIOLATION: {error}\n{setup.ray.diagnostics()}")
            return 1
    log("no violations")
    return 0


class _Setup:
    def __init__(self, flavour, cleanup, log):
        program, accounts = find_server_binary(flavour), Accounts.random()
        self._network, why_not = cleanup.enter_context(networked())
        assert not why_not, why_not
        folder, self._log = server_directory(), log
        cleanup.callback(shutil.rmtree, folder, ignore_errors=True)
        scenario = Scenario(
            name="workers",
            flavour=flavour,
            durability="lossless",
            replicas=(Replica("a"), Replica("b")),
            fault=Fault.KILL,
            order=(MASTER, "a", "b"),
            policy="lossless.block",
        )
        site = self._site = Site(
            Walk(cluster=scenario, steps=()), program, accounts, self._network, folder, log
        )
        site.set_up(cleanup)
        settings = settings_of(accounts.orchestray, site[MASTER], **node_settings(site)) | {
            "InstancePollSeconds": 5,
            "ProbeActorsMax": 3,
            "MySQLHostnameResolveMethod": "none",
            "ReplicationCredentialsQuery": MARIADB.account_query,
        }
        head, *self._workers = map(self._network.host, (site.node_host, "w1", "w2"))
        self.ray = cleanup.enter_context(ray_cluster(settings, head.address, head.command_prefix)).start()
        give_cpu_share(self.ray)
        for worker in self._workers:
            self.ray.add_worker(worker.address, worker.command_prefix)
        self._operator = Operator(site, self.ray)
        self._operator.is_node_up = True
        self._heal()

    def _processes(self, worker):
        return self.ray.workers[worker.address].tracker.processes()

    def _has_probe(self, worker, server=""):
        return any(title.startswith(f"ray::Probe({server}") for title in self._processes(worker).values())

    def _heal(self):
        def is_healed():
            moment = self._operator.observe()
            self._master = writer_of(moment)
            is_spread = all(map(self._has_probe, self._workers)) and "Ray worker" not in str(
                self.ray.try_api("health", 5)
            )
            return is_sound(moment, is_managed=True) and is_spread

        wait_until(
            is_healed, _HEAL_SECONDS, lambda: (self._operator.findings(), self.ray.try_api("health", 5))
        )
        time.sleep(7)  # until the workers' reports count again
        evidence = self._site.evidence
        evidence.writes = self._site.clients.writes
        violations = [*second_writers(evidence), *incomplete_masters(evidence)]
        assert not violations, violations

    def run_round(self, fault, rng):
        site, master = self._site, self._master
        worker = max(
            self._workers,
            key=lambda candidate: (self._has_probe(candidate, site[master].key), rng.random()),
        )
        failure, before = rng.choice(("", "", "crashes", "hangs")), self._count_stop_statements()
        self._log(f"{worker.name} {fault}; the master {failure or 'stays up'}")
        with self._fault(worker, fault):
            if failure:
                self._replace_master(hangs=failure == "hangs")
                time.sleep(2)
                before = self._count_stop_statements()
            time.sleep(rng.uniform(7, 18))
            self._check_view(worker, fault)
        if failure:
            site.take_down(master)
            site.boot(master)
        self._heal()
        assert failure or self._master == master, "a healthy master was replaced"
        stops = {
            name: count - before[name]
            for name, count in self._count_stop_statements().items()
            if name != master
        }
        assert max(stops.values()) <= 1, f"healthy replicas were stopped: {stops}"

    def _replace_master(self, *, hangs):
        site, master, began = self._site, self._master, time.monotonic()
        site[master].pause() if hangs else site.take_down(master)
        wait_until(
            lambda: site.clients.committing(began) - {master}, _FAILOVER_SECONDS, self._operator.findings
        )
        self._log(f"writes resumed after {time.monotonic() - began:.2f} s")

    def _check_view(self, worker, fault):
        known = self.ray.instances()
        for name in self._site.running():
            server = known[str(self._site[name].key)]
            assert server["IsLastCheckValid"] and server["SecondsSinceLastSeen"]["Int64"] <= 7, (
                f"{name} is unseen"
            )
        if fault == "loses the head":
            with suppress(OSError):
                assert http_get(f"{self.ray.worker_url(worker.address)}/api/master/{min(known)}")[0] == 503

    def _count_stop_statements(self):
        return {
            name: len(_STOP.findall(server.general_log_file.read_text(errors="replace")))
            for name, server in self._site.servers.items()
        }

    @contextmanager
    def _fault(self, worker, fault):
        if fault == "hangs":
            self._signal(worker, signal.SIGSTOP)
            yield
            self._signal(worker, signal.SIGCONT)
            return
        servers = [host.name for host in self._site.hosts.values()]
        peers = servers if fault == "loses MySQL" else [self._site.node_host]  # a dead host sends no reset
        cuts = self._network.cut(
            [pair for peer in peers for pair in ((worker.name, peer), (peer, worker.name))]
        )
        if fault == "dies":
            self.ray.workers[worker.address].die()
        yield
        self._network.heal(cuts)
        if fault == "dies":
            self.ray.add_worker(worker.address, worker.command_prefix)

    def _signal(self, worker, number):
        for pid in self._processes(worker):
            with suppress(ProcessLookupError):
                Process.of(pid).signal(number)
