"""Simulated MySQL servers: what each has executed and retrieved, and which acknowledgement it waits for.

A transaction is a bit, and a set of them a number. Semi-sync waits before the commit (AFTER_SYNC).
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

from services.model.instance import CheckOutcome, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from services.planning.plan import SemiSync
from tests.simulation.recoveries.gtids import Gtids

__all__ = ["NODE", "Server", "Servers", "lossless"]

NODE = "orchestray"
"""The name of the acting node in ``Servers.cut``."""
_NOTICED_SECONDS = 3.0
"""A receiver notices so late that its source is silent (``replica_net_timeout``)."""
_SLOW_SECONDS = 1.5


def lossless(wait_count: int) -> SemiSync:
    return SemiSync(wait_point="AFTER_SYNC", wait_count=wait_count, timeout_ms=LOSSLESS_TIMEOUT_MS)


@dataclass(slots=True, eq=False, kw_only=True)
class Server:
    name: str
    number: int
    is_mariadb: bool
    promotion_rule: str = "neutral"
    starts_read_only: bool = True
    """As its option file has it."""
    is_up: bool = True
    is_paused: bool = False
    is_slow: bool = False
    """It executes what it retrieved from time to time."""
    is_delayed: bool = False
    is_blocked: bool = False
    """Its SQL thread waits for a lock."""
    is_broken: bool = False
    is_filtered: bool = False
    is_refused: bool = False
    """Its source has purged transactions that it needs."""
    relay_log_recovery: bool = False
    source_id: int = 0
    """Zero until it has connected after its start."""
    read_only: bool = True
    source: Server | None = None
    receiver: ThreadState = ThreadState.NO_THREAD
    applier: ThreadState = ThreadState.NO_THREAD
    semi_sync: SemiSync | None = None
    """The source side, if it is on."""
    acknowledges: bool = False
    """The replica side is on."""
    connected_to_acknowledge: bool = False
    logged: int = 0
    """All in its binary log, with what waits for an acknowledgement."""
    executed: int = 0
    retrieved: int = 0
    applied: int = 0
    purged: int = 0
    gaps: int = 0
    """Transactions whose rows a filter dropped, here or upstream."""
    confirmed: int = 0
    """How many commits its clients were told of."""
    unblocked_at: float = 0.0
    waiting: dict[int, set[str]] = field(default_factory=dict)
    """Its transactions that wait, each with the replicas that acknowledged it."""
    silent_since: float | None = None
    started_at: float = 0.0
    ill_at: float = 0.0
    """When it last was down, paused, or cut off from the node and from the replicas that try to receive."""
    away_at: float = 0.0
    """When it last did not answer the node."""

    @property
    def key(self) -> InstanceKey:
        return InstanceKey(self.name, 3306)

    @property
    def works(self) -> bool:
        return self.is_up and not self.is_paused

    @property
    def holds(self) -> int:
        return self.executed | self.retrieved

    @property
    def is_lossless(self) -> bool:
        return self.semi_sync is not None and self.semi_sync == lossless(self.semi_sync.wait_count)

    def point_to(self, source: Server, *, applier: bool = True) -> None:
        """Discards the relay log, except on MySQL while the SQL thread runs."""
        if self.is_mariadb or self.applier is ThreadState.STOPPED:
            self.retrieved = 0
        self.source, self.receiver = source, ThreadState.OTHER
        if applier:
            self.start_applier()

    def start_receiver(self) -> None:
        if self.is_trapped:
            self.retrieved = 0
        self.receiver = ThreadState.OTHER

    def start_applier(self) -> None:
        self.applier = ThreadState.STOPPED if self.is_broken else ThreadState.RUNNING

    @property
    def is_trapped(self) -> bool:
        """MariaDB discards its relay log at a START while both threads are stopped."""
        return self.is_mariadb and self.receiver is self.applier is ThreadState.STOPPED

    def stop_receiver(self) -> None:
        if self.source is not None:
            self.receiver = ThreadState.STOPPED

    def forget_source(self) -> None:
        self.retrieved = 0
        self.source, self.receiver, self.applier = None, ThreadState.NO_THREAD, ThreadState.NO_THREAD

    def close(self) -> None:
        """Read-only, its clients' sessions ended: what waited is committed, and no client hears of it."""
        self.read_only = True
        if self.waiting:
            self.semi_sync = None
            self.executed |= self.logged
            self.waiting.clear()


