"""What must hold in every run, whatever befell the servers."""

from __future__ import annotations

from collections.abc import Collection

from services.model.instance import CheckOutcome
from services.model.keys import NO_KEY, InstanceKey
from tests.simulation.checker import BrokenPromiseError
from tests.simulation.recoveries.servers import Server, Servers

__all__ = ["Checker"]

_DIALLED_SECONDS = 1.1
"""From the last dial of the old master, which it may not have answered, to the opening of the new one."""
_STALE_SECONDS = 4.5
"""What is known of a master may be so old: a receiver notices after 3 s, and is polled each second."""
_FENCED_SECONDS = 3.0
_ENDS_SECONDS = 90.0


class Checker:
    """Sees everything at once.

    * no server is opened while another one takes writes and can be reached, and there are never two for long;
    * a server that is promoted has every transaction that was acknowledged under lossless semi-sync, and a
      master that was replaced acknowledges none;
    * a cluster has one recovery at a time, and each one ends, completed or undone;
    * a server with the rule ``must_not`` is never promoted;
    * a master that works is not replaced, unless node and replicas are cut off from it;
    * a fragment, a deposed master with what is left below it, is not recovered.
    """

    def __init__(self, servers: Servers, master: InstanceKey) -> None:
        self.master = master
        self.deposed: set[InstanceKey] = set()
        self.promotions = self.refusals = self.repairs = self.resumptions = 0
        self.acknowledged = 0
        self.accepts_loss = False
        self._servers = servers
        self._running: dict[InstanceKey, float] = {}
        self._two_since = 0.0
        self._frozen: dict[InstanceKey, tuple[float, frozenset[InstanceKey]]] = {}
        """Masters that were, or are being, replaced: since when, and the replicas that were stopped."""
        self._late: dict[int, float] = {}

    def begins(
        self,
        failed: InstanceKey,
        now: float,
        replicas: Collection[InstanceKey] = (),
        *,
        is_resumed: bool = False,
        is_repair: bool = False,
    ) -> None:
        """``replicas`` are those whose receivers the recovery of a master is going to stop."""
        server = self._servers.by_key[failed]
        if self._running:
            raise BrokenPromiseError(f"a recovery of {failed} begins beside that of {[*self._running]}")
        if is_resumed:
            self._running[failed] = now
            return
        if self._is_in_fragment(server):
            raise BrokenPromiseError(f"a fragment is recovered: {failed} is a deposed master, or below one")
        if not (is_repair or self.accepts_loss) and now - server.ill_at > _STALE_SECONDS:
            raise BrokenPromiseError(
                f"{failed} is to be replaced and has worked for {now - server.ill_at:.1f} s"
            )
        self._running[failed] = now
        if not is_repair:
            self._frozen[failed] = now, frozenset(replicas)

    def _is_in_fragment(self, server: Server) -> bool:
        """A deposed master is at the top of its tree."""
        passed: set[str] = set()
        while server.key != self.master and server.source is not None and server.name not in passed:
            passed.add(server.name)
            server = server.source
        return server.key in self.deposed

    def undone(self, failed: InstanceKey) -> None:
        """The recovery ends without a promotion."""
        master = self._servers.by_key[self.master]
        is_open = not master.read_only and self._servers.answer(master) is CheckOutcome.OK
        if failed in self.deposed and is_open:
            raise BrokenPromiseError(f"the recovery of {failed} is undone, and {master.name} is open")
        if failed == self.master:
            self._frozen.pop(failed, None)

    def ended(self, failed: InstanceKey) -> None:
        self._running.pop(failed, None)

    def opens(self, server: Server, now: float) -> None:
        for other in self._servers:
            answers_for = now - max(other.away_at, other.started_at)
            if other is not server and not other.read_only and answers_for > _DIALLED_SECONDS:
                raise BrokenPromiseError(f"{server.name} is opened, and {other.name} takes writes, too")
        if server.key == self.master:
            return
        if server.promotion_rule == "must_not":
            raise BrokenPromiseError(f"{server.name} is promoted, and its rule is must_not")
        for transaction, at in self._late.items():
            if now - at < _DIALLED_SECONDS:
                self.acknowledged &= ~transaction
        self._has_all(server)
        self._frozen.pop(server.key, None)
        self.deposed = (self.deposed | {self.master}) - {server.key}
        self.master = server.key

    def _has_all(self, server: Server) -> None:
        lost = self.acknowledged & ~server.executed
        if lost and not self.accepts_loss:
            raise BrokenPromiseError(
                f"{server.name} is promoted without what was acknowledged: {self._servers.gtids.text(lost)}"
            )

    def acknowledges(self, server: Server, transaction: int, by: Collection[str], now: float) -> None:
        """``by`` replicas.

        Not promised is what a master that is being replaced can acknowledge only with the help of replicas
        that the recovery could not stop for good: one that restarts follows its old source again, and one
        that was moved there a moment ago is not known. It counts until the last dial of the master, which
        shows it.
        """
        if self.accepts_loss:
            return
        began, stopped = self._frozen.get(server.key, (now, frozenset()))
        steady = [
            one for one in self._servers if one.name in by and one.key in stopped and one.started_at < began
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

    def passes(self, now: float) -> None:
        """Some time, in which every promise holds that is not about one moment."""
        writable = [
            one for one in self._servers if not one.read_only and self._servers.answer(one) is CheckOutcome.OK
        ]
        if len(writable) < 2:
            self._two_since = now
        elif now - self._two_since > _FENCED_SECONDS:
            raise BrokenPromiseError(f"{[one.name for one in writable]} take writes for {_FENCED_SECONDS} s")
        for failed, since in self._running.items():
            if now - since > _ENDS_SECONDS:
                raise BrokenPromiseError(f"the recovery of {failed} does not end")

    def finish(self, *, is_free: bool) -> None:
        """Everything was healed some time ago."""
        if self._running or not is_free:
            raise BrokenPromiseError(f"a recovery has not ended: {[*self._running]}")
        assert self.master != NO_KEY
        master = self._servers.by_key[self.master]
        self._has_all(master)
