"""Log replication, commits and snapshot installation (sections 5.3, 5.4 and 7 of the raft paper)."""

from __future__ import annotations

from services.leadership.consensus.leader_state import LeaderState
from services.leadership.consensus.member_state import MemberState
from services.leadership.consensus.messages import AppendEntries, AppendReply, InstallSnapshot, TimeoutNow
from services.leadership.consensus.state import ConsensusError


class Replication(MemberState):
    """Copies the leader's log as a follower, and commits the entries stored on a majority as a leader."""

    # As a follower

    def _accept_leader(self, sender: str, term: int, extension: float = 0.0) -> bool:
        """Accept the sender as the leader. Return False if its term is outdated."""
        if term < self.hard.term:
            return False
        if term == self.hard.term and self._leading is not None:
            raise ConsensusError(f"{sender} claims to be the leader of term {term}, and so does this member")
        self._become_follower(term, sender)
        self._extends_leases |= extension > 0
        self._suspend_voting(self._now + extension)
        return True

    def _on_append(self, sender: str, append: AppendEntries) -> None:
        extension = min(append.extension, self.timing.extension_max)
        if not self._accept_leader(sender, append.term, extension):
            self._reply(sender, append.seq, accepted=False, index=self.log.last_index)
            return
        self.leader_commit = append.commit  # also if the entries are rejected below
        verified = append.previous_index + len(append.entries)
        if append.previous_index < self.commit_index:
            # Every leader has the committed entries, so skip the check: they may be compacted locally.
            new = tuple(entry for entry in append.entries if entry.index > self.commit_index)
            verified = max(verified, self.commit_index)
        elif self.log.term_at(append.previous_index) == append.previous_term:
            new = append.entries
        else:
            retry_index = self.log.conflict_before(append.previous_index, self.commit_index)
            self._reply(sender, append.seq, accepted=False, index=retry_index, extension=extension)
            return
        self.log.merge(new, self.commit_index)
        self._acknowledge(sender, append.seq, verified, append.commit, extension)

    def _on_install_snapshot(self, sender: str, install: InstallSnapshot) -> None:
        if not self._accept_leader(sender, install.term):
            self._reply(sender, install.seq, accepted=False, index=self.log.last_index)
            return
        snapshot = install.snapshot
        if snapshot.index > self.commit_index:
            self.log.install(snapshot)
            self.commit_index = self._delivered_index = snapshot.index
            self._restore = snapshot
        self._acknowledge(sender, install.seq, max(snapshot.index, self.commit_index), snapshot.index)
        self.leader_commit = 0  # a snapshot does not say how much has been committed since

    def _acknowledge(self, sender: str, seq: int, verified: int, commit: int, extension: float = 0.0) -> None:
        """Acknowledge that the log matches the leader's up to ``verified``, and commit no further."""
        self._verified = max(self._verified, verified)
        self._follow_commit(commit, verified)
        self._promote_learner_if_ready()
        self._reply(sender, seq, accepted=True, index=verified, extension=extension)

    def _follow_commit(self, commit: int, verified: int) -> None:
        self.commit_index = max(self.commit_index, min(commit, verified))

    def _reply(self, sender: str, seq: int, *, accepted: bool, index: int, extension: float = 0.0) -> None:
        self._send(sender, AppendReply(self.hard.term, seq, accepted, index, not self.is_learner, extension))

    # As a leader

    def _tick_as_leader(self, leading: LeaderState) -> None:
        if self._now - leading.majority_contact_or_start(self._now) >= self.timing.election_max:
            self._become_follower(self.hard.term)
            return
        if leading.transfer_timed_out(self._now):
            self._become_follower(self.hard.term)
            return
        leading.tick(self._now)

    def _on_append_reply(self, sender: str, reply: AppendReply) -> None:
        if reply.term > self.hard.term:
            self._become_follower(reply.term)
            return
        if self._leading is None or reply.term < self.hard.term:
            return  # a late reply to a message from an earlier term
        if reply.accepted and reply.index > self.log.last_index:
            raise ConsensusError(f"{sender} acknowledged entry {reply.index}, which this leader never wrote")
        self._leading.answered(sender, reply, self._now)
        self._advance_commit(self._leading)
        if self._leading.is_successor_ready(sender, self.log.last_index, self._now):
            self._send(sender, TimeoutNow(self.hard.term))

    def _advance_commit(self, leading: LeaderState) -> None:
        """Commit the entries that a majority has stored. An entry of an earlier term is never committed on
        its own, because it could still be overwritten (figure 8 of the raft paper)."""
        index = leading.majority_match_index(self.log.last_index)
        if index > self.commit_index and self.log.term_at(index) == self.hard.term:
            self.commit_index = index
            leading.announce_commit()