class Servers:
    """All of them, and the network."""

    def __init__(self, *, mariadb: bool) -> None:
        self.wait_count = 0
        """For how many replicas a semi-sync master waits; 0: all is asynchronous."""
        self.by_key: dict[InstanceKey, Server] = {}
        self.cut: set[frozenset[str]] = set()
        self.gtids = Gtids(mariadb=mariadb)
        self.confirmed = 0
        """The transactions whose clients were told of their commit."""

    def __iter__(self) -> Iterator[Server]:
        return iter(self.by_key.values())

    def write(self, server: Server, domain: int = 0) -> int:
        """By a client, who then waits for the "OK"."""
        bit = self.gtids.new(server.number, server.logged, domain)
        server.logged |= bit
        server.waiting[bit] = set()
        return bit

    def connected_to(self, source: Server) -> list[Server]:
        return [
            one for one in self if one.source is source and one.receiver is ThreadState.RUNNING and one.is_up
        ]

    # the network

    def are_linked(self, one: str, other: str) -> bool:
        return not self.cut or frozenset((one, other)) not in self.cut

    def answer(self, server: Server) -> CheckOutcome:
        """To the node."""
        if not self.are_linked(NODE, server.name):
            return CheckOutcome.UNREACHABLE
        if not server.is_up:
            return CheckOutcome.REFUSED
        return CheckOutcome.SILENT if server.is_paused else CheckOutcome.OK

    def replicate(self, now: float) -> Iterator[tuple[Server, int, set[str]]]:
        """A moment passes. Gives each transaction that a master reports as committed to its client, with the
        replicas that acknowledged it."""
        for server in self:
            if server.works and server.source is not None:
                self._receive(server, server.source, now)
                if not server.is_slow or int(now / _SLOW_SECONDS) != int((now - 0.25) / _SLOW_SECONDS):
                    self._apply(server)
        for server in self:
            if server.works and server.waiting:
                needed = self._needed(server, now)
                for bit in [bit for bit, by in server.waiting.items() if len(by) >= needed]:
                    by = server.waiting.pop(bit)
                    server.executed |= bit
                    server.confirmed += 1
                    self.confirmed |= bit
                    if server.is_lossless:
                        yield server, bit, by
            if not server.waiting:
                server.unblocked_at = now
            self._note_health(server, now)

    def _needed(self, server: Server, now: float) -> int:
        """Acknowledgements for a commit."""
        semi_sync = server.semi_sync
        if semi_sync is None or 1000 * (now - server.unblocked_at) > semi_sync.timeout_ms:
            return 0
        waits = semi_sync.wait_no_replica or self.clients_of(server) >= semi_sync.wait_count
        return semi_sync.wait_count if waits else 0

    def clients_of(self, source: Server) -> int:
        return sum(one.connected_to_acknowledge for one in self.connected_to(source))

    def _receive(self, replica: Server, source: Server, now: float) -> None:
        if replica.receiver not in (ThreadState.RUNNING, ThreadState.OTHER):
            return
        if not (source.works and self.are_linked(replica.name, source.name)):
            is_refused = not source.is_up and self.are_linked(replica.name, source.name)
            if replica.silent_since is None:
                replica.silent_since = now
            if is_refused or now - replica.silent_since >= _NOTICED_SECONDS:
                replica.receiver = ThreadState.OTHER
            return
        replica.silent_since = None
        if replica.receiver is ThreadState.OTHER:
            replica.is_refused = self.refuses(source, replica)
            if replica.is_refused:
                replica.receiver = ThreadState.STOPPED
                return
            replica.receiver, replica.source_id = ThreadState.RUNNING, source.number
            replica.connected_to_acknowledge = replica.acknowledges
        replica.gaps |= source.gaps & ~replica.holds
        replica.retrieved |= source.logged & ~self.gtids.named_like(replica.executed)
        if replica.connected_to_acknowledge:
            for bit, by in source.waiting.items():
                if bit & replica.holds:
                    by.add(replica.name)

    def refuses(self, source: Server, replica: Server) -> bool:
        """Return whether the replica's IO thread stops with error 1236."""
        return bool(source.purged & ~self.gtids.named_like(replica.holds))

    def _apply(self, replica: Server) -> None:
        left = replica.retrieved & ~replica.executed
        if replica.applier is ThreadState.RUNNING and not (replica.is_delayed or replica.is_blocked):
            replica.gaps |= left * replica.is_filtered
            replica.applied |= left
            replica.executed |= left
            replica.logged |= left

    def _note_health(self, server: Server, now: float) -> None:
        if self.answer(server) is CheckOutcome.OK:
            return
        server.away_at = now
        trying = [
            self.are_linked(one.name, server.name)
            for one in self
            if one.source is server
            and one.receiver in (ThreadState.RUNNING, ThreadState.OTHER)
            and self.answer(one) is CheckOutcome.OK
        ]
        is_cut_off = bool(trying) and not any(trying)
        if is_cut_off or not server.works:
            server.ill_at = now

    def restart(self, server: Server, now: float) -> None:
        """What waited for an acknowledgement is in its binary log, so it is committed."""
        server.is_up, server.is_paused, server.started_at = True, False, now
        server.read_only = server.starts_read_only
        server.executed |= server.logged
        server.waiting.clear()
        server.is_blocked, server.source_id = False, 0
        if server.relay_log_recovery or server.is_mariadb:
            server.retrieved = 0
        if server.source is not None:
            server.receiver = ThreadState.OTHER
            server.start_applier()
