"""The state of a leader in its term: its peers' progress, the messages that are due, and how long it may
act."""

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

__all__ = ["LeaderState", "Progress"]

_ENTRIES_MAX = 64
_BYTES_MAX = 256 * 1024
_MESSAGES_MAX = 4  # to one peer at once
_WINDOW_ENTRIES = 512


@dataclass(slots=True)
class Progress:
    """Up to ``match`` the peer's log is on its disk and equal to the leader's; ``next_index`` is to be sent
    next.

    A peer is *probed* with one message at a time until it has accepted one. After that, entries are sent
    without waiting for its answers, up to a window.
    """

    next_index: int
    match: int = 0
    is_voter: bool = False  # until it answers that it is one
    probing: bool = True
    waiting: bool = False
    contact_at: float = -math.inf  # when the newest message that it answered was sent, plus its extension
    snapshot_at: float = -math.inf  # when the snapshot was sent that it has not answered yet
    sent: dict[int, float] = field(default_factory=dict)

    def send(self, seq: int, now: float, last_index: int, oldest: float) -> None:
        """Note the sending of a message with the entries up to ``last_index``. Messages that were sent before
        ``oldest`` are forgotten."""
        while self.sent and next(iter(self.sent.values())) < oldest:
            del self.sent[next(iter(self.sent))]
        self.sent[seq] = now
        self.waiting = True
        if not self.probing:
            self.next_index = last_index + 1

    def answered(self, seq: int, extension: float = 0.0) -> None:
        """The lease is counted from when the answered message was sent, not from when the answer came."""
        self.waiting = False
        self.contact_at = max(self.contact_at, self.sent.pop(seq, -math.inf) + extension)

    def accepted(self, index: int) -> None:
        self.match = max(self.match, index)
        self.next_index = max(self.next_index, self.match + 1)
        self.probing = False
        self.snapshot_at = -math.inf

    def refused(self, index: int) -> None:
        """``match`` can decrease too: a peer that lost its disk has fewer entries than before."""
        self.next_index = min(self.next_index, index + 1)
        self.match = min(self.match, index)
        self.probing = True

    def may_send_entries(self) -> bool:
        return not self.waiting if self.probing else self.next_index - self.match <= _WINDOW_ENTRIES


def nth_largest(values: list[float], n: int) -> float:
    return sorted(values, reverse=True)[n - 1]


