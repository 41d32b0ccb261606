"""The member state and the term and role transitions that election and replication share."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

from services.leadership.consensus.leader_state import LeaderState
from services.leadership.consensus.learners import Inquiries
from services.leadership.consensus.log import Log
from services.leadership.consensus.messages import Envelope, Message, Snapshot
from services.leadership.consensus.state import LEARNER, HardState, Role, Stored, Timing


class MemberState:
    """The state of one member, built from its configuration file (``members``) and its disk (``stored``).
    ``random`` supplies the timeout jitter and the inquiry nonce.

    ``configured`` is the effective member list. It comes from the log, unless the log does not list this
    member yet or the file has been edited. An edit is a proposal, superseded by the next committed list.
    """

    def __init__(
        self,
        node_id: str,
        members: Iterable[str],
        stored: Stored,
        now: float,
        *,
        random: Random,
        timing: Timing | None = None,
    ) -> None:
        listed = frozenset(members)
        if node_id not in listed:
            raise ValueError(f"{node_id} is not among the members {', '.join(sorted(listed))}")
        self.node_id = node_id
        self._listed, self._saved_listed = listed, stored.listed
        self.is_edited = bool(stored.listed) and stored.listed != listed
        self._founders = stored.founders or listed
        self.timing = timing or Timing()
        self.log = Log(stored)
        self.hard = stored.hard
        self.role = Role.FOLLOWER
        self.leader: str | None = None
        self.commit_index = self.applied_index = self.log.snapshot.index
        self.leader_commit = 0
        self._edited_from = self.log.member_history.newest[1] or stored.listed
        self.configured = self._effective_members()
        self.peers = tuple(sorted(self.configured - {node_id}))
        self.inquiries = Inquiries(random.getrandbits(63), self.peers)
        self._random = random
        self._now = now
        self._saved_hard = stored.hard
        self._outbox: list[Envelope] = []
        self._delivered_index = self.commit_index  # entries up to here were returned by ``ready``
        self._restore: Snapshot | None = None
        self._verified = 0  # the log is known to match the current leader's up to this index
        self._votes: set[str] = set()
        self._leading: LeaderState | None = None
        self._inquire_at = now
        self._started_at = now
        self._extension = 0.0
        self._extends_leases = self._saved_extends_leases = stored.extends_leases
        self._leader_seen_at = self._leader_seen_before_start(now)
        self._election_at = self._next_election()

    @property
    def voters(self) -> frozenset[str]:
        """Return the members that count towards a majority in elections and commits."""
        agreed = self._agreed_voters
        # With two voters, neither can decide without the other, so one may be configured to continue alone.
        return self.configured if len(agreed) == 2 and len(self.configured) == 1 else agreed

    @property
    def _agreed_voters(self) -> frozenset[str]:
        return self.log.voter_history.newest[1] or self._founders

    @property
    def is_learner(self) -> bool:
        return self.hard.votes_after == LEARNER

    # ClusterRecord

    @property
    def members_stamp(self) -> tuple[int, int]:
        """Return the (term, index) of the log's member list, used to order lists, or zeros if it has none."""
        index, members = self.log.member_history.newest
        return (self.log.term_at(index) or 0, index) if members else (0, 0)

    def _effective_members(self) -> frozenset[str]:
        recorded = self.log.member_history.newest[1]
        return self._listed if self.is_edited or not recorded or self.node_id not in recorded else recorded

    def _refresh_members(self) -> None:
        index, recorded = self.log.member_history.newest
        if self.is_edited and recorded and index <= self.commit_index:
            self.is_edited = recorded == self._edited_from != self._listed
        elif self.is_edited and not recorded and self.log.voter_history.newest[0] <= self.commit_index:
            self.is_edited = self._agreed_voters != self._listed
        members = self._effective_members()
        if members == self.configured:
            return
        self.configured, self.peers = members, tuple(sorted(members - {self.node_id}))
        self.inquiries = Inquiries(self._random.getrandbits(63), self.peers)
        if self._leading is not None:
            self._leading.replicate_to(self.peers, self.log.last_index)

    # Time and messages

    def _advance_clock(self, now: float) -> None:
        self._now = max(self._now, now)

    def _leader_seen_before_start(self, now: float) -> float:
        """Return the leader contact time to assume at startup. A leader's lease may still depend on a reply
        that this member sent just before it stopped."""
        return now + (self.timing.extension_max if self._extends_leases else 0.0)

    def _suspend_voting(self, as_of: float) -> None:
        """Suspend voting and campaigning as if a leader was seen at ``as_of``, which may be in the future."""
        self._leader_seen_at = max(self._leader_seen_at, self._now, as_of)
        self._election_at = self._next_election()

    def _next_election(self) -> float:
        # Distant members need longer for an election, and a wider spread to avoid split votes.
        spread = self._random.uniform(self.timing.election_min, self.timing.election_max + self._extension)
        return max(self._now + self._extension, self._leader_seen_at) + spread

    def _send(self, to: str, message: Message) -> None:
        self._outbox.append(Envelope(to, message))

    # Terms and roles

    def _has_recent_leader(self) -> bool:
        """Return whether a leader is active, so votes must be refused. A leader checks its own quorum."""
        leading = self._leading
        seen_at = self._leader_seen_at if leading is None else leading.majority_contact_or_start(self._now)
        return self._now - seen_at < self.timing.election_min

    def _become_follower(self, term: int, leader: str | None = None) -> None:
        if self._leading is not None:
            # The leader is part of the majority behind its own lease, so it must not vote until that expires.
            self._suspend_voting(self._leading.extended_until)
            self._leading = None
        self.role = Role.FOLLOWER
        if term > self.hard.term:
            self.hard = HardState(term, None, self.hard.votes_after)
            self._verified = 0
        self.leader = leader

    def _promote_learner_if_ready(self) -> None:
        """Promote this member from learner to voter if the rules in ``learners`` allow it."""
        after = self.inquiries.votes_after(self.hard, self.leader, self._verified)
        if after != self.hard.votes_after:
            self.hard = HardState(self.hard.term, self.hard.voted_for, after)
            if after > 0:  # the member may have granted a lease extension before it lost its disk
                self._suspend_voting(self._started_at + self.timing.extension_max)
