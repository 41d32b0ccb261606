"""What a leader knows of one peer in its term: how much of the log it has, and when it last answered."""

from __future__ import annotations

import math
from dataclasses import dataclass, field

__all__ = ["Progress", "nth_largest"]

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
