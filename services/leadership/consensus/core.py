"""The raft core. It does no I/O: the caller passes in the time, messages and commands, and ``ready`` returns
the resulting work.

The caller (``services.leadership.raft.driver``) makes one call at a time, and takes all timestamps from the
same monotonic clock. After each ``ready()`` it must do the following, in order:

1. Write ``persist`` to disk in one transaction. During the write it may call ``tick``, ``step`` and
   ``propose``, but not ``ready``. If the write fails, it must discard the core and skip steps 2 and 3.
2. Send ``messages``. They may be lost, duplicated, delayed or reordered.
3. Load the snapshot in ``restore``, apply the entries in ``apply`` in order, and call ``applied``.

These rules apply in addition to those of the raft paper:

* *Pre-vote.* A member increments its term only after a majority has confirmed that it would get their votes.
* *Leader stickiness.* A member grants no vote within the minimum election timeout of a leader's last message.
  The same waiting period follows a restart, and applies to a leader that steps down.
* *Check-quorum.* A leader steps down if no majority has replied within the maximum election timeout.
* *Lease.* The lease lasts ``Timing.lease`` from the latest time at which the leader *sent* messages that a
  majority has acknowledged. It starts before the followers receive those messages, and is shorter than the
  minimum election timeout by the allowed clock drift, so it expires before any of them can vote.
  ``leadership`` recomputes it on every call, and returns None until the term's first entry has been applied.
* *Lease extension.* With high latency, the lease would expire before it could be used. The leader therefore
  requests an extension in every message, and a follower that grants it treats the message as if it had
  arrived that much later. Only granted extensions count, so members need not agree on the latency. After a
  restart, a member assumes the maximum extension if it has ever used extensions or has lost its disk.
* *Leadership transfer.* The leader gives up its lease for the rest of the term. It tells its successor to
  start an election only after every lease deadline that it may have returned has passed.
* *Commit.* A leader counts acknowledgements only to commit entries of its own term. A follower commits only
  up to the index at which the current message proves that its log matches the leader's.
* *ClusterRecord.* See ``learners`` for non-voting members, and ``voters`` for changes to the set of voters.
"""

from __future__ import annotations

import math

from services.leadership.consensus.leader_election import LeaderElection
from services.leadership.consensus.leader_state import LeaderState
from services.leadership.consensus.messages import (
    AppendEntries,
    AppendReply,
    Entry,
    Inquiry,
    InquiryReply,
    InstallSnapshot,
    Message,
    RequestVote,
    RequestVoteReply,
    Snapshot,
    TimeoutNow,
)
from services.leadership.consensus.state import Leadership, NotLeadingError, Persist, Ready
from services.leadership.consensus.voters import ListKind, Members, next_voters, snapshot_data

_EXTENSION_ROUND_TRIPS = 4  # one for the heartbeat, one for a statement, and two as a margin
_LEADER_AND_CANDIDATE_MESSAGES = (AppendEntries, InstallSnapshot, RequestVote, TimeoutNow)


