"""A leader's state for one term: replication progress, outgoing messages and the timing of its lease."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from services.leadership.consensus.log import Log
from services.leadership.consensus.messages import (
    AppendEntries,
    AppendReply,
    Entry,
    Envelope,
    InstallSnapshot,
)
from services.leadership.consensus.state import Timing
from services.leadership.consensus.voters import majority

_ENTRIES_MAX = 64
_BYTES_MAX = 256 * 1024
_MESSAGES_MAX = 4  # to one peer at once
_WINDOW_ENTRIES = 512


@dataclass(slots=True)
class Progress:
    """Replication progress of one peer.

    ``match`` is the index up to which the peer has the leader's log on disk, and ``next_index`` is the next
    entry to send. A peer is *probed* with one message at a time until it accepts one. After that, entries are
    pipelined up to a window size.
    """

    next_index: int
    match: int = 0
    is_voter: bool = False  # until the peer reports otherwise
    probing: bool = True
    waiting: bool = False
    contact_at: float = -math.inf  # send time of the latest acknowledged message, plus its lease extension
    snapshot_at: float = -math.inf  # send time of the snapshot that is still unacknowledged
    sent: dict[int, float] = field(default_factory=dict)

    def send(self, seq: int, now: float, last_index: int, oldest: float) -> None:
        """Record a message carrying entries up to ``last_index``, and forget those sent before ``oldest``."""
        while self.sent and next(iter(self.sent.values())) < oldest:
            del self.sent[next(iter(self.sent))]
        self.sent[seq] = now
        self.waiting = True
        if not self.probing:
            self.next_index = last_index + 1

    def answered(self, seq: int, extension: float = 0.0) -> None:
        """Record a reply. The lease counts from when the request was sent, not from when the reply came."""
        self.waiting = False
        self.contact_at = max(self.contact_at, self.sent.pop(seq, -math.inf) + extension)

    def accepted(self, index: int) -> None:
        self.match = max(self.match, index)
        self.next_index = max(self.next_index, self.match + 1)
        self.probing = False
        self.snapshot_at = -math.inf

    def refused(self, index: int) -> None:
        """Resume probing after ``index``. ``match`` may decrease, because the peer may have lost its disk."""
        self.next_index = min(self.next_index, index + 1)
        self.match = min(self.match, index)
        self.probing = True

    def may_send_entries(self) -> bool:
        return not self.waiting if self.probing else self.next_index - self.match <= _WINDOW_ENTRIES


def nth_largest(values: list[float], n: int) -> float:
    return sorted(values, reverse=True)[n - 1]


class LeaderState:
    """Tracks replication to all ``peers`` during the term that starts with the entry ``first``. Only
    ``voters`` count towards a majority."""

    def __init__(
        self,
        first: Entry,
        peers: Iterable[str],
        *,
        node_id: str,
        voters: frozenset[str],
        now: float,
        timing: Timing,
    ) -> None:
        self.first_index = first.index
        self.heartbeat_at = now
        self.successor: str | None = None
        self._term = first.term
        self._progress = {peer: Progress(next_index=first.index) for peer in peers}
        self.voters = voters
        self._node_id = node_id
        self._timing = timing
        self._started = now
        self.extended_until = now  # the latest end of any requested lease extension
        self._seq = 0
        self._heartbeat_due: set[str] = set(
            self._progress
        )  # peers that need a message even if there are no entries
        self._handed_over_at = math.inf

    def replicate_to(self, peers: Iterable[str], next_index: int) -> None:
        """Replace the set of peers, keeping the progress of those that remain."""
        self._progress = {peer: self._progress.get(peer) or Progress(next_index=next_index) for peer in peers}
        self._heartbeat_due = set(self._progress)

    def extend(self, now: float, seconds: float) -> None:
        self.extended_until = max(self.extended_until, now + seconds)
        if seconds and not self._seq:  # the first replies of the term are delayed by the same latency
            self._started = self.extended_until

    def _extension(self, now: float) -> float:
        return max(0.0, self.extended_until - now)

    # Quorum

    def majority_contact(self, now: float) -> float:
        """Return the latest time at which a majority, including the leader, was in contact. A peer's contact
        time is the send time of the latest message that it acknowledged."""
        own = now + self._extension(now) * (1 - self._timing.drift)
        return self._majority_value(own, lambda peer: peer.contact_at, -math.inf)

    def majority_contact_or_start(self, now: float) -> float:
        """Return ``majority_contact``, or the term's start if later. Use for check-quorum, never a lease."""
        return max(self.majority_contact(now), self._started)

    def majority_match_index(self, own_last: int) -> int:
        return int(self._majority_value(own_last, lambda peer: peer.match, 0))

    def _majority_value(self, own: float, value_of: Callable[[Progress], float], default: float) -> float:
        """Return the highest value that a majority of the voters, including the leader, has reached."""
        counting = (self._progress.get(name) for name in self.voters if name != self._node_id)
        values = [value_of(peer) if peer is not None and peer.is_voter else default for peer in counting]
        return nth_largest([own, *values], majority(len(self.voters)))

    def voters_with_log(self, index: int) -> frozenset[str]:
        """Return the peers that can vote and have replicated the log up to ``index``."""
        return frozenset(
            name for name, peer in self._progress.items() if peer.is_voter and peer.match >= index
        )

    def answering(self, now: float) -> frozenset[str]:
        """Return the peers that have replied within the minimum election timeout."""
        since = now - self._timing.election_min - self._extension(now)
        return frozenset(name for name, peer in self._progress.items() if peer.contact_at >= since)

    def answered(self, sender: str, reply: AppendReply, now: float) -> None:
        peer = self._progress[sender]
        peer.is_voter = reply.is_voter
        self._record_contact(peer, reply, now)
        if reply.accepted:
            peer.accepted(reply.index)
        else:
            peer.refused(reply.index)

    def match_indexes(self) -> dict[str, int]:
        """Return the highest index known to be replicated on each peer."""
        return {name: peer.match for name, peer in self._progress.items()}

    def _record_contact(self, peer: Progress, reply: AppendReply, now: float) -> None:
        peer.answered(reply.seq, reply.extension * (1 - self._timing.drift))

    # Sending

    def tick(self, now: float) -> None:
        if now >= self.heartbeat_at:
            self.heartbeat_at = now + self._timing.heartbeat
            self.announce_commit()

    def announce_commit(self) -> None:
        self._heartbeat_due.update(self._progress)

    def outgoing(self, log: Log, commit: int, now: float) -> list[Envelope]:
        envelopes = []
        for name, peer in self._progress.items():
            beat = name in self._heartbeat_due
            for _ in range(_MESSAGES_MAX):
                message = self._next_message(peer, log, commit, now, beat=beat)
                if message is None:
                    break
                envelopes.append(Envelope(name, message))
                beat = False
        self._heartbeat_due.clear()
        return envelopes

    def _next_message(
        self, peer: Progress, log: Log, commit: int, now: float, *, beat: bool
    ) -> AppendEntries | InstallSnapshot | None:
        if peer.next_index <= log.base_index:
            return self._snapshot_or_heartbeat(peer, log, commit, now, beat=beat)
        batch = (
            log.batch(peer.next_index, _ENTRIES_MAX, _BYTES_MAX) if peer.may_send_entries() or beat else ()
        )
        if not batch and not beat:
            return None
        previous = peer.next_index - 1
        term = log.term_at(previous)
        assert term is not None, "next_index must be after the base of the log"
        seq = self._record_send(peer, batch[-1].index if batch else previous, now)
        return AppendEntries(self._term, seq, previous, term, batch, commit, self._extension(now))

    def _snapshot_or_heartbeat(
        self, peer: Progress, log: Log, commit: int, now: float, *, beat: bool
    ) -> AppendEntries | InstallSnapshot | None:
        """Return the snapshot for a peer that needs compacted entries, or a heartbeat during the transfer."""
        if now >= peer.snapshot_at + self._timing.snapshot_retry:
            peer.snapshot_at = now
            return InstallSnapshot(
                self._term, self._record_send(peer, peer.next_index - 1, now), log.snapshot
            )
        if not beat:
            return None
        seq = self._record_send(peer, peer.next_index - 1, now)
        return AppendEntries(self._term, seq, log.base_index, log.base_term, (), commit, self._extension(now))

    def _record_send(self, peer: Progress, last_index: int, now: float) -> int:
        self._seq += 1
        peer.send(self._seq, now, last_index, now - self._timing.lease - self._extension(now))
        return self._seq

    # Leadership transfer

    def hand_over(self, successor: str, now: float) -> None:
        if self.successor is None:
            self.successor, self._handed_over_at = successor, max(now, self.extended_until)

    def is_successor_ready(self, sender: str, last_index: int, now: float) -> bool:
        """Return whether ``sender`` is the successor and has the whole log, and the lease has expired."""
        if sender != self.successor or now < self._handed_over_at + self._timing.lease:
            return False
        return self._progress[sender].match == last_index

    def transfer_timed_out(self, now: float) -> bool:
        return now >= self._handed_over_at + self._timing.lease + self._timing.election_max
