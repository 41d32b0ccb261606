"""Variants of the raft core that each lack one rule. The tests must catch every one of them."""

from __future__ import annotations

import math
from dataclasses import replace

from services.leadership.consensus.core import Raft
from services.leadership.consensus.leader_state import LeaderState, Progress
from services.leadership.consensus.messages import AppendEntries, AppendReply, Entry, RequestVote
from services.leadership.consensus.state import Ready


class ForgetsVote(Raft):
    """The vote is not persisted; the term is."""

    def ready(self) -> Ready:
        ready = super().ready()
        hard = ready.persist.hard
        if hard is None:
            return ready
        return replace(ready, persist=replace(ready.persist, hard=replace(hard, voted_for=None)))


class ForgetsExtension(Raft):
    """After a restart, a member waits only for the basic lease to expire, not for an extension."""

    def _leader_seen_before_start(self, now: float) -> float:
        return now


class IgnoresExtension(Raft):
    """Extensions are granted but not honoured."""

    def _suspend_voting(self, as_of: float) -> None:
        super()._suspend_voting(self._now)


class ForgetsLog(Raft):
    """The log is not persisted."""

    def ready(self) -> Ready:
        ready = super().ready()
        return replace(ready, persist=replace(ready.persist, replace_from=None, entries=()))


class CommitsByCountingOlderTerms(Raft):
    """An entry of any term counts as committed once a majority has it."""

    def _advance_commit(self, leading: LeaderState) -> None:
        index = leading.majority_match_index(self.log.last_index)
        if index > self.commit_index:
            self.commit_index = index
            leading.announce_commit()


class CommitsUnverifiedLog(Raft):
    """A follower commits up to the end of its own log, beyond the part verified against the leader's."""

    def _follow_commit(self, commit: int, verified: int) -> None:
        self.commit_index = max(self.commit_index, min(commit, self.log.last_index))


class CommitsBeforeComparingLogs(Raft):
    """A follower advances its commit index before it has compared logs, as PySyncObj 0.3.17 does."""

    def _on_append(self, sender: str, append: AppendEntries) -> None:
        if append.term >= self.hard.term:
            self.commit_index = max(self.commit_index, min(append.commit, self.log.last_index))
        super()._on_append(sender, append)


class CountsConfiguredMembers(Raft):
    """A member counts majorities among its configured members, not among the voters in its log."""

    @property
    def voters(self) -> frozenset[str]:
        return self.configured


class NoGraceAfterRestart(Raft):
    """A restarted member votes at once."""

    def _leader_seen_before_start(self, now: float) -> float:
        return -math.inf


class NoLogCheckInVote(Raft):
    """The first candidate gets the vote; only the pre-vote compares the logs."""

    def _is_up_to_date(self, vote: RequestVote) -> bool:
        return not vote.pre or super()._is_up_to_date(vote)


class NoStickyFollowers(Raft):
    """Members vote although they have a leader."""

    def _has_recent_leader(self) -> bool:
        return False


class _CountsFromReceipt(LeaderState):
    def _record_contact(self, peer: Progress, reply: AppendReply, now: float) -> None:
        peer.answered(reply.seq)
        peer.contact_at = now


class LeaseFromReceipt(Raft):
    """The lease starts when the reply arrives, not when the request was sent."""

    def _lead(self, first: Entry) -> LeaderState:
        return _CountsFromReceipt(
            first, self.peers, node_id=self.node_id, voters=self.voters, now=self._now, timing=self.timing
        )
