"""Injects the faults of a brief trial, and ends each after its time."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

from services.sandbox.supervisor import STOPPED_FILE
from tests.chaos.node import ChaosNode
from tests.support.nodes.node import START_SECONDS
from tests.support.waiting import wait_until
from tests.trials.brief.judge import Period
from tests.trials.brief.scenario import BriefFault, Kind
from tests.trials.brief.site import BriefSite
from tests.trials.console import give_cpu_share
from tests.trials.scenario import MASTER, NODE

_STOP_SECONDS = 10  # a service manager then kills the server
_REJECT = (
    "add table ip brief; add chain ip brief out {{ type filter hook output priority 0; }}; "
    "add rule ip brief out ip daddr {{ {addresses} }} tcp dport 3306 reject with tcp reset"
)


def start_node(node: ChaosNode) -> None:
    node.start_again()
    give_cpu_share(node)
    wait_until(lambda: node.leads, START_SECONDS, lambda: node.log_text)


class Faults:
    def __init__(self, site: BriefSite, node: ChaosNode, note: Callable[[str], None]) -> None:
        self.in_effect: list[tuple[BriefFault, Period]] = []
        self.master_shutdown: float | None = None
        self._site, self._node, self._note = site, node, note
        self._lasting: list[ExitStack] = []

    def play(self) -> None:
        """Inject all faults, and return when those that have a length have ended."""
        began = time.monotonic()
        with ThreadPoolExecutor() as pool:
            endings = []
            for fault in sorted(self._site.brief.faults, key=lambda fault: fault.at):
                time.sleep(max(0, began + fault.at - time.monotonic()))
                self._note(str(fault))
                undo = ExitStack()
                if fault.kind is Kind.RESTART:  # a shutdown takes time, in which the next fault may be due
                    endings.append(pool.submit(self._inject_and_end, fault, undo))
                    continue
                self._inject(fault, undo)
                endings.append(pool.submit(self._end_when_due, fault, undo))
            for ending in endings:
                ending.result()

    def end_lasting(self) -> None:
        while self._lasting:
            self._note("the lasting fault ends")
            self._lasting.pop().close()

    def _inject_and_end(self, fault: BriefFault, undo: ExitStack) -> None:
        if fault.stops(MASTER):
            self.master_shutdown = time.monotonic()
        self._inject(fault, undo)
        self._end_when_due(fault, undo)

    def _end_when_due(self, fault: BriefFault, undo: ExitStack) -> None:
        if fault.seconds is None:
            self._lasting.append(undo)
            return
        began = time.monotonic()
        time.sleep(fault.seconds)
        self.in_effect.append((fault, Period(began, time.monotonic())))
        undo.close()
        self._note(f"ended: {fault}")

    def _inject(self, fault: BriefFault, undo: ExitStack) -> None:
        site = self._site
        if fault.stops(NODE):
            if fault.kind is Kind.CRASH:
                self._node.tracker.kill_all()
            self._node.destroy()
            undo.callback(start_node, self._node)
        elif fault.kind is Kind.FREEZE:
            for name in fault.targets:
                site[name].pause()
                undo.callback(site[name].resume)
        elif fault.kind is Kind.DROP:
            pairs = {pair for link in fault.links for pair in (link, link[::-1])}
            site.cut(pairs)
            undo.callback(site.heal, pairs)
        elif fault.links:
            self._refuse_connections(fault, undo)
        else:
            undo.enter_context(self._servers_down(fault))

    def _refuse_connections(self, fault: BriefFault, undo: ExitStack) -> None:
        site = self._site
        for name in fault.targets:
            peers = [peer for peer in fault.peers if peer != name]
            if fault.kind is Kind.NAME:
                undo.enter_context(site.hosts_files[name].without(*map(site.domain_name, peers)))
            else:
                addresses = ", ".join(site.hosts[peer].address for peer in peers)
                self._run(name, "nft", _REJECT.format(addresses=addresses))
                undo.callback(self._run, name, "nft", "delete table ip brief")
        for name, peer in fault.links:  # this also sends a reset to the peer
            self._run(name, "ss", "--kill", "--tcp", "dst", f"{site.hosts[peer].address}:3306")

    @contextmanager
    def _servers_down(self, fault: BriefFault) -> Iterator[None]:
        servers = [self._site[name] for name in fault.targets]
        for server in servers:
            (server.folder / STOPPED_FILE).touch()  # keeps the supervisor from starting it
        with ThreadPoolExecutor() as pool:
            is_clean = fault.kind is Kind.RESTART
            list(pool.map(lambda server: server.stop(_STOP_SECONDS) if is_clean else server.kill(), servers))
            yield
            list(pool.map(lambda server: server.start(), servers))
        for server in servers:
            (server.folder / STOPPED_FILE).unlink(missing_ok=True)

    def _run(self, name: str, *command: str) -> None:
        prefix = self._site.hosts[name].command_prefix
        done = subprocess.run([*prefix, *command], capture_output=True, text=True, timeout=20, check=False)
        assert done.returncode == 0, f"{command[0]} failed on {name}: {done.stderr}"