class Raft(LeaderElection):
    def tick(self, now: float) -> None:
        """Run the timers that have expired. Call this again at ``wake_at``; extra calls are harmless."""
        self._advance_clock(now)
        if self._leading is not None:
            self._tick_as_leader(self._leading)
            return
        if self._must_inquire() and self._now >= self._inquire_at:
            self._inquire_at = self._now + self.timing.heartbeat
            for peer in self.peers:
                self._send(peer, Inquiry(self.inquiries.nonce))
            self._promote_learner_if_ready()
        if self._now >= self._election_at:
            self._election_at = self._next_election()
            self._campaign()

    def step(self, sender: str, message: Message, now: float) -> None:
        """Handle a message from ``sender``, which the caller has authenticated and admitted.

        The sender need not be a known peer: a leader or candidate may have joined while this member was down.
        """
        self._advance_clock(now)
        if sender not in self.peers and not isinstance(message, _LEADER_AND_CANDIDATE_MESSAGES):
            return
        match message:
            case AppendEntries():
                self._on_append(sender, message)
            case AppendReply():
                self._on_append_reply(sender, message)
            case RequestVote():
                self._on_vote_request(sender, message)
            case RequestVoteReply():
                self._on_vote_reply(sender, message)
            case InstallSnapshot():
                self._on_install_snapshot(sender, message)
            case TimeoutNow():
                self._on_timeout_now(sender, message)
            case Inquiry():
                self._send(sender, self._answer_inquiry(sender, message))
            case InquiryReply():
                self._on_inquiry_reply(sender, message)
        self._refresh_members()

    def propose(self, command: bytes) -> Entry:
        """Append a command to the log. It is committed once ``apply`` contains the same index and term."""
        if self._leading is None or self._leading.successor is not None:
            raise NotLeadingError
        entry = self.log.append(self.hard.term, command)
        self._advance_commit(self._leading)
        return entry

    def ready(self) -> Ready:
        """Return the pending work for the caller. Each item is returned only once."""
        self._refresh_members()
        if self._leading is not None:
            if self._saved_extends_leases:  # the caller has written the flag to disk
                self._leading.extend(self._now, self._extension)
            self._outbox += self._leading.outgoing(self.log, self.commit_index, self._now)
        hard = self.hard if self.hard != self._saved_hard else None
        self._saved_hard = self.hard
        log = self.log.unsaved()
        extends = self._extends_leases and not self._saved_extends_leases
        self._saved_extends_leases = self._extends_leases
        listed = None
        if self._saved_listed != self._listed and not self.is_edited:
            listed = self._saved_listed = self._listed
        persist = Persist(hard, log.snapshot, log.base, log.replace_from, log.entries, extends, listed)
        apply: tuple[Entry, ...] = ()
        if self.commit_index > self._delivered_index:
            apply = self.log.between(self._delivered_index + 1, self.commit_index)
            self._delivered_index = self.commit_index
        messages, restore = tuple(self._outbox), self._restore
        self._outbox, self._restore = [], None
        return Ready(persist, messages, restore, apply)

    def applied(self, index: int) -> None:
        """Record that the state machine has applied all entries up to ``index``."""
        self.applied_index = max(self.applied_index, index)

    def compact(self, index: int, data: bytes, *, keep: int) -> None:
        """Compact the log, using ``data`` as the snapshot of the state after the applied entry ``index``.
        The last ``keep`` entries covered by the snapshot remain in the log."""
        term = self.log.term_at(index)
        if index <= self.log.snapshot.index or term is None or index > self.applied_index:
            return
        lists = {
            ListKind.VOTERS: self.log.voter_history.at(index),
            ListKind.MEMBERS: self.log.member_history.at(index),
        }
        self.log.compact(Snapshot(index, term, snapshot_data(lists, data)), keep)

    def wake_at(self) -> float:
        """Return the time at which ``tick`` must next be called."""
        if self._leading is not None:
            return self._leading.heartbeat_at
        return min(self._election_at, self._inquire_at if self._must_inquire() else math.inf)

    # Leadership

    def set_round_trip(self, seconds: float) -> None:
        """Size the lease extension from the longest recent round trip to any member or managed server."""
        self._extension = min(_EXTENSION_ROUND_TRIPS * seconds, self.timing.extension_max)
        self._extends_leases |= seconds > 0

    def leadership(self, now: float) -> Leadership | None:
        """Return the leader lease, or None if this member holds no valid lease at ``now``."""
        leading = self._leading
        if leading is None or leading.successor is not None or self.applied_index < leading.first_index:
            return None
        deadline = leading.majority_contact(now) + self.timing.lease
        return Leadership(self.hard.term, deadline) if now < deadline else None

    def transfer(self, successor: str, now: float) -> None:
        """Transfer leadership to ``successor``. This member gives up its lease for the rest of the term, and
        steps down if the successor does not take over."""
        self._advance_clock(now)
        if self._leading is None or successor not in self.voters & frozenset(self.peers):
            raise NotLeadingError
        self._leading.hand_over(successor, now)

    def step_down(self, now: float) -> None:
        """Become a follower to force a new election, which this member may win again."""
        self._advance_clock(now)
        if self._leading is None:
            raise NotLeadingError
        self._become_follower(self.hard.term)

    def postpone_election(self, now: float) -> None:
        """Postpone this member's next election. Call this repeatedly while the member is unfit to lead."""
        self._advance_clock(now)
        if self._leading is None:
            self._election_at = self._next_election()
            if self._now - self._leader_seen_at >= self.timing.election_max:
                self.leader = None  # the last known leader has timed out

    def match_indexes(self) -> dict[str, int]:
        """Return the highest index known to be replicated on each peer, or nothing if not the leader."""
        return {} if self._leading is None else self._leading.match_indexes()

    def answering(self, now: float) -> Members:
        """Return this member and the peers that have recently replied, or nothing if not the leader."""
        return frozenset() if self._leading is None else self._leading.answering(now) | {self.node_id}

    # Membership changes (section 6 of the raft paper)

    @property
    def needs_voter_change(self) -> bool:
        return self._agreed_voters != self.configured

    @property
    def are_members_recorded(self) -> bool:
        """Return whether the log contains a member list that matches this member's configuration."""
        return self.log.member_history.newest[1] == self.configured

    def change_voters(self, now: float) -> None:
        """Move the voters one step towards the configured members, if possible: remove one voter, or add one
        member that has caught up with the log.

        Unless ``are_members_recorded`` is true, call this only when all configured members are known to have
        the same configuration. Otherwise successive leaders could keep undoing each other's changes.
        """
        if (leading := self._leader_if_change_allowed(now)) is None:
            return
        written, ready = self.log.voter_history.newest[1], leading.voters_with_log(self.commit_index)
        # A new member learns the current voters from the log, so these are written before the first change.
        wanted = next_voters(self._agreed_voters, self.configured, ready) if written else self._agreed_voters
        if wanted != written and self.needs_voter_change:
            self._write_voters(leading, wanted)
            self._advance_commit(leading)

    def record_members(self, members: Members, now: float, *, leaving: str = "") -> Entry | None:
        """Append a member list, which must include the leader. Return None if another change is uncommitted.

        The member ``leaving`` is removed from the voters first, because it will receive no further messages.
        """
        assert self.node_id in members, "a leader must transfer leadership before it is removed"
        if (leading := self._leader_if_change_allowed(now)) is None:
            return None
        if (voters := self._agreed_voters - {leaving}) != self.log.voter_history.newest[1]:
            self._write_voters(leading, voters)
        entry = self.log.append(self.hard.term, ListKind.MEMBERS.command(members))
        self._advance_commit(leading)
        self._refresh_members()
        return entry

    def _leader_if_change_allowed(self, now: float) -> LeaderState | None:
        """Return the leader state, or None while a membership change or an entry of an earlier term is
        still uncommitted."""
        self._advance_clock(now)
        leading = self._leading
        if leading is None or leading.successor is not None:
            raise NotLeadingError
        newest = (self.log.voter_history.newest[0], self.log.member_history.newest[0], leading.first_index)
        return leading if self.commit_index >= max(newest) else None

    def _write_voters(self, leading: LeaderState, voters: Members) -> None:
        self.log.append(self.hard.term, ListKind.VOTERS.command(voters))
        leading.voters = self.voters

    def _must_inquire(self) -> bool:
        return self.is_learner or self.hard.term == 0

    def _answer_inquiry(self, sender: str, inquiry: Inquiry) -> InquiryReply:
        """Build the reply to an inquiry. While the voters are changing, a voter that has lost its disk cannot
        regain its vote: it may have replied to a member that its inquiries do not reach. A new member reads
        the voters from the log, so the log must already list them."""
        is_new = sender not in self.voters and self.log.voter_history.newest[1] is not None
        leads = self._leading is not None and (is_new or self.voters == self.configured)
        return InquiryReply(inquiry.nonce, self.hard.term, self.hard.votes_after, leads, self.log.last_index)

    def _on_inquiry_reply(self, sender: str, reply: InquiryReply) -> None:
        self.inquiries.received(sender, reply)
        if self.is_learner and reply.nonce == self.inquiries.nonce and reply.term > self.hard.term:
            self._become_follower(reply.term)
        self._promote_learner_if_ready()
