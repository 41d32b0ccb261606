"""Simulated MySQL servers, with their executed and retrieved transactions and their semi-sync state.

A transaction is a bit, and a set of transactions is an int. Semi-sync waits before the commit (AFTER_SYNC).
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

from services.model.instance import CheckOutcome, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from services.planning.plan import SemiSync
from tests.simulation.recoveries.gtids import Gtids

NODE = "orchestray"
"""The name of the active node in ``Servers.cut``."""
_NOTICED_SECONDS = 3.0
"""The time until an IO thread notices that its source is silent (``replica_net_timeout``)."""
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
    """The ``read_only`` setting in its option file."""
    is_up: bool = True
    is_paused: bool = False
    is_slow: bool = False
    """Its SQL thread applies the relay log only at intervals."""
    is_delayed: bool = False
    is_blocked: bool = False
    """Its SQL thread waits for a lock."""
    is_broken: bool = False
    is_filtered: bool = False
    is_refused: bool = False
    """Its source has purged transactions that it needs."""
    relay_log_recovery: bool = False
    source_id: int = 0
    """The source's server id. It is zero after a start, until the IO thread has connected."""
    read_only: bool = True
    source: Server | None = None
    receiver: ThreadState = ThreadState.NO_THREAD
    applier: ThreadState = ThreadState.NO_THREAD
    semi_sync: SemiSync | None = None
    """The source-side semi-sync settings, or None if that side is disabled."""
    acknowledges: bool = False
    """Replica-side semi-sync is enabled."""
    connected_to_acknowledge: bool = False
    logged: int = 0
    """The transactions in its binary log, including those that wait for an acknowledgement."""
    executed: int = 0
    retrieved: int = 0
    applied: int = 0
    purged: int = 0
    gaps: int = 0
    """Transactions whose rows a filter dropped, here or upstream."""
    confirmed: int = 0
    """The number of commits that it has confirmed to clients."""
    unblocked_at: float = 0.0
    waiting: dict[int, set[str]] = field(default_factory=dict)
    """Maps each waiting transaction to the replicas that have acknowledged it so far."""
    silent_since: float | None = None
    started_at: float = 0.0
    failed_at: float = 0.0
    """When it was last down, paused, or cut off from both the node and the replicas that try to receive."""
    unreachable_at: float = 0.0
    """When it was last unreachable from the node."""

    @property
    def key(self) -> InstanceKey:
        return InstanceKey(self.name, 3306)

    @property
    def is_responsive(self) -> bool:
        return self.is_up and not self.is_paused

    @property
    def holds(self) -> int:
        return self.executed | self.retrieved

    @property
    def is_lossless(self) -> bool:
        return self.semi_sync is not None and self.semi_sync == lossless(self.semi_sync.wait_count)

    def point_to(self, source: Server, *, applier: bool = True) -> None:
        """Change the source. This discards the relay log, except on MySQL while the SQL thread runs."""
        if self.is_mariadb or self.applier is ThreadState.STOPPED:
            self.retrieved = 0
        self.source, self.receiver = source, ThreadState.OTHER
        if applier:
            self.start_applier()

    def start_receiver(self) -> None:
        if self.start_discards_relay_log:
            self.retrieved = 0
        self.receiver = ThreadState.OTHER

    def start_applier(self) -> None:
        self.applier = ThreadState.STOPPED if self.is_broken else ThreadState.RUNNING

    @property
    def start_discards_relay_log(self) -> bool:
        """Whether START would discard the relay log, as it does on MariaDB while both threads are stopped."""
        return self.is_mariadb and self.receiver is self.applier is ThreadState.STOPPED

    def stop_receiver(self) -> None:
        if self.source is not None:
            self.receiver = ThreadState.STOPPED

    def forget_source(self) -> None:
        self.retrieved = 0
        self.source, self.receiver, self.applier = None, ThreadState.NO_THREAD, ThreadState.NO_THREAD

    def set_read_only(self) -> None:
        """Set the server read-only and kill its connections. Waiting transactions commit, unconfirmed."""
        self.read_only = True
        if self.waiting:
            self.semi_sync = None
            self.executed |= self.logged
            self.waiting.clear()