class LeaderState:
    """``first`` is the entry with which the leader began its term. It replicates to all ``peers``; a majority
    is one of ``voters``."""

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
        self.extended_until = now  # the end of the longest extension that was requested
        self._seq = 0
        self._beat: set[str] = set(self._progress)  # peers to which a message is due, even without entries
        self._handed_over_at = math.inf

    def replicate_to(self, peers: Iterable[str], next_index: int) -> None:
        """Continue with other peers."""
        self._progress = {peer: self._progress.get(peer) or Progress(next_index=next_index) for peer in peers}
        self._beat = set(self._progress)

    def extend(self, now: float, seconds: float) -> None:
        """Request this extension of the lease from now on."""
        self.extended_until = max(self.extended_until, now + seconds)
        if seconds and not self._seq:  # the first answers take longer too
            self._started = self.extended_until

    def _extension(self, now: float) -> float:
        return max(0.0, self.extended_until - now)

    # What a majority has answered

    def majority_contact(self, now: float) -> float:
        """The time since which a majority, this leader included, has answered: for each member the sending of
        the newest message that it answered, and of these the oldest."""
        own = now + self._extension(now) * (1 - self._timing.drift)
        return self._of_majority(own, lambda peer: peer.contact_at, -math.inf)

    def majority_contact_or_start(self, now: float) -> float:
        """The same, but not before the start of the term. For check-quorum, never for the lease."""
        return max(self.majority_contact(now), self._started)

    def index_of_majority(self, own_last: int) -> int:
        return int(self._of_majority(own_last, lambda peer: peer.match, 0))

    def _of_majority(self, own: float, of: Callable[[Progress], float], nothing: float) -> float:
        """The value that a majority, this member included, has reached."""
        counting = (self._progress.get(name) for name in self.voters if name != self._node_id)
        values = [of(peer) if peer is not None and peer.is_voter else nothing for peer in counting]
        return nth_largest([own, *values], majority(len(self.voters)))

    def voters_with_log(self, index: int) -> frozenset[str]:
        """Peers that can vote and have the log up to ``index``."""
        return frozenset(
            name for name, peer in self._progress.items() if peer.is_voter and peer.match >= index
        )

    def answering(self, now: float) -> frozenset[str]:
        """Peers that have answered within the shortest election time-out."""
        since = now - self._timing.election_min - self._extension(now)
        return frozenset(name for name, peer in self._progress.items() if peer.contact_at >= since)

    def answered(self, sender: str, reply: AppendReply, now: float) -> None:
        peer = self._progress[sender]
        peer.is_voter = reply.is_voter
        self._note_answer(peer, reply, now)
        if reply.accepted:
            peer.accepted(reply.index)
        else:
            peer.refused(reply.index)

    def matches(self) -> dict[str, int]:
        """The index up to which each peer is known to have the log."""
        return {name: peer.match for name, peer in self._progress.items()}

    def _note_answer(self, peer: Progress, reply: AppendReply, now: float) -> None:
        peer.answered(reply.seq, reply.extension * (1 - self._timing.drift))

    # Sending

    def tick(self, now: float) -> None:
        if now >= self.heartbeat_at:
            self.heartbeat_at = now + self._timing.heartbeat
            self.announce_commit()

    def announce_commit(self) -> None:
        self._beat.update(self._progress)

    def outgoing(self, log: Log, commit: int, now: float) -> list[Envelope]:
        envelopes = []
        for name, peer in self._progress.items():
            beat = name in self._beat
            for _ in range(_MESSAGES_MAX):
                message = self._next(peer, log, commit, now, beat=beat)
                if message is None:
                    break
                envelopes.append(Envelope(name, message))
                beat = False
        self._beat.clear()
        return envelopes

    def _next(
        self, peer: Progress, log: Log, commit: int, now: float, *, beat: bool
    ) -> AppendEntries | InstallSnapshot | None:
        if peer.next_index <= log.base_index:
            return self._without_entries(peer, log, commit, now, beat=beat)
        batch = (
            log.batch(peer.next_index, _ENTRIES_MAX, _BYTES_MAX) if peer.may_send_entries() or beat else ()
        )
        if not batch and not beat:
            return None
        previous = peer.next_index - 1
        term = log.term_at(previous)
        assert term is not None, "it begins after the base of the log"
        seq = self._sending(peer, batch[-1].index if batch else previous, now)
        return AppendEntries(self._term, seq, previous, term, batch, commit, self._extension(now))

    def _without_entries(
        self, peer: Progress, log: Log, commit: int, now: float, *, beat: bool
    ) -> AppendEntries | InstallSnapshot | None:
        """For a peer that lacks entries which are only in the snapshot. Heartbeats continue during its
        transfer."""
        if now >= peer.snapshot_at + self._timing.snapshot_retry:
            peer.snapshot_at = now
            return InstallSnapshot(self._term, self._sending(peer, peer.next_index - 1, now), log.snapshot)
        if not beat:
            return None
        seq = self._sending(peer, peer.next_index - 1, now)
        return AppendEntries(self._term, seq, log.base_index, log.base_term, (), commit, self._extension(now))

    def _sending(self, peer: Progress, last_index: int, now: float) -> int:
        self._seq += 1
        peer.send(self._seq, now, last_index, now - self._timing.lease - self._extension(now))
        return self._seq

    # Handing over

    def hand_over(self, successor: str, now: float) -> None:
        if self.successor is None:
            self.successor, self._handed_over_at = successor, max(now, self.extended_until)

    def successor_is_due(self, sender: str, last_index: int, now: float) -> bool:
        """Whether the successor has the whole log, and every deadline that this leader returned has
        passed."""
        if sender != self.successor or now < self._handed_over_at + self._timing.lease:
            return False
        return self._progress[sender].match == last_index

    def handing_over_failed(self, now: float) -> bool:
        return now >= self._handed_over_at + self._timing.lease + self._timing.election_max
