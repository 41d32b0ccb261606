"""Watches the servers of a walk: who made one writable, and which rows each of them has."""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress

import pymysql

from tests.trials.cluster import Cluster
from tests.trials.evidence import State
from tests.trials.walks import rows
from tests.trials.walks.clients import WalkClients
from tests.trials.walks.evidence import Destruction, Intervention, Promotion, Removal, WalkEvidence

UNREACHABLE = (pymysql.Error, OSError)
_MADE_WRITABLE = re.compile(rb"/\* orchestray term=\d+ step=\S+ \*/ SET GLOBAL read_only = (IF\(|0|'?OFF)")
_TAIL_SECONDS = 0.05
_SAMPLE_SECONDS = 0.7
_EFFECT_SECONDS = 1.5  # a statement is logged before it is executed


class Observer:
    def __init__(
        self, cluster: Cluster, clients: WalkClients, evidence: WalkEvidence, note: Callable[[str], None]
    ) -> None:
        self.master = cluster.master
        """The server that the DBA takes for the master, usually the one that was made writable last."""
        self.command = ""
        """The operator's command that is running."""
        self.cut_off: frozenset[str] = frozenset()
        self.states: dict[str, State] = {}
        """The last known state of each server."""
        self.cloned_at = 0.0
        self.set_aside: dict[str, frozenset[int]] = {}
        """The rows of each member whose address a stranger has."""
        self._cluster, self._clients, self._evidence, self._note = cluster, clients, evidence, note
        self._rows: dict[str, frozenset[int]] = dict.fromkeys(cluster.scenario.names, frozenset())
        self._sampled_at = dict.fromkeys(cluster.scenario.names, 0.0)
        self._locks = {name: threading.RLock() for name in cluster.scenario.names}
        self._stopped = threading.Event()

    def start(self) -> None:
        for name in self._cluster.servers:
            for watch in (self._tail, self._sample_often):
                threading.Thread(target=watch, args=(name,), daemon=True).start()

    def stop(self) -> None:
        self._stopped.set()

    def read_states(self) -> dict[str, State]:
        """Return the state of each server that is reachable now."""
        states = {}
        for name in self._cluster.running():
            with suppress(*UNREACHABLE):
                states[name] = self.states[name] = self._cluster.state(name)
        masters = [name for name, state in states.items() if state.writable and not state.source]
        masters = [name for name in masters if name not in self._clients.barred]
        if len(masters) == 1 and self.master in states and not states[self.master].writable:
            self.master = masters[0]  # the other one was fenced, or its promotion was rolled back
        return states

    # Who made a server writable

    def intervene(self, *names: str) -> None:
        self._evidence.interventions += [Intervention(time.monotonic(), name) for name in names]

    def promoted(self, name: str, by: str) -> None:
        """Record that the server is writable now."""
        at, hung = time.monotonic(), self._cluster.servers.keys() - set(self._cluster.running())
        with self._locks[name]:
            self._sample(name)
            promotion = Promotion(at, name, by, self._rows[name], self.cut_off | hung)
        self._evidence.promotions.append(promotion)
        self.master = name
        self._clients.avoided.discard(name)
        self._note(f"{name} is made writable ({by}), with {len(promotion.rows)} rows")

    def followed(self, name: str) -> None:
        """Record that the DBA has chosen a writable server over the one that was made writable last."""
        last = max(self._evidence.promotions, key=lambda promotion: promotion.at, default=None)
        state = self.read_states().get(name)
        if last is not None and last.server != name and state is not None and state.writable:
            self.promoted(name, "DBA")

    def _tail(self, name: str) -> None:
        server = self._cluster[name]
        with server.general_log_file.open("rb") as log:
            rest = b""
            while not self._stopped.wait(_TAIL_SECONDS):
                lines, _, rest = (rest + log.read()).rpartition(b"\n")
                if b"CLONE INSTANCE" in lines:
                    self.cloned_at = time.monotonic()
                if _MADE_WRITABLE.search(lines):
                    self._confirm_promotion(name)

    def _confirm_promotion(self, name: str) -> None:
        command, server = self.command, self._cluster[name]
        if f"-i {server.key}" in command:  # a forced failover excuses only the promotion of another server
            by = "DBA" if " set-writeable " in command else "orchestray"
        else:
            by = "forced" if " force-" in command else "orchestray"
        logged_at, logged = time.monotonic(), rows.in_logs(server, "binlog") | self._rows[name]
        while time.monotonic() < logged_at + _EFFECT_SECONDS:
            with suppress(*UNREACHABLE):
                if server.variable("read_only") in ("0", "OFF"):
                    self.promoted(name, by)
                    return
            time.sleep(0.02)
        recent = (
            write for write in self._clients.writes if write.server == name and write.sent > logged_at - 0.5
        )
        if first := min((write.sent for write in recent if write.acknowledged), default=0.0):
            self._evidence.promotions.append(Promotion(first, name, by, logged, self.cut_off))
            self._note(f"{name} was made writable ({by}), and went down after its first commits")
            return
        self._note(f"orchestray tried to make {name} writable, but it was never seen so")

    # Who removed a row

    def _sample_often(self, name: str) -> None:
        while not self._stopped.wait(_SAMPLE_SECONDS):
            self.sample(name)
            if name in self._clients.avoided:
                with suppress(*UNREACHABLE):
                    if not self._cluster.state(name).source:
                        self._clients.avoided.discard(name)

    def sample(self, name: str) -> None:
        with self._locks[name], suppress(*UNREACHABLE):
            if name in self._cluster.running():
                self._sample(name)

    def _sample(self, name: str) -> None:
        began, before = time.monotonic(), self._known_rows(name)
        self._rows[name], self._sampled_at[name] = rows.in_tables(self._cluster[name]), began
        if vanished := before - self._rows[name]:
            self._evidence.removals.append(Removal(began, name, vanished))
            self._note(f"{len(vanished)} rows have vanished from {name}")

    def _known_rows(self, name: str) -> frozenset[int]:
        since = self._sampled_at[name]
        return self._rows[name] | {
            write.row
            for write in self._clients.writes
            if write.server == name and write.acknowledged >= since
        }

    def table_rows(self, names: Iterable[str]) -> frozenset[int]:
        """Return the rows in these servers' tables, as last known."""
        found: frozenset[int] = frozenset()
        for name in names:
            self.sample(name)
            found |= self._known_rows(name)
        return found

    def copies(self, names: Iterable[str]) -> frozenset[int]:
        """Return the rows that these servers have, or will have once they have recovered and applied."""
        cluster, found = self._cluster, frozenset()
        drops_relay_log = cluster.is_mariadb or cluster.scenario.relay_log_recovery
        for name in names:
            server = cluster[name]
            if self.states.get(name, State()).source and (server.is_running or not drops_relay_log):
                found |= rows.in_logs(server, "relay")
            found |= rows.in_logs(server, "binlog") | self.table_rows([name])
        return found

    def _all_copies(self, but: str = "") -> frozenset[int]:
        return self.copies(self._cluster.servers.keys() - {but}).union(*self.set_aside.values())

    @contextmanager
    def destroying(self, *names: str) -> Iterator[None]:
        """Attribute to the DBA the rows of these servers that exist nowhere after the block."""
        began, before = time.monotonic(), self.copies(names)
        try:
            yield
        finally:
            self.give_up(before - self._all_copies(), began)

    def replaced_data(self, name: str, new_rows: frozenset[int]) -> None:
        """Record that the DBA has given a stopped server other data."""
        with self._locks[name]:
            self._rows[name], self._sampled_at[name] = new_rows, time.monotonic()

    def unsaveable(self, name: str) -> frozenset[int]:
        """Return the rows that only this server has, and that are not in its binary logs."""
        return self.table_rows([name]) - rows.in_logs(self._cluster[name], "binlog") - self._all_copies(name)

    def give_up(self, lost: frozenset[int], at: float) -> None:
        if lost:
            self._evidence.destructions.append(Destruction(at, lost))
            self._note(f"the DBA's act destroys the last copy of {len(lost)} rows")
