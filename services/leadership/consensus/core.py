"""Raft without clock, socket or disk: the caller feeds in time, messages and commands, and ``ready`` returns
what to do about them.

The contract with the caller (``services.leadership.raft.driver``). Calls come one at a time, each with the time of one
clock that never goes back. The caller takes ``ready()`` and then

1. writes ``persist`` to disk, in one transaction. Meanwhile it may call ``tick``, ``step`` and ``propose``,
   but calls ``ready`` again only afterwards. If the write fails, it discards this object, and sends and
   applies nothing of what ``ready`` returned;
2. sends ``messages``, which may be lost, duplicated, delayed and reordered;
3. restores ``restore``, then applies ``apply`` in order, and calls ``applied``.

The rules, beside those of the raft paper:

* *Pre-vote.* A member raises its term only after a majority has answered that it would vote for it.
* *Sticky followers.* A member refuses every vote if it has received a leader's message within the shortest
  election time-out. A member that restarts counts as if it just had, and so does a leader that steps down.
* *Check-quorum.* A leader that no majority has answered for the longest election time-out steps down.
* *Lease.* The leader looks at the newest message that each member of a majority has answered, and may act
  until ``Timing.lease`` after the oldest of these was *sent*. The lease is shorter than the shortest election
  time-out by the drift of clocks, and it begins before the followers receive the message: none of them votes
  before it has ended. ``leadership`` computes it at each call, and returns None until the leader has applied
  the first entry of its term.
* *Extension.* Over long distances that lease would end before it could be used. The leader requests an
  extension in each message, and a follower that grants it acts as if the message had arrived that much later.
  Only granted extensions count, so members need not agree on distances. A member that has ever taken part in
  one, or has lost its disk, assumes the longest extension when it restarts.
* *Handing over.* The leader gives up its lease for the rest of the term. It tells the successor to start an
  election when the last deadline that it may have returned has passed.
* *Commit.* Only entries of the leader's own term are committed by counting. A follower commits only as far as
  the same message has shown that its log is equal to the leader's.
* Members without a vote: see ``learners``. Which members vote, and how that changes: see ``voters``.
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

__all__ = ["Raft"]

_EXTENSION_ROUND_TRIPS = 4  # one for the heartbeat, one for a statement, and as many in reserve
_OF_LEADERS_AND_CANDIDATES = (AppendEntries, InstallSnapshot, RequestVote, TimeoutNow)


class Raft(LeaderElection):
    """One member, as its caller uses it."""

    def tick(self, now: float) -> None:
        """Do what is due at this time. The next call is due at ``wake_at``; more calls do no harm."""
        self._advance(now)
        if self._leading is not None:
            self._tick_as_leader(self._leading)
            return
        if self._must_inquire() and self._now >= self._inquire_at:
            self._inquire_at = self._now + self.timing.heartbeat
            for peer in self.peers:
                self._send(peer, Inquiry(self.inquiries.nonce))
            self._consider_vote()
        if self._now >= self._election_at:
            self._election_at = self._next_election()
            self._campaign()

    def step(self, sender: str, message: Message, now: float) -> None:
        """Handle a message from ``sender``, which the caller has authenticated and admitted.

        A leader or candidate may have joined while this member was away, so it need not be a peer.
        """
        self._advance(now)
        if sender not in self.peers and not isinstance(message, _OF_LEADERS_AND_CANDIDATES):
            return
        match message:
            case AppendEntries():
                self._on_append(sender, message)
            case AppendReply():
                self._on_reply(sender, message)
            case RequestVote():
                self._on_vote(sender, message)
            case RequestVoteReply():
                self._on_vote_reply(sender, message)
            case InstallSnapshot():
                self._on_install(sender, message)
            case TimeoutNow():
                self._on_timeout_now(sender, message)
            case Inquiry():
                self._send(sender, self._answer_inquiry(sender, message))
            case InquiryReply():
                self._on_inquiry_reply(sender, message)
        self._follow_members()

    def propose(self, command: bytes) -> Entry:
        """Append a command. It is committed once ``apply`` contains the entry with this index and this
        term."""
        if self._leading is None or self._leading.successor is not None:
            raise NotLeadingError
        entry = self.log.append(self.hard.term, command)
        self._advance_commit(self._leading)
        return entry

    def ready(self) -> Ready:
        """What the caller has to do now. Each piece is returned once."""
        self._follow_members()
        if self._leading is not None:
            if self._saved_extends_leases:  # on disk by now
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
        if self.commit_index > self._handed_out:
            apply = self.log.between(self._handed_out + 1, self.commit_index)
            self._handed_out = self.commit_index
        messages, restore = tuple(self._outbox), self._restore
        self._outbox, self._restore = [], None
        return Ready(persist, messages, restore, apply)

    def applied(self, index: int) -> None:
        """The state machine has applied all entries up to ``index``."""
        self.applied_index = max(self.applied_index, index)

    def compact(self, index: int, data: bytes, *, keep: int) -> None:
        """Take a snapshot: ``data`` is the state after the applied entry ``index``. ``keep`` entries before
        it stay in the log."""
        term = self.log.term_at(index)
        if index <= self.log.snapshot.index or term is None or index > self.applied_index:
            return
        lists = {
            ListKind.VOTERS: self.log.voter_history.at(index),
            ListKind.MEMBERS: self.log.member_history.at(index),
        }
        self.log.compact(Snapshot(index, term, snapshot_data(lists, data)), keep)

    def wake_at(self) -> float:
        """When the next ``tick`` is due."""
        if self._leading is not None:
            return self._leading.heartbeat_at
        return min(self._election_at, self._inquire_at if self._must_inquire() else math.inf)

    # Leadership

    def set_round_trip(self, seconds: float) -> None:
        """The longest round trip to a member or to a server that the leader changes."""
        self._extension = min(_EXTENSION_ROUND_TRIPS * seconds, self.timing.extension_max)
        self._extends_leases |= seconds > 0

    def leadership(self, now: float) -> Leadership | None:
        """The right to act as of ``now``; None if there is none."""
        leading = self._leading
        if leading is None or leading.successor is not None or self.applied_index < leading.first_index:
            return None
        deadline = leading.majority_contact(now) + self.timing.lease
        return Leadership(self.hard.term, deadline) if now < deadline else None

    def transfer(self, successor: str, now: float) -> None:
        """Hand the leadership over to ``successor``. This member may not act any more in this term, and steps
        down if the successor does not take over."""
        self._advance(now)
        if self._leading is None or successor not in self.voters & frozenset(self.peers):
            raise NotLeadingError
        self._leading.hand_over(successor, now)

    def step_down(self, now: float) -> None:
        """Become a follower, so that the members elect a leader, perhaps this one again."""
        self._advance(now)
        if self._leading is None:
            raise NotLeadingError
        self._become_follower(self.hard.term)

    def stand_back(self, now: float) -> None:
        """Start no election for now. A member that could not act as a leader calls this repeatedly."""
        self._advance(now)
        if self._leading is None:
            self._election_at = self._next_election()
            if self._now - self._leader_seen_at >= self.timing.election_max:
                self.leader = None  # none that it knows of

    def matches(self) -> dict[str, int]:
        """On the leader: the index up to which each peer is known to have the log."""
        return {} if self._leading is None else self._leading.matches()

    def answering(self, now: float) -> Members:
        """On the leader: the members that answer it now, including itself."""
        return frozenset() if self._leading is None else self._leading.answering(now) | {self.node_id}

    # Changes of members (section 6 of the raft paper)

    @property
    def wants_other_voters(self) -> bool:
        """Whether the voters are other members than those in this member's configuration."""
        return self._agreed_voters != self.configured

    @property
    def are_members_recorded(self) -> bool:
        """Whether the log has a list of members, and this member's configuration proposes no other."""
        return self.log.member_history.newest[1] == self.configured

    def change_voters(self, now: float) -> None:
        """Take the next step from the current voters to the configured members, if it is possible now: remove
        one, or add one that has the log already.

        Unless ``are_members_recorded``, call this only when all configured members are known to have the same
        configuration. Otherwise two leaders could in turn undo each other's changes.
        """
        if (leading := self._free_to_change(now)) is None:
            return
        written, ready = self.log.voter_history.newest[1], leading.voters_with_log(self.commit_index)
        # A new member learns the current voters from the log, so these are written before the first change.
        wanted = next_voters(self._agreed_voters, self.configured, ready) if written else self._agreed_voters
        if wanted != written and self.wants_other_voters:
            self._write_voters(leading, wanted)
            self._advance_commit(leading)

    def record_members(self, members: Members, now: float, *, leaving: str = "") -> Entry | None:
        """Append a list of members that includes this one. Return None while another change is uncommitted.

        The member ``leaving`` loses its vote first, because nothing more is sent to it.
        """
        assert self.node_id in members, "a leader hands over before it is removed"
        if (leading := self._free_to_change(now)) is None:
            return None
        if (voters := self._agreed_voters - {leaving}) != self.log.voter_history.newest[1]:
            self._write_voters(leading, voters)
        entry = self.log.append(self.hard.term, ListKind.MEMBERS.command(members))
        self._advance_commit(leading)
        self._follow_members()
        return entry

    def _free_to_change(self, now: float) -> LeaderState | None:
        """One change at a time, and the first only when all entries of earlier terms are committed."""
        self._advance(now)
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
        """While voters change, a voter that has lost its disk does not get its vote back: it may have
        answered a member that is not among those it queries now. A new member takes the voters from the log,
        which must contain them."""
        is_new = sender not in self.voters and self.log.voter_history.newest[1] is not None
        leads = self._leading is not None and (is_new or self.voters == self.configured)
        return InquiryReply(inquiry.nonce, self.hard.term, self.hard.votes_after, leads, self.log.last_index)

    def _on_inquiry_reply(self, sender: str, reply: InquiryReply) -> None:
        self.inquiries.received(sender, reply)
        if self.is_learner and reply.nonce == self.inquiries.nonce and reply.term > self.hard.term:
            self._become_follower(reply.term)
        self._consider_vote()
