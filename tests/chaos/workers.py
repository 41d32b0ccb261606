"""The setup ``workers``: a Ray head and two workers, which die, hang, and lose either of their links.

In about half of the rounds, the master dies too. The servers, clients and safety rules are those of a walk.
"""

import random
import re
import shutil
import signal
import time
from contextlib import ExitStack, contextmanager, suppress

from services.sandbox.accounts import Accounts
from services.sandbox.flavours import MARIADB
from services.sandbox.kinds import find_server_binary
from services.sandbox.processes import Process
from tests.chaos.network import networked
from tests.support.mysql.servers import server_directory, wait_until
from tests.support.nodes.node import ask, settings_of
from tests.support.nodes.ray_cluster import ray_cluster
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


def run_workers(seed, minutes, say):
    """Return 0, or 1 after the first violation."""
    chance = random.Random(seed)
    with ExitStack() as endings:
        setup = _Setup("mysql" if seed % 2 else "mariadb", endings, say)
        until = time.monotonic() + minutes * 60
        try:
            while time.monotonic() < until:
                for fault in chance.sample(FAULTS, len(FAULTS)):
                    setup.play(fault, chance)
        except AssertionError as error:
            say(f"VIOLATION: {error}\n{setup.ray.story()}")
            return 1
    say("no violations")
    return 0


class _Setup:
    def __init__(self, flavour, endings, say):
        program, accounts = find_server_binary(flavour), Accounts.random()
        self._network, why_not = endings.enter_context(networked())
        assert not why_not, why_not
        folder, self._say = server_directory(), say
        endings.callback(shutil.rmtree, folder, ignore_errors=True)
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
            Walk(cluster=scenario, steps=()), program, accounts, self._network, folder, say
        )
        site.set_up(endings)
        settings = settings_of(accounts.orchestray, site[MASTER], **node_settings(site)) | {
            "InstancePollSeconds": 5,
            "ProbeActorsMax": 3,
            "MySQLHostnameResolveMethod": "none",
            "ReplicationCredentialsQuery": MARIADB.account_query,
        }
        head, *self._workers = map(self._network.host, (site.node_host, "w1", "w2"))
        self.ray = endings.enter_context(ray_cluster(settings, head.address, head.within)).start()
        give_cpu_share(self.ray)
        for worker in self._workers:
            self.ray.add_worker(worker.address, worker.within)
        self._operator = Operator(site, self.ray)
        self._operator.is_node_up = True
        self._heal()

    def _processes(self, worker):
        return self.ray.workers[worker.address].marked.processes()

    def _polls(self, worker, server=""):
        return any(title.startswith(f"ray::Probe({server}") for title in self._processes(worker).values())

    def _heal(self):
        def is_healed():
            moment = self._operator.look()
            self._master = writer_of(moment)
            is_spread = all(map(self._polls, self._workers)) and "Ray worker" not in str(
                self.ray.answers("health", 5)
            )
            return is_sound(moment, is_managed=True) and is_spread

        wait_until(
            is_healed, _HEAL_SECONDS, lambda: (self._operator.findings(), self.ray.answers("health", 5))
        )
        time.sleep(7)  # until the workers' reports count again
        seen = self._site.seen
        seen.writes = self._site.clients.writes
        violations = [*second_writers(seen), *incomplete_masters(seen)]
        assert not violations, violations

    def play(self, fault, chance):
        site, master = self._site, self._master
        worker = max(self._workers, key=lambda one: (self._polls(one, site[master].key), chance.random()))
        failure, before = chance.choice(("", "", "crashes", "hangs")), self._stops()
        self._say(f"{worker.name} {fault}; the master {failure or 'stays up'}")
        with self._fault(worker, fault):
            if failure:
                self._replace_master(hangs=failure == "hangs")
                time.sleep(2)
                before = self._stops()
            time.sleep(chance.uniform(7, 18))
            self._check_view(worker, fault)
        if failure:
            site.take_down(master)
            site.boot(master)
        self._heal()
        assert failure or self._master == master, "a healthy master was replaced"
        stops = {name: count - before[name] for name, count in self._stops().items() if name != master}
        assert max(stops.values()) <= 1, f"healthy replicas were stopped: {stops}"

    def _replace_master(self, *, hangs):
        site, master, began = self._site, self._master, time.monotonic()
        site[master].pause() if hangs else site.take_down(master)
        wait_until(
            lambda: site.clients.committing(began) - {master}, _FAILOVER_SECONDS, self._operator.findings
        )
        self._say(f"writes resumed after {time.monotonic() - began:.2f} s")

    def _check_view(self, worker, fault):
        known = self.ray.instances()
        for name in self._site.running():
            server = known[str(self._site[name].key)]
            assert server["IsLastCheckValid"] and server["SecondsSinceLastSeen"]["Int64"] <= 7, (
                f"{name} is unseen"
            )
        if fault == "loses the head":
            with suppress(OSError):
                assert ask(f"{self.ray.worker_url(worker.address)}/api/master/{min(known)}")[0] == 503

    def _stops(self):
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
            self.ray.add_worker(worker.address, worker.within)

    def _signal(self, worker, number):
        for pid in self._processes(worker):
            with suppress(ProcessLookupError):
                Process.of(pid).signal(number)
