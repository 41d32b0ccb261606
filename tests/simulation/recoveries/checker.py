"""The safety invariants of recoveries, checked in every simulated run."""

from __future__ import annotations

from collections.abc import Collection

from services.model.instance import CheckOutcome
from services.model.keys import NO_KEY, InstanceKey
from tests.simulation.checker import BrokenPromiseError
from tests.simulation.recoveries.servers import Server, Servers

_RECHECK_SECONDS = 1.1
"""The time from the last recheck of the old master, which may time out, until the new one is writable."""
_STALE_SECONDS = 4.5
"""The maximum age of the node's view of a master: an IO thread notices after 3 s, and is polled each second.
"""
_FENCED_SECONDS = 3.0
_RECOVERY_MAX_SECONDS = 90.0


class Checker:
    """Observes the true state of all servers, and checks these invariants:

    * no server is made writable while another is writable and reachable, and two never stay writable;
    * a promoted server has every transaction that was acknowledged under lossless semi-sync, and a master
      that was replaced acknowledges none;
    * a cluster has one recovery at a time, and each recovery is completed or rolled back;
    * a server with the rule ``must_not`` is never promoted;
    * a healthy master is not replaced, unless the node and the replicas are cut off from it;
    * a fragment, which is a deposed master with its remaining replicas, is not recovered.
    """

    def __init__(self, servers: Servers, master: InstanceKey) -> None:
        self.master = master
        self.deposed: set[InstanceKey] = set()
        self.promotions = self.refusals = self.repairs = self.resumptions = 0
        self.acknowledged = 0
        self.accepts_loss = False
        self._servers = servers
        self._running: dict[InstanceKey, float] = {}
        self._two_writable_since = 0.0
        self._frozen: dict[InstanceKey, tuple[float, frozenset[InstanceKey]]] = {}
        """For each master that was or is being replaced: the start time, and the replicas that were stopped.
        """
        self._late: dict[int, float] = {}

    def begin_recovery(
        self,
        failed: InstanceKey,
        now: float,
        replicas: Collection[InstanceKey] = (),
        *,
        is_resumed: bool = False,
        is_repair: bool = False,
    ) -> None:
        """Check the start of a recovery. ``replicas`` are those whose IO threads a failover will stop."""
        server = self._servers.by_key[failed]
        if self._running:
            raise BrokenPromiseError(f"a recovery of {failed} begins beside that of {[*self._running]}")
        if is_resumed:
            self._running[failed] = now
            return
        if self._is_in_fragment(server):
            raise BrokenPromiseError(f"a fragment is recovered: {failed} is a deposed master, or below one")
        if not (is_repair or self.accepts_loss) and now - server.failed_at > _STALE_SECONDS:
            raise BrokenPromiseError(
                f"{failed} is to be replaced and has worked for {now - server.failed_at:.1f} s"
            )
        self._running[failed] = now
        if not is_repair:
            self._frozen[failed] = now, frozenset(replicas)

    def _is_in_fragment(self, server: Server) -> bool:
        """Return whether the root of the server's replication tree is a deposed master."""
        passed: set[str] = set()
        while server.key != self.master and server.source is not None and server.name not in passed:
            passed.add(server.name)
            server = server.source
        return server.key in self.deposed

    def check_rollback(self, failed: InstanceKey) -> None:
        """Check a recovery that ends without a promotion."""
        master = self._servers.by_key[self.master]
        is_writable = not master.read_only and self._servers.connect_outcome(master) is CheckOutcome.OK
        if failed in self.deposed and is_writable:
            raise BrokenPromiseError(f"the recovery of {failed} is undone, and {master.name} is open")
        if failed == self.master:
            self._frozen.pop(failed, None)

    def end_recovery(self, failed: InstanceKey) -> None:
        self._running.pop(failed, None)

    def check_make_writable(self, server: Server, now: float) -> None:
        for other in self._servers:
            reachable_for = now - max(other.unreachable_at, other.started_at)
            if other is not server and not other.read_only and reachable_for > _RECHECK_SECONDS:
                raise BrokenPromiseError(f"{server.name} is opened, and {other.name} takes writes, too")
        if server.key == self.master:
            return
        if server.promotion_rule == "must_not":
            raise BrokenPromiseError(f"{server.name} is promoted, and its rule is must_not")
        for transaction, at in self._late.items():
            if now - at < _RECHECK_SECONDS:
                self.acknowledged &= ~transaction
        self._check_has_acknowledged(server)
        self._frozen.pop(server.key, None)
        self.deposed = (self.deposed | {self.master}) - {server.key}
        self.master = server.key

    def _check_has_acknowledged(self, server: Server) -> None:
        lost = self.acknowledged & ~server.executed
        if lost and not self.accepts_loss:
            raise BrokenPromiseError(
                f"{server.name} is promoted without what was acknowledged: {self._servers.gtids.text(lost)}"
            )

    def acknowledges(self, server: Server, transaction: int, by: Collection[str], now: float) -> None:
        """Check and record a commit that the replicas named in ``by`` have acknowledged.

        A commit is not guaranteed if a master that is being replaced got it acknowledged only through
        replicas that the recovery could not stop permanently: a replica that restarts reconnects to its old
        source, and a replica that was just moved there is unknown. Such a commit must still survive if it
        came before the last recheck of the master, which reveals it.
        """
        if self.accepts_loss:
            return
        began, stopped = self._frozen.get(server.key, (now, frozenset()))
        steady = [
            other
            for other in self._servers
            if other.name in by and other.key in stopped and other.started_at < began
        ]
        is_promised = server.semi_sync is not None and len(steady) >= server.semi_sync.wait_count
        master = self._servers.by_key[self.master]
        if server is not master and not is_promised:
            return
        if server is not master and not transaction & master.holds:
            text = self._servers.gtids.text(transaction)
            raise BrokenPromiseError(f"{server.name} acknowledges {text}, and {master.name} has replaced it")
        if server.key in self._frozen and not is_promised:
            self._late[transaction] = now
        self.acknowledged |= transaction

    def check_time_limits(self, now: float) -> None:
        """Check the invariants that limit how long a state may last."""
        writable = [
            server
            for server in self._servers
            if not server.read_only and self._servers.connect_outcome(server) is CheckOutcome.OK
        ]
        if len(writable) < 2:
            self._two_writable_since = now
        elif now - self._two_writable_since > _FENCED_SECONDS:
            raise BrokenPromiseError(
                f"{[server.name for server in writable]} take writes for {_FENCED_SECONDS} s"
            )
        for failed, since in self._running.items():
            if now - since > _RECOVERY_MAX_SECONDS:
                raise BrokenPromiseError(f"the recovery of {failed} does not end")

    def finish(self, *, is_free: bool) -> None:
        """Check the final state, some time after all faults have ended."""
        if self._running or not is_free:
            raise BrokenPromiseError(f"a recovery has not ended: {[*self._running]}")
        assert self.master != NO_KEY
        master = self._servers.by_key[self.master]
        self._check_has_acknowledged(master)