class Servers:
    """All simulated servers and the network between them."""

    def __init__(self, *, mariadb: bool) -> None:
        self.wait_count = 0
        """The number of replicas that a semi-sync master waits for; 0 means asynchronous replication."""
        self.by_key: dict[InstanceKey, Server] = {}
        self.cut: set[frozenset[str]] = set()
        self.gtids = Gtids(mariadb=mariadb)
        self.confirmed = 0
        """The transactions whose commit was confirmed to a client."""

    def __iter__(self) -> Iterator[Server]:
        return iter(self.by_key.values())

    def write(self, server: Server, domain: int = 0) -> int:
        """Begin a client's commit, which then waits for acknowledgements, and return the transaction."""
        bit = self.gtids.new(server.number, server.logged, domain)
        server.logged |= bit
        server.waiting[bit] = set()
        return bit

    def connected_to(self, source: Server) -> list[Server]:
        return [
            server
            for server in self
            if server.source is source and server.receiver is ThreadState.RUNNING and server.is_up
        ]

    # The network

    def are_linked(self, name: str, other: str) -> bool:
        return not self.cut or frozenset((name, other)) not in self.cut

    def connect_outcome(self, server: Server) -> CheckOutcome:
        """Return the outcome of the node's attempt to connect to the server."""
        if not self.are_linked(NODE, server.name):
            return CheckOutcome.UNREACHABLE
        if not server.is_up:
            return CheckOutcome.REFUSED
        return CheckOutcome.SILENT if server.is_paused else CheckOutcome.OK

    def replicate(self, now: float) -> Iterator[tuple[Server, int, set[str]]]:
        """Advance replication by one tick.

        Yields each commit that a lossless master confirms to its client, with the replicas that acknowledged
        it.
        """
        for server in self:
            if server.is_responsive and server.source is not None:
                self._receive(server, server.source, now)
                if not server.is_slow or int(now / _SLOW_SECONDS) != int((now - 0.25) / _SLOW_SECONDS):
                    self._apply(server)
        for server in self:
            if server.is_responsive and server.waiting:
                needed = self._acknowledgements_needed(server, now)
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

    def _acknowledgements_needed(self, server: Server, now: float) -> int:
        """Return the number of acknowledgements that a commit needs now."""
        semi_sync = server.semi_sync
        if semi_sync is None or 1000 * (now - server.unblocked_at) > semi_sync.timeout_ms:
            return 0
        waits = semi_sync.wait_no_replica or self.clients_of(server) >= semi_sync.wait_count
        return max(1, semi_sync.wait_count) if waits else 0  # MariaDB has no wait count, and shows 0

    def clients_of(self, source: Server) -> int:
        return sum(replica.connected_to_acknowledge for replica in self.connected_to(source))

    def _receive(self, replica: Server, source: Server, now: float) -> None:
        if replica.receiver not in (ThreadState.RUNNING, ThreadState.OTHER):
            return
        if not (source.is_responsive and self.are_linked(replica.name, source.name)):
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
        replica.retrieved |= source.logged & ~self.gtids.with_same_gtids(replica.executed)
        if replica.connected_to_acknowledge:
            for bit, by in source.waiting.items():
                if bit & replica.holds:
                    by.add(replica.name)

    def refuses(self, source: Server, replica: Server) -> bool:
        """Return whether the replica's IO thread stops with error 1236."""
        return bool(source.purged & ~self.gtids.with_same_gtids(replica.holds))

    def _apply(self, replica: Server) -> None:
        left = replica.retrieved & ~replica.executed
        if replica.applier is ThreadState.RUNNING and not (replica.is_delayed or replica.is_blocked):
            replica.gaps |= left * replica.is_filtered
            replica.applied |= left
            replica.executed |= left
            replica.logged |= left

    def _note_health(self, server: Server, now: float) -> None:
        if self.connect_outcome(server) is CheckOutcome.OK:
            return
        server.unreachable_at = now
        trying = [
            self.are_linked(other.name, server.name)
            for other in self
            if other.source is server
            and other.receiver in (ThreadState.RUNNING, ThreadState.OTHER)
            and self.connect_outcome(other) is CheckOutcome.OK
        ]
        is_cut_off = bool(trying) and not any(trying)
        if is_cut_off or not server.is_responsive:
            server.failed_at = now

    def restart(self, server: Server, now: float) -> None:
        """Restart the server. Waiting transactions are in its binary log, so crash recovery commits them."""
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
