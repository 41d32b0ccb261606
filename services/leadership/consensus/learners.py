"""Learners: how a member gets its first vote, and how one that has lost its disk gets its vote back.

Members have stable ids. The rules, among members with the same list of members:

1. A member with an empty disk is a *learner*. It may have been a voter and have lost its votes and the
   entries it had acknowledged, so it neither votes nor counts for a majority. It sends an `Inquiry` to all
   members. The nonce in it shows that an answer was sent after this member's start.
2. *First start.* If every other member has answered and none has seen a term, there has never been a
   candidate, so this member cannot have voted: it becomes a voter. No member stands for the first term before
   every other has answered that it is a voter. So a cluster starts with all of its members, and only once.
3. *Return.* Otherwise every member must have answered, and the learner continues from the highest of their
   terms: each vote and each entry that it has lost belongs to a term that one of them knows. It copies the
   log of a leader of that or a later term, up to where this log ended when the leader answered: it then has
   every entry that may have been committed with a lost acknowledgement. From then on it counts for
   majorities, and votes in later terms.

While a member stays down, another that lost its disk remains a learner: it may have voted for the one that
does not answer. Start the member that is down, or remove it.
"""

from __future__ import annotations

from collections.abc import Iterable

from services.leadership.consensus.messages import Inquiry, InquiryReply, Message
from services.leadership.consensus.state import LEARNER, HardState
from services.leadership.consensus.voters import majority

__all__ = ["Inquiries", "configuration_error", "may_handle"]


class Inquiries:
    """The answers to this member's inquiries since its start, and whether they allow it to vote."""

    def __init__(self, nonce: int, peers: Iterable[str]) -> None:
        self.nonce = nonce
        self._peers = frozenset(peers)
        self._replies: dict[str, InquiryReply] = {}

    def received(self, peer: str, reply: InquiryReply) -> None:
        if reply.nonce == self.nonce:
            self._replies[peer] = reply

    @property
    def unanswered(self) -> frozenset[str]:
        """Members that have not answered yet."""
        return self._peers - self._replies.keys()

    def all_are_voters(self) -> bool:
        """If so, a member that has seen no term yet may stand for the first."""
        return not self.unanswered and all(
            reply.votes_after != LEARNER or reply.term > 0 for reply in self._replies.values()
        )

    def votes_after(self, hard: HardState, leader: str | None, verified: int) -> int:
        """The new value of ``HardState.votes_after`` by rules 2 and 3, or the old one. This member's log is
        equal to that of ``leader`` up to ``verified``."""
        if hard.votes_after != LEARNER or self.unanswered:
            return hard.votes_after
        newest = max((reply.term for reply in self._replies.values()), default=0)
        if newest == hard.term == 0:
            return 0
        answer = self._replies.get(leader or "")
        if answer is None or not answer.leads or answer.term != hard.term or newest > hard.term:
            return LEARNER
        return hard.term if verified >= answer.last_index else LEARNER


def configuration_error(members: frozenset[str], configured: frozenset[str]) -> str:
    """Why a member cannot have the members ``configured`` while ``members`` are the voters; empty if it can.

    It exchanges messages only with the configured ones, so a majority of the voters must be among them.
    """
    left = len(members & configured)
    if left >= majority(len(members)) or (len(members) == 2 and configured < members):
        return ""
    return (
        f"only {left} of the {len(members)} voting members are among the {len(configured)} now "
        "configured, which is no majority: they could never elect a leader"
    )


def may_handle(message: Message, own: frozenset[str], theirs: frozenset[str]) -> bool:
    """Whether a member configured with ``own`` may handle a message of one that is configured with
    ``theirs``.

    Inquiries need the same configuration on both: the rules above rely on answers of *all* members.
    """
    return own == theirs or not isinstance(message, (Inquiry, InquiryReply))
