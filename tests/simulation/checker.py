"""The invariants of raft, checked in every simulated run."""

from __future__ import annotations

from collections.abc import Iterable

from services.leadership.consensus.core import Raft
from services.leadership.consensus.messages import Entry


class BrokenPromiseError(AssertionError):
    """A simulation found a violated invariant."""


class Checker:
    """Observes all members on the simulation's true clock, and checks these invariants:

    * each term has at most one leader, and the lease passes only to a higher term;
    * a new leader has every entry that was committed in an earlier term (leader completeness);
    * the same entry is applied at an index everywhere (state machine safety), in order and without gaps;
    * a lease holder has applied every entry that was acknowledged before (linearizability);
    * no two leases overlap, even if a holder has crashed, because a lease cannot be revoked;
    * logs that agree on an entry agree on all entries before it (log matching).
    """

    def __init__(self) -> None:
        self.leaders: dict[int, str] = {}
        self.applied: list[Entry] = []
        self._committed_in: list[int] = []  # the term in which each entry was first applied, or earlier
        self.acknowledged: list[Entry] = []
        self.lease: tuple[float, int, str] = (-1.0, 0, "")  # the newest lease: expiry, term, holder

    def check_leader(self, node: Raft) -> None:
        """Check a newly elected leader. Call this as soon as a member is elected."""
        term = node.hard.term
        if self.leaders.get(term) == node.node_id:
            return
        known = self.leaders.setdefault(term, node.node_id)
        if known != node.node_id:
            raise BrokenPromiseError(f"two leaders in term {term}: {known} and {node.node_id}")
        first = node.log.base_index
        for entry, committed_in in zip(self.applied[first:], self._committed_in[first:], strict=True):
            if committed_in < term and node.log.term_at(entry.index) != entry.term:
                raise BrokenPromiseError(f"leader {node.node_id} of term {term} lacks the committed {entry}")

    def may_act(self, node: Raft, *, at: float, until: float, applied: int) -> None:
        held_until, term, holder = self.lease
        own = node.hard.term
        if (holder, term) != (node.node_id, own):
            if at < held_until:
                raise BrokenPromiseError(
                    f"{node.node_id} may act in term {own} from {at:.3f}, "
                    f"{holder} in term {term} until {held_until:.3f}"
                )
            if own <= term:
                raise BrokenPromiseError(f"{node.node_id} may act in term {own} after term {term}")
        self.lease = (max(until, held_until), own, node.node_id)
        if self.acknowledged and applied < self.acknowledged[-1].index:
            raise BrokenPromiseError(f"{node.node_id} acts without the acknowledged {self.acknowledged[-1]}")

    def apply(self, node: Raft, entry: Entry, after: int) -> None:
        member_id = node.node_id
        if entry.index != after + 1:
            raise BrokenPromiseError(f"{member_id} applies {entry} after {after}")
        if entry.index <= len(self.applied):
            if self.applied[entry.index - 1] != entry:
                raise BrokenPromiseError(
                    f"{member_id} applies {entry}, others {self.applied[entry.index - 1]}"
                )
            return
        self.applied.append(entry)
        self._committed_in.append(node.hard.term)

    def acknowledge(self, entry: Entry) -> None:
        if not self.acknowledged or entry.index > self.acknowledged[-1].index:
            self.acknowledged.append(entry)

    def check_logs_match(self, nodes: Iterable[Raft]) -> None:
        logs = [(node.node_id, node.log) for node in nodes]
        for position, (name, log) in enumerate(logs):
            for other, other_log in logs[position + 1 :]:
                first = max(log.base_index, other_log.base_index) + 1
                agreed = False
                for index in range(min(log.last_index, other_log.last_index), first - 1, -1):
                    same_term = log.term_at(index) == other_log.term_at(index)
                    same = same_term and log.between(index, index) == other_log.between(index, index)
                    if (agreed or same_term) and not same:
                        raise BrokenPromiseError(
                            f"the logs of {name} and {other} differ at {index} before an equal entry"
                        )
                    agreed = agreed or same

    def check_all_applied(self, nodes: Iterable[Raft]) -> None:
        """Check, at the end of a run, that every member has applied every acknowledged entry."""
        for entry in self.acknowledged:
            if self.applied[entry.index - 1] != entry:
                raise BrokenPromiseError(f"the acknowledged {entry} was not committed")
        for node in nodes:
            if self.acknowledged and node.applied_index < self.acknowledged[-1].index:
                raise BrokenPromiseError(f"{node.node_id} lacks {self.acknowledged[-1]}")
