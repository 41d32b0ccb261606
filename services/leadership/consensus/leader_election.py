"""Leader election (section 5.2 of the raft paper), including pre-votes and leadership transfer."""

from __future__ import annotations

from services.leadership.consensus.leader_state import LeaderState
from services.leadership.consensus.messages import Entry, RequestVote, RequestVoteReply, TimeoutNow
from services.leadership.consensus.replication import Replication
from services.leadership.consensus.state import HardState, Role
from services.leadership.consensus.voters import majority


class LeaderElection(Replication):
    """Casts votes, and starts an election when no leader has been heard from for an election timeout."""

    # As a candidate

    def _may_campaign(self) -> bool:
        """Return whether this member may be a candidate. For the first term, all members must be voters."""
        if self.is_learner or self.node_id not in self.voters:
            return False
        return self.hard.term > 0 or self.inquiries.all_are_voters()

    def _campaign(self, *, transfer: bool = False) -> None:
        """Start a pre-vote round, or go straight to the election if the leader requested a ``transfer``."""
        self.leader = None
        if not self._may_campaign():
            return
        self.role = Role.CANDIDATE if transfer else Role.PRE_CANDIDATE
        term = self.hard.term + 1
        if transfer:
            self.hard = HardState(term, self.node_id, self.hard.votes_after)
        self._votes = {self.node_id}
        vote = RequestVote(term, self.log.last_index, self.log.last_term, pre=not transfer, transfer=transfer)
        for peer in self.peers:
            self._send(peer, vote)
        self._count_votes()

    def _on_vote_reply(self, sender: str, reply: RequestVoteReply) -> None:
        if reply.term > self.hard.term:
            self._become_follower(reply.term)
            return
        is_awaited = self.role is (Role.PRE_CANDIDATE if reply.pre else Role.CANDIDATE)
        if is_awaited and reply.granted and reply.for_term == self.hard.term + reply.pre:
            self._votes.add(sender)
            self._count_votes()

    def _count_votes(self) -> None:
        if not self._is_elected():
            return
        if self.role is Role.CANDIDATE:
            self._become_leader()
            return
        self.role = Role.CANDIDATE
        self.hard = HardState(self.hard.term + 1, self.node_id, self.hard.votes_after)
        self._votes = {self.node_id}
        for peer in self.peers:
            self._send(peer, RequestVote(self.hard.term, self.log.last_index, self.log.last_term))
        if self._is_elected():
            self._become_leader()

    def _is_elected(self) -> bool:
        return len(self._votes & self.voters) >= majority(len(self.voters))

    def _become_leader(self) -> None:
        self.role, self.leader = Role.LEADER, self.node_id
        first = self.log.append(self.hard.term, None)
        self._leading = self._lead(first)
        self._advance_commit(self._leading)

    def _lead(self, first: Entry) -> LeaderState:
        return LeaderState(
            first, self.peers, node_id=self.node_id, voters=self.voters, now=self._now, timing=self.timing
        )

    def _on_timeout_now(self, sender: str, message: TimeoutNow) -> None:
        if message.term == self.hard.term and self.leader == sender and not self.is_learner:
            self._election_at = self._next_election()
            self._campaign(transfer=True)

    # As a voter

    def _on_vote_request(self, sender: str, vote: RequestVote) -> None:
        if vote.term >= self.hard.term and not vote.transfer and self._has_recent_leader():
            return  # do not adopt the candidate's term
        if vote.term > self.hard.term and not vote.pre:
            self._become_follower(vote.term)
        granted = self._can_vote_for(vote, sender) and self._is_up_to_date(vote)
        if granted and not vote.pre:
            self.hard = HardState(self.hard.term, sender, self.hard.votes_after)
            self._election_at = self._next_election()
        self._send(sender, RequestVoteReply(self.hard.term, vote.term, granted, vote.pre))

    def _can_vote_for(self, vote: RequestVote, sender: str) -> bool:
        """Return whether this member may vote in the requested term, which for a pre-vote is a future one."""
        if self.is_learner or vote.term <= self.hard.votes_after:
            return False
        if vote.pre:
            return vote.term > self.hard.term
        return vote.term == self.hard.term and self.hard.voted_for in (None, sender)

    def _is_up_to_date(self, vote: RequestVote) -> bool:
        return (vote.last_term, vote.last_index) >= (self.log.last_term, self.log.last_index)
